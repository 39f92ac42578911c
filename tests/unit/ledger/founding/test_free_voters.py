"""The conditions under which the voter a proposes a new cluster (protocol rules 51, 63, 416)."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Final

import pytest
from msgspec.structs import replace

from tests.simulation.clock import VirtualClock
from tests.unit.ledger.harness import VOTERS, make_context
from wampha.ledger.disk.lineage import Lineage
from wampha.ledger.founding.free_voters import FreeVoters
from wampha.ledger.frames import State
from wampha.ledger.timing import Timing

GRACE_S: Final = Timing.of().grace_s
EMPTY: Final = State(life=1, recovering=True, cluster=None, uptime=GRACE_S + 1, pledge=None)
READY: Final = replace(EMPTY, position=(3, 50), intact=True, lineage=Lineage(1))
YOUNG: Final = replace(READY, uptime=1)
VOTING: Final = replace(READY, recovering=False)
WAITED: Final = replace(READY, waited=True)


def free_voters(*states: State, refusal: str | None = None) -> FreeVoters:
    host = SimpleNamespace(refusal_by=lambda _: refusal)
    return FreeVoters(make_context(VirtualClock()), host, dict(zip(VOTERS, states, strict=False)))


PROPOSES: Final = {
    "all are free": (YOUNG, YOUNG, YOUNG),
    "a majority has waited": (READY, READY),
    "the missing voter is excused": (YOUNG, replace(YOUNG, excused=("c",))),
    "a vote is no reason to wait after a minute": (WAITED, READY, VOTING),
    "the voter with a vote stores nothing": (READY, READY, replace(EMPTY, recovering=False)),
}
WAITS: Final = {
    "another voter has newer data": (READY, replace(READY, position=(3, 51)), READY),
    "it is alone": (READY,),
    "it is young": (YOUNG, READY),
    "the other is young": (READY, YOUNG),
    "another voter is excused": (replace(YOUNG, excused=("b",)), YOUNG),
    "a journal is damaged": (READY, replace(READY, intact=False)),
    "a voter has pledged": (WAITED, READY, replace(READY, pledge=9)),
    "a voter with data has its vote": (READY, READY, VOTING),
}


@pytest.mark.parametrize("case", PROPOSES)
def test_the_voter_proposes(case: str) -> None:
    assert free_voters(*PROPOSES[case]).choice_to_propose(GRACE_S + 1).founder == "a"


@pytest.mark.parametrize("case", WAITS)
def test_the_voter_waits(case: str) -> None:
    assert free_voters(*WAITS[case]).choice_to_propose(GRACE_S + 1) is None


def test_only_all_voters_together_need_not_wait_for_a_leader() -> None:
    assert free_voters(READY, READY, READY).choice_to_propose(0)
    assert not free_voters(READY, READY).choice_to_propose(GRACE_S)


@pytest.mark.parametrize(
    ("young", "missing"),
    [
        (YOUNG, ["d", "e"]),
        (replace(YOUNG, in_memory=True), ["e"]),
        (replace(YOUNG, position=(3, 51)), None),
        (replace(YOUNG, restored_ms=7), None),
    ],
    ids=["equal", "in memory", "newer", "restored"],
)
def test_a_majority_waits_for_a_young_voter_only_if_it_has_better_data(young: State, missing: list[str] | None) -> None:
    context = make_context(VirtualClock(), "a", tuple("abcde"))
    voters = FreeVoters(context, SimpleNamespace(), dict.fromkeys("abc", READY) | {"d": young})
    choice = voters.choice_to_propose(GRACE_S + 1)
    assert (choice.missing if choice else None) == missing


def test_a_refused_link_stops_only_a_majority_without_confirmed_data() -> None:
    refused = free_voters(EMPTY, EMPTY, refusal="has another secret")
    assert not refused.choice_to_propose(GRACE_S + 1)
    assert "has another secret" in refused.waiting_reason(60)
    assert free_voters(EMPTY, EMPTY).choice_to_propose(GRACE_S + 1)
    assert free_voters(READY, READY, refusal="has another secret").choice_to_propose(GRACE_S + 1)


def test_a_founder_knows_the_highest_generation_of_all_free_voters() -> None:
    states = [replace(READY, highest_generation=each) for each in (5, 9, 7)]
    assert free_voters(*states).highest_generation == 9


def test_the_operator_can_give_up_only_a_voter_that_is_silent() -> None:
    new = replace(EMPTY, runs={})
    assert free_voters(new, new).awaited_copies() == ["c"]
    assert free_voters(new, new, VOTING).awaited_copies() == []
    assert free_voters(new, new, refusal="has another secret").awaited_copies() == []
    assert free_voters(EMPTY, replace(READY, intact=False)).awaited_copies() == [], "a timer ends this wait"
