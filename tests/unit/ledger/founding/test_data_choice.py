"""The tables of cases for the choice of a new cluster's data (protocol rules 63, 66, 74-78)."""

from __future__ import annotations

import re
from typing import Any

import pytest
from msgspec.structs import replace

from wampha.ledger.disk.lineage import Lineage, Point
from wampha.ledger.founding.data_choice import DataChoice, FoundingObstacle, choose_data
from wampha.ledger.frames import State

VOTERS = ("a", "b", "c")
OURS, THEIRS, UNKNOWN = Lineage(1), Lineage(2), Lineage()
FORK = Lineage(3, (Point(1, 10, 50),), alone=True)  # a standalone node has continued our data from index 50
NEXT = Lineage(1, (Point(1, 10, 50),))  # our next cluster has started with our data at index 50
FREE = State(1, True, None, 9.0, None)


def voter(lineage: Lineage, generation: int, index: int, **changes: Any) -> State:
    """Return the state of a voter with an intact journal."""
    fields = {"position": (generation, index), "lineage": lineage, "intact": True, "has_events": True}
    return replace(FREE, **{**fields, **changes})


NEW = voter(UNKNOWN, 0, 0, intact=False, has_events=False)
EMPTIED = replace(NEW, emptied=True)
BACKUP = voter(UNKNOWN, 0, 5, restored_ms=7000)
RESTORED = Lineage(4, restored_ms=7000)


def choice(*states: State | None, waited: bool = False) -> DataChoice:
    named = zip(VOTERS, states, strict=True)
    return choose_data({name: replace(each, waited=waited) for name, each in named if each}, VOTERS)


CHOICES = {  # the states of a, b and c; the founder; whether login cookies stay valid
    "one history": ((voter(OURS, 10, 50), voter(OURS, 10, 60), voter(OURS, 10, 40)), "b", True),
    "foreign volume": ((voter(OURS, 10, 50), voter(OURS, 10, 60), voter(THEIRS, 20, 9)), "b", True),
    "foreign journal": ((voter(OURS, 10, 50), voter(OURS, 10, 60), voter(UNKNOWN, 20, 9)), "b", True),
    "earlier release's files": ((voter(UNKNOWN, 10, 50), voter(UNKNOWN, 10, 60), voter(UNKNOWN, 20, 9)), "b", True),
    "cloned volume": ((voter(OURS, 10, 60), voter(OURS, 10, 60), voter(NEXT, 20, 70)), "a", True),
    "two old directories": ((voter(OURS, 10, 40), voter(OURS, 10, 40), voter(NEXT, 20, 70)), "c", True),
    "standalone, others went on": ((voter(OURS, 10, 60), voter(OURS, 10, 60), voter(FORK, 20, 70)), "a", True),
    "standalone, others stopped": ((voter(OURS, 10, 50), voter(OURS, 10, 50), voter(FORK, 20, 70)), "c", True),
    "copied journal": ((EMPTIED, voter(OURS, 10, 50), EMPTIED), "b", False),
    "copied journal, new disks": ((NEW, voter(OURS, 10, 50), NEW), "b", False),
    "growth by restart": ((NEW, voter(Lineage(alone=True), 0, 50), NEW), "b", True),
    "a rival without events": ((voter(THEIRS, 20, 9, has_events=False), voter(OURS, 10, 50), NEW), "b", False),
    "restore": ((voter(OURS, 10, 50), voter(OURS, 10, 50), BACKUP), "c", False),
    "two restores": ((BACKUP, voter(UNKNOWN, 0, 2, restored_ms=8000), voter(OURS, 10, 50)), "b", False),
    "half a restore": ((voter(OURS, 10, 50), voter(OURS, 10, 50), voter(RESTORED, 9, 8, restored_ms=7000)), "c", False),
    "a used restore": ((BACKUP, voter(RESTORED, 20, 9), voter(RESTORED, 20, 30)), "c", True),
    "a restore, journals moved away": ((EMPTIED, EMPTIED, BACKUP), "c", False),
}


@pytest.mark.parametrize("name", CHOICES)
def test_the_choice_of_all_voters(name: str) -> None:
    states, founder, keeps_cookies = CHOICES[name]
    chosen = choice(*states)
    assert (chosen.founder, chosen.is_final, chosen.keeps_cookies) == (founder, True, keeps_cookies)


@pytest.mark.parametrize(
    ("a", "b", "at_once", "after_waiting", "reason"),
    [
        (voter(OURS, 10, 50), voter(OURS, 10, 60), True, True, None),
        (voter(OURS, 10, 60), voter(NEXT, 20, 55), True, True, None),
        (voter(UNKNOWN, 10, 60), voter(UNKNOWN, 20, 55), True, True, None),
        (FREE, FREE, True, True, None),
        (NEW, BACKUP, True, True, None),
        (NEW, NEW, False, True, "waiting up to 60 s for c to start, .* new cluster.* starts without data"),
        (NEW, voter(OURS, 10, 60), False, True, "waiting up to 60 s for c, .* the data of b"),
        (NEW, EMPTIED, False, False, "waiting for c, .* stop b and delete voter.json"),
        (voter(OURS, 10, 60), voter(THEIRS, 20, 9), False, False, "journals of a and b .* start c, or stop"),
        (voter(OURS, 10, 60), voter(FORK, 20, 70), False, False, "journals of a and b"),
    ],
)
def test_a_majority_waits_if_the_missing_voter_may_decide(
    a: State, b: State, at_once: bool, after_waiting: bool, reason: str | None
) -> None:
    assert (choice(a, b, None).is_final, choice(a, b, None, waited=True).is_final) == (at_once, after_waiting)
    assert reason is None or re.search(reason, choice(a, b, None).waiting_reason(60.0))


OLD = voter(OURS, 10, 50)
DAMAGED = voter(OURS, 10, 50, intact=False)
IN_MEMORY = voter(OURS, 10, 60, in_memory=True, has_events=False)
REAL = voter(Lineage(alone=True), 0, 20, standalone_ms=2000, began_ms=1500)
TRIAL = voter(Lineage(alone=True), 0, 60, standalone_ms=1000, began_ms=500)


def waited(state: State) -> State:
    return replace(state, waited=True)


OF_FIVE = {  # the states of the first voters of a to e; the founder; the wait
    "a minority": ((waited(OLD), waited(OLD)), "a", FoundingObstacle.MINORITY),
    "a minority with a backup": ((OLD, BACKUP), "b", FoundingObstacle.MINORITY),
    "three intact journals": ((OLD, OLD, voter(OURS, 10, 51)), "c", None),
    "one of three is damaged": ((DAMAGED, OLD, OLD), "b", FoundingObstacle.DISK),
    "one of four is damaged": ((DAMAGED, OLD, OLD, OLD), "b", None),
    "a minority has waited": ((NEW, waited(OLD), waited(OLD)), "b", FoundingObstacle.DISK),
    "a majority has waited": ((waited(NEW), waited(OLD), waited(OLD), NEW), "b", None),
    "two against two": ((OLD, OLD, voter(THEIRS, 20, 9), voter(THEIRS, 20, 9)), None, FoundingObstacle.RIVALS),
    "two standalone journals": ((REAL, TRIAL, NEW, NEW, NEW), None, FoundingObstacle.RIVALS),
    "equally long standalone journals": ((REAL, replace(TRIAL, position=(0, 20)), NEW), None, FoundingObstacle.RIVALS),
    "a damaged standalone journal": ((replace(REAL, intact=False), TRIAL, NEW), None, FoundingObstacle.RIVALS),
    "four copies of a trial": ((REAL, *[TRIAL] * 4), None, FoundingObstacle.RIVALS),
    "four copies of a trial, and a cluster": ((OLD, *[TRIAL] * 4), None, FoundingObstacle.RIVALS),
    "four copies, and a missing voter": ((REAL,) * 4, "a", None),
    "older copies": ((REAL, REAL, replace(REAL, position=(0, 30), standalone_ms=3000)), "c", None),
    "copies from before a rewrite": ((REAL, REAL, replace(TRIAL, standalone_ms=3000, began_ms=0)), "c", None),
    "a longer and later trial": ((REAL, REAL, replace(TRIAL, standalone_ms=3000)), None, FoundingObstacle.RIVALS),
    "an old trial after a rewrite": ((REAL, REAL, replace(TRIAL, began_ms=0)), None, FoundingObstacle.RIVALS),
    "five copies of one journal": ((REAL,) * 5, "a", None),
    "trials without events": ((*[replace(TRIAL, has_events=False)] * 4, REAL), "e", None),
    "a cluster's majority beside trials": ((TRIAL, REAL, OLD, OLD, OLD), "c", None),
    "a backup beside trials": ((TRIAL, REAL, BACKUP), "c", None),
    "a removed journal": ((waited(NEW), waited(NEW), waited(EMPTIED)), "a", FoundingObstacle.EMPTIED),
    "memory beside an empty minority": ((FREE, FREE, IN_MEMORY), "c", FoundingObstacle.MEMORY),
    "memory beside an empty majority": ((FREE, FREE, FREE, IN_MEMORY), "d", None),
    "memory beside a disk": ((FREE, OLD, waited(IN_MEMORY)), "c", FoundingObstacle.DISK),
    "one survivor has waited": ((FREE, IN_MEMORY, waited(IN_MEMORY)), "b", FoundingObstacle.MEMORY),
    "all survivors have waited": ((FREE, waited(IN_MEMORY), waited(IN_MEMORY)), "b", None),
}


@pytest.mark.parametrize("name", OF_FIVE)
def test_the_choice_of_some_of_five_voters(name: str) -> None:
    states, founder, wait = OF_FIVE[name]
    chosen = choose_data(dict(zip("abcde", states, strict=False)), tuple("abcde"))
    assert (chosen.founder, chosen.wait) == (founder, wait)


# ---- with `cluster.require_intact_majority` (rules 550-554)

RUNS = {"a": 5, "b": 5, "c": 5}
STRICT = voter(OURS, 10, 50, runs=RUNS)
STRICT_NEW = replace(NEW, runs={})
DAMAGED = replace(STRICT, intact=False)
WITNESS = replace(STRICT, runs={**RUNS, "b": 6})
LAST_COPY = {  # the states of a, b and c; whether they wait for c even after W
    "intact majority": ((STRICT, STRICT), False),
    "new disk": ((STRICT, STRICT_NEW), True),
    "damaged journal": ((STRICT, DAMAGED), True),
    "full disk": ((STRICT, replace(DAMAGED, incomplete=True)), True),
    "first start": ((STRICT_NEW, STRICT_NEW), True),
    "only one has the setting": ((voter(OURS, 10, 50), STRICT_NEW), True),
    "superseded directory": ((WITNESS, STRICT), True),
    "directory from before the setting": ((STRICT, replace(STRICT, runs={})), True),
    "its own run is the latest": ((STRICT, WITNESS), False),
    "rolled back to an earlier release": ((STRICT, voter(OURS, 10, 50)), False),
    "given up": ((STRICT, replace(STRICT_NEW, given_up=("c",))), False),
    "another one given up": ((STRICT, replace(STRICT_NEW, given_up=("a",))), True),
    "backup": ((replace(BACKUP, runs={}), STRICT_NEW), False),
}


@pytest.mark.parametrize("case", LAST_COPY)
def test_no_timer_ends_the_wait_for_the_last_copy(case: str) -> None:
    states, waits = LAST_COPY[case]
    assert choice(*states, None, waited=True).wait is (FoundingObstacle.LAST_COPY if waits else None)


def test_a_foreign_volume_supersedes_no_directory() -> None:
    assert choice(STRICT, STRICT, voter(THEIRS, 20, 9, runs=dict.fromkeys(VOTERS, 9))).is_confirmed


ALONE = voter(Lineage(alone=True), 0, 50, runs={})
LOSSES = {  # the states of a, b and c; whether the founder reports a possible loss
    "one lost disk": ((STRICT, STRICT, STRICT_NEW), False),
    "two lost disks": ((STRICT, STRICT_NEW, STRICT_NEW), True),
    "two lost disks, without the setting": ((voter(OURS, 10, 50), NEW, NEW), False),
    "two damaged journals": ((STRICT, DAMAGED, DAMAGED), True),
    "two full disks": ((STRICT, replace(DAMAGED, incomplete=True), replace(DAMAGED, incomplete=True)), False),
    "first start": ((STRICT_NEW, STRICT_NEW, STRICT_NEW), False),
    "a voter given up": ((STRICT_NEW, replace(STRICT_NEW, given_up=("c",)), None), True),
    "all journals removed": ((STRICT_NEW, STRICT_NEW, replace(EMPTIED, runs={})), True),
    "growth": ((ALONE, STRICT_NEW, STRICT_NEW), False),
    "growth with a damaged journal": ((replace(ALONE, intact=False), STRICT_NEW, STRICT_NEW), True),
    "backup": ((BACKUP, STRICT_NEW, STRICT_NEW), False),
}


@pytest.mark.parametrize("case", LOSSES)
def test_only_a_founding_that_may_lack_events_reports_a_loss(case: str) -> None:
    states, may_lose_data = LOSSES[case]
    assert choice(*states).may_lose_data is may_lose_data
