"""DNS lookups are shared, and time out when the resolver does not answer."""

from __future__ import annotations

from typing import Any, Final

import pytest
from twisted.internet._resolver import ComplexResolverSimplifier
from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.task import Clock
from twisted.python.failure import Failure

from wampha.base.metrics import Counters
from wampha.links.resolver import LOOKUP_TIMEOUT_S, LOOKUPS_MAX, Lookups

HERE: Final = IPv4Address("TCP", "192.0.2.1", 8071)


class ManualResolver(Clock):
    """A reactor and its thread pool, whose lookups end only when the test says so."""

    def __init__(self) -> None:
        super().__init__()
        self.receivers: list[Any] = []

    def getThreadPool(self) -> ManualResolver:  # noqa: N802
        return self

    def callInThreadWithCallback(self, done: Any, *_: Any) -> None:  # noqa: N802
        self.receivers.append(done)

    def callFromThread(self, call: Any, result: Any) -> None:  # noqa: N802
        call(result)

    def answer(self, place: int) -> None:
        self.receivers[place](True, [HERE.host])


class Receiver:
    """Records the results of one lookup."""

    def __init__(self) -> None:
        self.heard: list[object] = []

    def resolutionBegan(self, resolution: object) -> None:  # noqa: N802
        self.heard.append("began")

    def addressResolved(self, address: object) -> None:  # noqa: N802
        self.heard.append(address)

    def resolutionComplete(self) -> None:  # noqa: N802
        self.heard.append("complete")


class World:
    """A `Lookups` that wraps a manual resolver."""

    def __init__(self) -> None:
        self.clock = self.resolver = ManualResolver()
        self.counters = Counters()
        self.lookups = Lookups(reactor=self.clock, counters=self.counters)

    def ask(self, name: str = "node-1", port: int = 8071) -> Receiver:
        asker = Receiver()
        self.lookups.resolveHostName(asker, name, portNumber=port)
        return asker


def test_an_answer_in_time_is_passed_on() -> None:
    world = World()
    asker = world.ask()
    world.resolver.answer(0)
    assert asker.heard == ["began", HERE, "complete"]
    assert world.clock.getDelayedCalls() == []
    assert world.counters["lookups_given_up"] == 0


def test_a_slow_lookup_times_out_and_its_late_answer_is_dropped() -> None:
    world = World()
    asker = world.ask()
    world.clock.advance(LOOKUP_TIMEOUT_S)
    assert asker.heard == ["began", "complete"]
    assert world.counters["lookups_given_up"] == 1
    world.resolver.answer(0)
    assert asker.heard == ["began", "complete"]


@pytest.mark.limit("LOOKUPS_MAX")  # the node dials again later
def test_concurrent_lookups_are_limited_per_name() -> None:
    world = World()
    for _ in range(LOOKUPS_MAX):
        world.ask()
        world.clock.advance(LOOKUP_TIMEOUT_S)
    refused = world.ask()
    assert refused.heard == ["began", "complete"]
    assert len(world.resolver.receivers) == LOOKUPS_MAX
    assert world.counters["lookups_given_up"] == LOOKUPS_MAX + 1
    other = world.ask("node-2")
    world.resolver.answer(-1)
    assert other.heard == ["began", HERE, "complete"]
    world.resolver.answer(0)
    again = world.ask()
    world.resolver.answer(-1)
    assert again.heard == ["began", HERE, "complete"]


def test_connections_to_all_ports_of_a_name_share_one_lookup() -> None:
    world = World()
    askers = [world.ask(port=port) for port in range(100)]
    assert len(world.resolver.receivers) == 1
    world.resolver.answer(0)
    for port, asker in enumerate(askers):
        assert asker.heard == ["began", IPv4Address("TCP", HERE.host, port), "complete"]


@pytest.mark.parametrize("address", [HERE, IPv6Address("TCP", "::1", 8071)])
def test_an_ip_address_needs_no_lookup(address: Any) -> None:
    assert World().ask(address.host).heard == ["began", address, "complete"]


def test_a_lookup_that_fails_with_any_error_frees_its_slot() -> None:
    world = World()
    for place in range(LOOKUPS_MAX + 1):
        asker = world.ask()
        world.resolver.receivers[place](False, Failure(OSError("Too many open files")))
        assert asker.heard == ["began", "complete"]


def test_the_reactors_own_lookups_get_an_ipv4_address() -> None:
    world = World()
    found = ComplexResolverSimplifier(world.lookups).getHostByName("node-1")
    world.resolver.receivers[0](True, ["::1", HERE.host])
    assert found.result == HERE.host
