"""The ledger of a node alone."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from tests.simulation.clock import VirtualClock
from wampha.ledger.local import LocalLedger
from wampha.metrics import Counters
from wampha.state.commands import AddRegistration, AddRoute, Outcome, Owner, Up
from wampha.state.machine import Machine

ME, OTHER = Owner("a", 1), Owner("b", 2)


class Events:
    """Writes down what it is told."""

    def __init__(self) -> None:
        self.told: list[Any] = []

    def applied(self, changes: Iterable[Any]) -> None:
        self.told.extend(type(change).__name__ for change in changes)

    def installed(self) -> None:
        self.told.append("installed")

    def safe_moved(self) -> None:
        self.told.append("safe")

    def serving_changed(self, serving: bool) -> None:
        self.told.append(serving)

    def fenced(self, sentence: str) -> None:
        self.told.append(sentence)

    def ticked(self) -> None:
        self.told.append("tick")


def a_ledger(**more: Any) -> tuple[LocalLedger, Events, VirtualClock]:
    events, clock = Events(), VirtualClock()
    return LocalLedger(machine=Machine(Counters()), owner=ME, clock=clock, events=events, **more), events, clock


def test_it_serves_from_its_start_on() -> None:
    ledger, events, _ = a_ledger(version="1.2.3")
    assert not ledger.serving()
    ledger.start()
    assert ledger.serving()
    assert ledger.tables.nodes[ME].version == "1.2.3"
    assert events.told == ["NodeUp", True, "tick"]


def test_a_command_is_applied_and_safe_before_propose_returns() -> None:
    ledger, _, _ = a_ledger()
    ledger.start()
    outcomes: list[tuple[Outcome, int]] = []
    route = AddRoute(ME, 1, "realm1", "exact", "a.topic")
    ledger.propose(route, lambda outcome: outcomes.append((outcome, ledger.safe)))
    assert outcomes == [(Outcome.OK, 2)]
    found = ledger.tables.route("realm1", "exact", "a.topic")
    assert found is not None
    assert found.owners[ME] <= ledger.safe


def test_changes_of_rows_are_told_together_and_in_the_order_of_the_log() -> None:
    ledger, events, clock = a_ledger()
    ledger.start()
    del events.told[:]
    outcomes: list[Outcome] = []
    for number in (1, 2):
        ledger.propose(AddRoute(ME, number, "realm1", "exact", f"topic{number}"), outcomes.append)
    assert events.told == []
    clock.run(0)
    assert events.told == ["RouteAdded", "RouteAdded"]
    ledger.propose(AddRoute(ME, 3, "realm1", "exact", "topic3"), outcomes.append)
    ledger.propose(AddRegistration(ME, 4, "realm1", "exact", "procedure", "single", 1), outcomes.append)
    ledger.propose(Up(OTHER, (), "", ""), outcomes.append)
    assert events.told[2:] == ["RouteAdded", "RegistrationAdded", "NodeUp"]
    clock.run(0)
    assert len(events.told) == 5
    assert outcomes == [Outcome.OK] * 5


def test_changes_within_a_chunk_are_told_behind_it_without_a_timer() -> None:
    in_hand = True
    ledger, events, clock = a_ledger(flush_follows=lambda: in_hand)
    ledger.start()
    del events.told[:]
    ledger.propose(AddRoute(ME, 1, "realm1", "exact", "one"), lambda outcome: None)
    clock.run(0)
    assert events.told == []
    ledger.flush()
    ledger.flush()
    assert events.told == ["RouteAdded"]
    in_hand = False
    ledger.propose(AddRoute(ME, 2, "realm1", "exact", "two"), lambda outcome: None)
    clock.run(0)
    assert events.told == ["RouteAdded", "RouteAdded"]


def test_it_ticks_until_it_is_stopped() -> None:
    ledger, events, clock = a_ledger()
    ledger.start()
    clock.run(0.5)
    assert 8 <= events.told.count("tick") <= 12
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
    assert events.told[-1] == "NodeGone"
    ledger.leave(lambda: done.append(ledger.serving()))
    assert done == [False, False]


@pytest.mark.logs_errors
def test_a_failure_to_take_changes_is_not_that_of_who_flushes(monkeypatch: pytest.MonkeyPatch) -> None:
    ledger, events, _ = a_ledger(flush_follows=lambda: True)
    ledger.start()
    ledger.propose(AddRoute(ME, 1, "realm1", "exact", "a.topic"), lambda outcome: None)
    monkeypatch.setattr(events, "applied", lambda changes: 1 / 0)
    ledger.flush()
    monkeypatch.undo()
    ledger.propose(AddRoute(ME, 2, "realm1", "exact", "another.topic"), lambda outcome: None)
    ledger.flush()
    assert events.told[-1] == "RouteAdded"
