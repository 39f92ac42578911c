"""A node stops in a fixed order, and no step can delay it beyond its deadline."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from twisted.internet import defer

from tests.support.core import FakeClock
from wampha.config.node import Drain
from wampha.node.shutdown import Shutdown
from wampha.routing.runtime.work import ENDS, SLICE_S, Work

BEFORE = ["shut", "refuse new clients", "transfer leadership", "drain sessions", "emptied", "close"]
ORDER = [*BEFORE, "drain", "confirm", "leave", "cut", "stop"]


class World:
    """Fakes the parts of a node. Each step stays pending until the test finishes it."""

    def __init__(
        self, shuts_at_once: bool = True, *, is_standalone: bool = False, name: str = "node", **drain: float
    ) -> None:
        self.clock = FakeClock()
        self.work, self.lease_gate = Work(self.clock, Ledger(self)), SimpleNamespace(open=lambda: True)
        self.shuts_at_once = shuts_at_once
        self.calls: list[str] = []
        self.waiting: dict[str, Callable[[], None]] = {}
        self.stopped = False
        self.voters = ["node"]
        self.other_workers_stop = True
        self.other_workers_have_clients = False
        self.members = ["node", "other", "worker-2.other"]
        self.last_changes = defer.succeed(None)  # of the extensions
        self.drain_times: tuple[float, float] | None = None  # `spread_s` and `calls_s`
        links = SimpleNamespace(confirm=self.confirm_links, stop=lambda: self.wait_for("links"))
        shutdown = Shutdown(
            name=name,
            drain=Drain(**drain),
            router=Router(self),
            listeners=Listeners(self),
            ledger=Ledger(self),  # type: ignore[arg-type]
            lifecycle=SimpleNamespace(on_drained=lambda: self.calls.append("emptied")),
            extensions=SimpleNamespace(finish=lambda: self.last_changes),
            links=None if is_standalone else links,
            lease_gate=self.lease_gate,
            clock=self.clock,
            work=self.work,
            other_workers_stop=lambda: self.other_workers_stop,
            other_workers_have_clients=lambda: self.other_workers_have_clients,
        )
        shutdown.run().addCallback(self._on_stopped)

    def _on_stopped(self, _: object) -> None:
        self.stopped = True

    def confirm_links(self, done: Callable[[], None]) -> None:
        self.calls.append("confirm")
        self.waiting["confirm"] = done

    def wait_for(self, step: str) -> defer.Deferred[None]:
        self.calls.append(step)
        result: defer.Deferred[None] = defer.Deferred()
        self.waiting[step] = lambda: result.callback(None)
        return result

    def finish(self, *steps: str) -> None:
        for step in steps:
            self.waiting.pop(step)()

    def time_to_stop(self) -> float:
        """Advance the clock until the node has stopped, and return the elapsed time."""
        began = self.clock.now()
        while not self.stopped:
            assert self.clock.now() - began < 100
            self.clock.advance(0.1)
        return self.clock.now() - began


class Part:
    def __init__(self, world: World) -> None:
        self.world = world


class Router(Part):
    @property
    def session_manager(self) -> SimpleNamespace:
        """One callee, whose call never ends."""
        callee = SimpleNamespace(invoked=1, invocations={1: SimpleNamespace(request=1)})
        return SimpleNamespace(sessions={1: callee})

    def sessions(self) -> int:
        return 3

    def drain(self, *, spread_s: float, answer_s: float, calls_s: float, done: Callable[[], None]) -> None:
        self.world.calls.append("drain sessions")
        self.world.drain_times = (spread_s, calls_s)
        self.world.waiting["drain sessions"] = done

    def close(self) -> None:
        self.world.calls.append("close")


class Listeners(Part):
    def shut(self) -> defer.Deferred[Any]:
        self.world.calls.append("shut")
        return defer.succeed(None) if self.world.shuts_at_once else self.world.wait_for("ports")

    def refuse_opening(self) -> None:
        self.world.calls.append("refuse new clients")

    def drain(self) -> defer.Deferred[Any]:
        return self.world.wait_for("drain")

    def force_close(self) -> None:
        self.world.calls.append("cut")


class Ledger(Part):
    @property
    def voters(self) -> list[str]:
        return self.world.voters

    @property
    def tables(self) -> SimpleNamespace:
        return SimpleNamespace(up=[SimpleNamespace(name=name) for name in self.world.members])

    def transfer_leadership(self, done: Callable[[], None]) -> None:
        self.world.calls.append("transfer leadership")
        self.world.waiting["transfer leadership"] = done

    def leave(self, done: Callable[[], None]) -> None:
        self.world.calls.append("leave")
        self.world.waiting["leave"] = done

    def stop(self) -> None:
        self.world.calls.append("stop")


def test_draining_starts_only_after_the_ports_close() -> None:
    world = World(shuts_at_once=False)
    assert world.calls == ["shut", "ports"]
    world.finish("ports")
    assert "drain sessions" in world.calls


def test_the_wait_of_a_standalone_node_counts_toward_all_its_times() -> None:
    world = World(is_standalone=True)
    assert world.time_to_stop() <= 25.2
    assert world.drain_times == pytest.approx((5, 2), abs=0.2)


def test_sessions_that_end_in_slices_are_not_read_and_their_connections_close_afterwards() -> None:
    world = World()
    world.work.begin(ENDS, iter([SLICE_S] * 100))
    world.finish("transfer leadership", "drain sessions", "confirm")
    assert world.calls[-3:] == ["close", "confirm", "leave"] and not world.lease_gate.open()
    world.clock.advance(1)
    assert world.calls[-1] == "drain"


def test_clients_go_first_then_the_node_leaves_then_its_links_close() -> None:
    world = World()
    assert world.calls == ORDER[:4]
    world.finish("transfer leadership")
    assert world.calls == ORDER[:4], "sessions are served until their turn: the node leaves when all are gone"
    world.finish("drain sessions")
    assert world.calls == ORDER[:8]
    assert world.calls[-1] == "confirm", "other nodes take nothing from one that has left"
    world.finish("drain", "confirm")
    assert world.calls == ORDER[:9]
    world.finish("leave")
    assert world.calls == [*ORDER, "links"] and not world.stopped
    world.finish("links")
    assert world.stopped and world.clock.pending() == 0


@pytest.mark.parametrize("deadline_s", [2.0, 8.0, 25.0])
def test_the_node_stops_at_the_deadline_if_every_step_hangs(deadline_s: float) -> None:
    world = World(deadline_s=deadline_s)
    world.other_workers_have_clients = True
    world.members.append("worker-2.node")
    assert world.time_to_stop() == pytest.approx(deadline_s, abs=0.15)
    assert world.calls == [*ORDER, "links"]
    assert world.clock.pending() == 0


@pytest.mark.parametrize("stuck", ["transfer leadership", "drain sessions", "confirm", "leave", "drain", "links"])
def test_any_single_step_may_hang(stuck: str) -> None:
    world = World()
    for step in ("transfer leadership", "drain sessions", "confirm", "leave", "drain", "links"):
        world.clock.advance(0.1)
        if step != stuck and step in world.waiting:
            world.finish(step)
    began = world.clock.now()
    while not world.stopped:
        assert world.clock.now() - began < 100
        world.clock.advance(0.1)
        for step in list(world.waiting):
            if step != stuck:
                world.finish(step)
    assert world.calls == [*ORDER, "links"]


@pytest.mark.parametrize("hangs", [False, True])
def test_the_extensions_write_their_last_changes_before_the_router_closes(hangs: bool) -> None:
    world = World()
    world.last_changes = defer.Deferred()
    world.finish("transfer leadership", "drain sessions")
    assert "close" not in world.calls
    if not hangs:
        world.last_changes.callback(None)
    assert ("close" in world.calls) != hangs
    assert world.time_to_stop() == pytest.approx(25, abs=0.15)
    assert world.calls == [*ORDER, "links"]


def test_a_sole_voter_that_stops_alone_waits_for_no_other_worker() -> None:
    world = World()
    world.other_workers_stop = False
    world.members.append("worker-2.node")
    world.finish("transfer leadership", "drain sessions", "confirm")
    assert "leave" in world.calls


@pytest.mark.parametrize(("voters", "waits"), [(["node"], True), (["other"], False), (["node", "other", "c"], False)])
def test_only_a_sole_voter_waits_for_its_other_workers(voters: list[str], waits: bool) -> None:
    world = World()
    world.voters = voters
    world.members.append("worker-2.node")
    world.other_workers_have_clients = True
    world.finish("transfer leadership", "drain sessions", "confirm")
    world.clock.advance(10)
    assert ("leave" not in world.calls) == waits
    world.members.remove("worker-2.node")
    world.clock.advance(0.1)
    assert "leave" in world.calls


@pytest.mark.parametrize(("name", "waits"), [("node", True), ("worker-3.node", True), ("worker-4.node", False)])
def test_a_standalone_nodes_voters_stay_while_other_workers_have_clients(name: str, waits: bool) -> None:
    world = World(name=name)
    world.voters = ["node", "worker-2.node", "worker-3.node"]
    world.members = [*world.voters, "worker-4.node"]
    world.other_workers_have_clients = True
    world.finish("transfer leadership", "drain sessions", "confirm")
    world.clock.advance(15)
    assert ("leave" not in world.calls) == waits
    world.other_workers_have_clients = False
    world.clock.advance(0.1)
    assert "leave" in world.calls


@pytest.mark.parametrize("node_stops", [True, False])
def test_the_first_worker_outlasts_the_clients_of_the_others_if_the_node_stops(node_stops: bool) -> None:
    world = World()
    world.other_workers_stop = node_stops
    world.other_workers_have_clients = True
    world.finish("transfer leadership", "drain sessions", "confirm", "leave", "drain", "links")
    world.clock.advance(10)
    assert world.stopped != node_stops
    world.other_workers_have_clients = False
    world.clock.advance(0.1)
    assert world.stopped


def test_a_late_completion_is_ignored() -> None:
    world = World()
    late = [world.waiting[step] for step in ("transfer leadership", "drain sessions")]
    world.time_to_stop()
    for done in late:
        done()
    assert world.calls == [*ORDER, "links"]
