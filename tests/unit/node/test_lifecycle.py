"""In which stage a node is, and what clients notice of it (protocol rules 2, 4, 5)."""

from __future__ import annotations

from typing import Any, cast

import pytest

from tests.support.core import FakeClock
from wampha.metrics import Counters
from wampha.node.lifecycle import NEWCOMERS_WAIT_S, PATIENCE_S, Lifecycle
from wampha.observe.recent_events import RecentEvents
from wampha.state.changes import LeaderChanged, NodeGone, NodeUp
from wampha.state.commands import Owner


class Place:
    """A voter of three, whose gate, doors and ledger are recorders."""

    def __init__(self, voters: tuple[str, ...] = ("a", "b", "c")) -> None:
        self.did: list[str] = []
        self.linked: set[str] = set()
        self.refusal: str | None = None
        self.is_serving = self.recovering = self.open_to_clients = self.rejecting = False
        self.clock = FakeClock()
        self.counters = Counters()
        self.recent_events = RecentEvents(FakeClock())
        self.serving_ = Lifecycle(
            name="a",
            voters=voters,
            connected=lambda: self.linked,
            refusal=lambda: self.refusal,
            ledger=cast(Any, self),
            lease_gate=cast(Any, self),
            listeners=cast(Any, self),
            sessions=lambda: 7,
            turn_away=lambda: self.did.append("newcomers refused"),
            recent_events=self.recent_events,
            counters=self.counters,
            clock=self.clock,
        )

    def serving(self) -> bool:
        return self.is_serving

    def changed(self, serving: bool) -> None:
        self.did.append(f"gate {'opens' if serving else 'closes'}")

    def open(self) -> None:
        self.open_to_clients = True
        self.did.append("doors open")

    def refuse_opening(self) -> None:
        self.did.append("doors refuse")

    def close(self) -> None:
        self.open_to_clients = False
        self.did.append("doors close")

    def serve(self, serving: bool) -> list[str]:
        self.is_serving = serving
        self.serving_.serving_changed(serving)
        did, self.did = self.did, []
        return did

    def events(self) -> list[str]:
        return [event["kind"] for event in self.recent_events.events()]


@pytest.fixture
def place() -> Place:
    return Place()


def test_clients_are_let_in_while_it_serves_and_held_while_it_does_not(place: Place) -> None:
    assert not place.serving_.ready
    assert place.serve(True) == ["gate opens", "doors open"]
    assert place.serving_.ready
    assert place.serving_.condition() == "serving 7 session(s)"
    assert place.serve(False) == ["gate closes"]
    assert not place.serving_.ready
    assert place.serve(True) == ["gate opens", "doors open"]


def test_newcomers_wait_for_a_lease_for_a_moment_and_are_then_sent_away(place: Place) -> None:
    place.serve(True)
    place.serve(False)
    place.clock.advance(NEWCOMERS_WAIT_S - 0.1)
    assert place.did == [] and not place.rejecting
    place.clock.advance(0.2)
    assert place.did == ["doors refuse", "newcomers refused"] and place.rejecting
    place.serve(True)
    assert not place.rejecting


@pytest.mark.parametrize("end", ["serves", "fenced", "stopped"])
def test_nobody_is_sent_away_once_that_is_over(place: Place, end: str) -> None:
    place.serve(True)
    place.serve(False)
    if end == "serves":
        place.serve(True)
    elif end == "fenced":
        place.serving_.fenced("it was cut off")
    else:
        place.serving_.stopped()
    assert place.clock.pending() == 0


def test_a_recovering_voter_serves_but_is_not_ready(place: Place) -> None:
    place.serve(True)
    place.recovering = True
    assert not place.serving_.ready


def test_rule_4_who_is_fenced_lets_nobody_in_until_the_next_incarnation_serves(place: Place) -> None:
    place.serve(True)
    place.serve(False)
    place.serving_.fenced("it was cut off")
    assert place.did == ["doors close"]
    assert place.serving_.stage.value == "joining"
    assert place.serve(True)[-1] == "doors open"


def test_who_stops_opens_no_door_any_more(place: Place) -> None:
    place.serve(True)
    place.serving_.stopped()
    assert place.serving_.stage.value == "draining"
    assert not place.serving_.ready
    assert "doors open" not in place.serve(True)
    place.serving_.emptied()
    assert place.serving_.stage.value == "leaving"
    place.serve(False)
    assert place.serving_.condition() == "leaving 7 session(s)"


def test_it_says_what_it_waits_for(place: Place) -> None:
    assert place.serving_.waits_for() == "no link to b, c"
    place.refusal = "is refused by b: the secrets differ"
    assert place.serving_.waits_for() == "no link to b, c; it is refused by b: the secrets differ"
    place.linked = {"b", "c"}
    assert place.serving_.condition() == "joining: the voters have no leader yet"
    assert Place(voters=()).serving_.waits_for() is None
    assert Place(voters=()).serving_.condition() == "joining: it is starting"


def test_it_goes_on_saying_so_until_it_stops(place: Place) -> None:
    place.serving_.start()
    place.clock.advance(3 * PATIENCE_S)
    assert place.clock.pending() == 1
    place.serving_.stopped()
    assert place.clock.pending() == 0


def test_what_has_happened_is_remembered(place: Place) -> None:
    place.serving_.leader_changed(LeaderChanged(3, "b"))
    place.serving_.member_changed(NodeUp(Owner("b", 1)))
    place.serving_.member_changed(NodeGone(Owner("b", 1), "down"))
    assert place.events() == ["leader", "up", "gone"]
    assert place.counters["raft_leader_changes"] == 1
