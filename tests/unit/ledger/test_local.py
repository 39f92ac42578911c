"""The ledger of a standalone node."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from tests.simulation.clock import VirtualClock
from wampha.base.metrics import Counters
from wampha.ledger.local import LocalLedger
from wampha.state.commands import AddRegistration, AddRoute, Incarnation, Outcome, Up
from wampha.state.machine import Machine

ME, OTHER = Incarnation("a", 1), Incarnation("b", 2)


class Events:
    """Records the ledger's notifications."""

    def __init__(self) -> None:
        self.reported: list[Any] = []

    def applied(self, changes: Iterable[Any]) -> None:
        self.reported.extend(type(change).__name__ for change in changes)

    def installed(self) -> None:
        self.reported.append("installed")

    def on_safe_advanced(self) -> None:
        self.reported.append("safe")

    def serving_changed(self, serving: bool) -> None:
        self.reported.append(serving)

    def fenced(self, message: str) -> None:
        self.reported.append(message)

    def ticked(self) -> None:
        self.reported.append("tick")


def a_ledger(**more: Any) -> tuple[LocalLedger, Events, VirtualClock]:
    events, clock = Events(), VirtualClock()
    return LocalLedger(machine=Machine(Counters()), incarnation=ME, clock=clock, events=events, **more), events, clock


def test_it_serves_as_soon_as_it_starts() -> None:
    ledger, events, _ = a_ledger(version="1.2.3")
    assert not ledger.serving()
    ledger.start()
    assert ledger.serving()
    assert ledger.tables.nodes[ME].version == "1.2.3"
    assert events.reported == ["NodeUp", True, "tick"]


def test_a_command_is_applied_and_safe_before_propose_returns() -> None:
    ledger, _, _ = a_ledger()
    ledger.start()
    outcomes: list[tuple[Outcome, int]] = []
    route = AddRoute(ME, 1, "realm1", "exact", "a.topic")
    ledger.propose(route, lambda outcome: outcomes.append((outcome, ledger.safe)))
    assert outcomes == [(Outcome.OK, 2)]
    found = ledger.tables.route("realm1", "exact", "a.topic")
    assert found is not None
    assert found.id + found.owners[ME] <= ledger.safe


def test_row_changes_are_reported_in_batches_and_in_log_order() -> None:
    ledger, events, clock = a_ledger()
    ledger.start()
    del events.reported[:]
    outcomes: list[Outcome] = []
    for number in (1, 2):
        ledger.propose(AddRoute(ME, number, "realm1", "exact", f"topic{number}"), outcomes.append)
    assert events.reported == []
    clock.run(0)
    assert events.reported == ["RouteAdded", "RouteAdded"]
    ledger.propose(AddRoute(ME, 3, "realm1", "exact", "topic3"), outcomes.append)
    ledger.propose(AddRegistration(ME, 4, "realm1", "exact", "procedure", "single", 1), outcomes.append)
    ledger.propose(Up(OTHER, (), "", ""), outcomes.append)
    assert events.reported[2:] == ["RouteAdded", "RegistrationAdded", "NodeUp"]
    clock.run(0)
    assert len(events.reported) == 5
    assert outcomes == [Outcome.OK] * 5


def test_changes_within_a_chunk_are_reported_by_flush_without_a_timer() -> None:
    in_chunk = True
    ledger, events, clock = a_ledger(flush_follows=lambda: in_chunk)
    ledger.start()
    del events.reported[:]
    ledger.propose(AddRoute(ME, 1, "realm1", "exact", "one"), lambda outcome: None)
    clock.run(0)
    assert events.reported == []
    ledger.flush()
    ledger.flush()
    assert events.reported == ["RouteAdded"]
    in_chunk = False
    ledger.propose(AddRoute(ME, 2, "realm1", "exact", "two"), lambda outcome: None)
    clock.run(0)
    assert events.reported == ["RouteAdded", "RouteAdded"]


def test_it_ticks_until_it_is_stopped() -> None:
    ledger, events, clock = a_ledger()
    ledger.start()
    clock.run(0.5)
    assert 8 <= events.reported.count("tick") <= 12
    ledger.stop()
    assert clock.pending() == 0
    assert not ledger.serving()


def test_repr_shows_the_state() -> None:
    ledger, _, _ = a_ledger()
    ledger.start()
    assert repr(ledger) == "<LocalLedger a serving=True applied=1>"


def test_leaving_is_done_at_once() -> None:
    ledger, events, _ = a_ledger()
    ledger.start()
    done: list[bool] = []
    ledger.leave(lambda: done.append(ledger.serving()))
    assert done == [False]
    assert ME not in ledger.tables.up
    assert events.reported[-1] == "NodeGone"
    ledger.leave(lambda: done.append(ledger.serving()))
    assert done == [False, False]


@pytest.mark.logs_errors
def test_flush_does_not_raise_when_a_listener_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    ledger, events, _ = a_ledger(flush_follows=lambda: True)
    ledger.start()
    ledger.propose(AddRoute(ME, 1, "realm1", "exact", "a.topic"), lambda outcome: None)
    monkeypatch.setattr(events, "applied", lambda changes: 1 / 0)
    ledger.flush()
    monkeypatch.undo()
    ledger.propose(AddRoute(ME, 2, "realm1", "exact", "another.topic"), lambda outcome: None)
    ledger.flush()
    assert events.reported[-1] == "RouteAdded"
