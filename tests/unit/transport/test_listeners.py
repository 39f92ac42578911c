"""A node's client ports: when they open and close, and that closing cancels all timers."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet import defer
from twisted.internet.task import Clock
from twisted.logger import capturedLogs

from wampha.errors import StartError
from wampha.transport.listeners import LINKS_POLL_S, LINKS_POLLS, LISTEN_RETRY_S, Listeners


class FakePort:
    def __init__(self) -> None:
        self.bound = False
        self.taken = False  # by another process
        self.pending: defer.Deferred[None] | None = None  # set by a test: the next `listen` waits for it
        self.did: list[str] = []

    def listen(self) -> defer.Deferred[Any]:
        if self.taken:
            return defer.fail(StartError("cannot listen on `here`"))
        self.bound = True
        return self.pending or defer.succeed(None)

    listen_as_test = listen

    def stop(self) -> defer.Deferred[Any]:
        self.bound = False
        return defer.succeed(None)

    def refuse_opening(self) -> None:
        self.did.append("refused newcomers")

    def drain(self) -> defer.Deferred[None]:
        self.did.append("drained")
        return defer.succeed(None)

    def force_close(self) -> None:
        self.did.append("cut")


class Bench:
    def __init__(self) -> None:
        self.clock = Clock()
        self.has_links = True
        self.opened = 0
        self.two = (FakePort(), FakePort())
        self.listeners = Listeners(listeners=self.two, owner=self, reactor=self.clock)

    def linked(self) -> bool:
        return self.has_links

    def on_listening(self) -> None:
        self.opened += 1

    @property
    def bound(self) -> list[bool]:
        return [port.bound for port in self.two]


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_ports_open_at_once_when_every_member_is_linked(bench: Bench) -> None:
    bench.listeners.open()
    assert bench.bound == [True, True] and bench.opened == 1 and bench.listeners.open_to_clients
    bench.listeners.open()
    assert bench.opened == 1
    assert not bench.clock.getDelayedCalls()


def test_a_node_without_ports_counts_as_open(bench: Bench) -> None:
    listeners = Listeners(listeners=(), owner=bench, reactor=bench.clock)
    listeners.open()
    assert listeners.open_to_clients and bench.opened == 1


def test_ports_wait_for_links_only_for_a_limited_time(bench: Bench) -> None:
    bench.has_links = False
    bench.listeners.open()
    for _ in range(LINKS_POLLS - 1):
        bench.clock.advance(LINKS_POLL_S)
    assert bench.bound == [False, False] and not bench.listeners.open_to_clients
    bench.clock.advance(LINKS_POLL_S)
    assert bench.bound == [True, True] and bench.opened == 1


def test_ports_open_as_soon_as_the_last_link_is_up(bench: Bench) -> None:
    bench.has_links = False
    bench.listeners.open()
    bench.clock.advance(LINKS_POLL_S)
    bench.has_links = True
    bench.clock.advance(LINKS_POLL_S)
    assert bench.bound == [True, True]


def test_rule_4_they_close_and_open_again(bench: Bench) -> None:
    for count in (1, 2, 3):
        bench.listeners.open()
        assert bench.bound == [True, True] and bench.opened == count
        bench.listeners.close()
        assert bench.bound == [False, False] and not bench.listeners.open_to_clients


@pytest.mark.parametrize("waits", [True, False], ids=["for links", "for an address"])
def test_ports_that_are_closed_while_waiting_stay_closed(bench: Bench, waits: bool) -> None:
    bench.has_links = not waits
    bench.two[1].taken = not waits
    with capturedLogs():
        bench.listeners.open()
        bench.listeners.close()
    bench.linked, bench.two[1].taken = True, False
    bench.clock.advance(10)
    assert bench.bound == [False, False] and not bench.opened
    assert not bench.clock.getDelayedCalls()


def test_a_port_that_is_bound_after_the_close_is_released(bench: Bench) -> None:
    pending = bench.two[0].pending = defer.Deferred()
    bench.listeners.open()
    bench.listeners.close()
    pending.callback(None)
    assert bench.bound == [False, False] and not bench.opened


def test_an_address_in_use_is_retried_and_logged_once(bench: Bench) -> None:
    bench.two[1].taken = True
    with capturedLogs() as said:
        bench.listeners.open()
        for _ in range(5):
            bench.clock.advance(LISTEN_RETRY_S)
    assert len(said) == 1 and "cannot listen" in str(said[0]["error"])
    assert bench.bound == [True, False] and not bench.listeners.open_to_clients
    bench.two[1].taken = False
    bench.clock.advance(LISTEN_RETRY_S)
    assert bench.bound == [True, True] and bench.opened == 1


def test_ports_never_reopen_after_shut(bench: Bench) -> None:
    bench.listeners.open()
    bench.listeners.shut()
    bench.listeners.close()
    bench.listeners.open()
    bench.clock.advance(10)
    assert bench.bound == [False, False] and bench.opened == 1


def test_an_address_in_use_at_startup_is_an_error(bench: Bench) -> None:
    bench.two[1].taken = True
    with pytest.raises(StartError, match="cannot listen"):
        bench.listeners.bind_now(keep=True)


def test_bind_now_keeps_the_ports_only_if_asked_to(bench: Bench) -> None:
    bench.listeners.bind_now(keep=False)
    assert bench.bound == [False, False] and not bench.opened
    bench.listeners.bind_now(keep=True)
    assert bench.bound == [True, True] and bench.opened == 1


def test_operations_on_connections_reach_every_port(bench: Bench) -> None:
    bench.listeners.refuse_opening()
    bench.listeners.drain()
    bench.listeners.force_close()
    assert [port.did for port in bench.two] == [["refused newcomers", "drained", "cut"]] * 2
