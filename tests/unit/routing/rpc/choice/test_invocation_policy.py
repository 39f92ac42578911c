"""Choosing a callee (advanced profile, "Shared Registration" and "Call Re-Routing")."""

from __future__ import annotations

import random
from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from wampha.names.patterns import PatternIndex
from wampha.routing.rpc.call_history import CallHistory, NotTaken, candidates
from wampha.routing.rpc.choice.invocation_policy import RoundRobin, choose, cycle_start
from wampha.state.commands import Incarnation
from wampha.state.tables import Callee, Registration

A, B = Incarnation("a", 1), Incarnation("b", 2)


def callees(*indices: int, concurrency: int = 0) -> tuple[Callee, ...]:
    return tuple(Callee(A, 100 + index, index, concurrency) for index in indices)


def index(*registrations: Registration) -> PatternIndex[Registration]:
    rows: PatternIndex[Registration] = PatternIndex()
    for each in registrations:
        rows.add(each.match, each.procedure, each)
    return rows


def shared(*indices: int, policy: str = "roundrobin", id_: int = 1) -> Registration:
    return Registration(id_, "exact", f"p{id_}", policy, callees(*indices))


def never(_: int) -> int:
    raise AssertionError("no chance is asked")


NO_IDS: Any = SimpleNamespace(below=never)


# ---- one choice


@pytest.mark.parametrize(("policy", "chosen"), [("single", 3), ("first", 3), ("last", 9)])
def test_first_and_last_follow_log_order(policy: str, chosen: int) -> None:
    for after in range(12):
        assert choose(policy, callees(3, 5, 9), after=after, draw=never).index == chosen


@pytest.mark.parametrize(("after", "chosen"), [(0, 3), (3, 5), (4, 5), (5, 9), (9, 3), (10, 3)])
def test_round_robin_continues_after_a_callee_that_has_left(after: int, chosen: int) -> None:
    assert choose("roundrobin", callees(3, 5, 9), after=after, draw=never).index == chosen


def test_random_draws_from_all_callees() -> None:
    bounds: list[int] = []
    assert choose("random", callees(3, 5, 9), after=0, draw=lambda bound: bounds.append(bound) or 1).index == 5
    assert bounds == [3]


@pytest.mark.parametrize("slots", [1, 2, 3, 5, 7])
def test_nodes_start_at_positions_spread_over_the_cycle(slots: int) -> None:
    five = callees(2, 4, 6, 8, 10)
    starts = [choose("roundrobin", five, after=cycle_start(five, place, slots), draw=never) for place in range(slots)]
    assert starts[0].index == 2
    assert max(Counter(each.index for each in starts).values()) == -(-slots // 5)


# ---- a node's round-robin position


def place() -> tuple[int, int]:
    return 0, 1


@pytest.mark.fault(42)
@pytest.mark.parametrize("seed", range(20))
def test_round_robin_stays_fair_while_callees_join_and_leave(seed: int) -> None:
    """Between two changes to the callees, their numbers of calls differ by at most one."""
    rng = random.Random(seed)
    round_robin, registration, newest = RoundRobin(NO_IDS), shared(1), 1
    since: dict[int, int] = {1: 0}  # index -> calls to it since the last change
    for _ in range(300):
        if rng.random() < 0.1 and len(registration.callees) > 1:
            gone = rng.choice(registration.callees)
            left = tuple(each for each in registration.callees if each is not gone)
            registration = Registration(1, "exact", "p1", "roundrobin", left)
            since = {each.index: 0 for each in left}
        elif rng.random() < 0.1:
            newest += 1
            registration = Registration(1, "exact", "p1", "roundrobin", (*registration.callees, *callees(newest)))
            since = {each.index: 0 for each in registration.callees}
        chosen = round_robin.choose(registration, registration.callees, rows=index(registration), position=place)
        since[chosen.index] += 1
        assert max(since.values()) - min(since.values()) <= 1, "call counts differ by at most one"


def test_round_robin_continues_its_cycle_when_given_a_subset() -> None:
    round_robin, registration = RoundRobin(NO_IDS), shared(1, 2, 3, 4)
    rows = index(registration)
    first, second, third, fourth = registration.callees
    chosen = [
        round_robin.choose(registration, free, rows=rows, position=place)
        for free in (registration.callees, [first, third, fourth], [first, second], registration.callees)
    ]
    assert chosen == [first, third, first, second]


def test_positions_of_removed_registrations_are_forgotten() -> None:
    round_robin = RoundRobin(NO_IDS)
    kept = shared(1, 2, id_=1)
    assert round_robin.choose(kept, kept.callees, rows=index(kept), position=place).index == 1
    for number in range(2, 500):
        passing = shared(number, number + 1, id_=number)
        round_robin.choose(passing, passing.callees, rows=index(kept, passing), position=place)
    assert len(round_robin) < 100
    assert round_robin.choose(kept, kept.callees, rows=index(kept), position=place).index == 2


# ---- candidates


def never_full(_: Callee) -> bool:
    return False


def test_a_callee_that_declined_is_not_tried_again() -> None:
    refusals = CallHistory()
    one, two, three = callees(1, 2, 3)
    refusals.add(two, NotTaken.UNAVAILABLE)
    assert candidates((one, two, three), refusals, full=never_full, queues=False) == ([one, three], False)


def test_a_full_callee_is_skipped_while_another_is_free() -> None:
    one, two, three = callees(1, 2, 3, concurrency=1)
    full = {1, 2}
    assert candidates((one, two, three), None, full=lambda each: each.index in full, queues=False) == ([three], False)


def test_a_callee_without_a_limit_is_never_full() -> None:
    one, two = callees(1, 2)
    assert candidates((one, two), None, full=lambda _: True, queues=False)[0] == [one, two]


def test_a_call_may_queue_at_the_last_candidate() -> None:
    one, two = callees(1, 2, concurrency=1)
    assert candidates((one, two), None, full=never_full, queues=True) == ([one, two], False)
    assert candidates((one,), None, full=never_full, queues=True) == ([one], True)
    assert candidates((one, two), None, full=lambda _: True, queues=True) == ([one, two], True)
    assert candidates((one, two), None, full=lambda _: True, queues=False) == ([], False)


def test_a_full_callee_may_be_asked_once_to_queue_the_call() -> None:
    one, two, three = callees(1, 2, 3, concurrency=1)
    refusals = CallHistory()
    refusals.add(one, NotTaken.FULL)
    refusals.add(two, NotTaken.QUEUE_FULL)
    refusals.add(three, NotTaken.UNAVAILABLE)
    assert candidates((one, two, three), refusals, full=never_full, queues=True) == ([one], True)


@pytest.mark.parametrize(
    ("reasons", "error"),
    [
        ([], "wamp.error.no_such_procedure"),
        ([NotTaken.ABSENT], "wamp.error.no_such_procedure"),
        ([NotTaken.ABSENT, NotTaken.SUSPENDED], "wamp.error.unavailable"),
        ([NotTaken.UNREACHABLE, NotTaken.FULL], "crossbar.error.max_concurrency_reached"),
        ([NotTaken.QUEUE_FULL, NotTaken.OVERTAKEN], "crossbar.error.max_concurrency_reached"),
        ([NotTaken.UNAVAILABLE, NotTaken.FULL, NotTaken.ABSENT], "wamp.error.no_available_callee"),
        ([NotTaken.LOST, NotTaken.UNAVAILABLE], "wamp.error.canceled"),
    ],
)
def test_the_caller_gets_the_most_significant_error(reasons: list[NotTaken], error: str) -> None:
    refusals = CallHistory()
    for number, reason in enumerate(reasons):
        refusals.add(callees(number)[0], reason)
    assert refusals.error("p").uri == error
    assert refusals.invoked is any(reason >= NotTaken.UNAVAILABLE for reason in reasons)
