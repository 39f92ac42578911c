"""DNS lookups time out when the resolver does not answer."""

from __future__ import annotations

from typing import Any, Final

from twisted.internet.address import IPv4Address
from twisted.internet.task import Clock

from wampha.cluster.resolver import LOOKUP_TIMEOUT_S, LOOKUPS_MAX, Lookups
from wampha.metrics import Counters

HERE: Final = IPv4Address("TCP", "192.0.2.1", 8071)


class ManualResolver:
    """A resolver that answers only when the test makes it."""

    def __init__(self) -> None:
        self.receivers: list[Any] = []

    def resolveHostName(self, receiver: Any, hostName: str, portNumber: int = 0) -> object:  # noqa: N802, N803
        self.receivers.append(receiver)
        receiver.resolutionBegan(self)
        return self

    def answer(self, place: int) -> None:
        self.receivers[place].addressResolved(HERE)
        self.receivers[place].resolutionComplete()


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
        self.clock, self.resolver, self.counters = Clock(), ManualResolver(), Counters()
        self.lookups = Lookups(self.resolver, reactor=self.clock, counters=self.counters)

    def ask(self, name: str = "node-1") -> Receiver:
        asker = Receiver()
        self.lookups.resolveHostName(asker, name, portNumber=8071)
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
