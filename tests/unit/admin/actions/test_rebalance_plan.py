"""The goals of a pass (protocol rule 521)."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from wampha.admin.actions.rebalance.plan import Load, goals_of

ROOM = 10_000


def movable(sessions: int) -> Load:
    return Load(sessions, sessions, ROOM)


def goals(loads: list[Load]) -> list[int]:
    return list(goals_of({str(number): load for number, load in enumerate(loads)}).values())


@pytest.mark.parametrize(
    ("loads", "expected"),
    [
        pytest.param([movable(200), movable(100), movable(0)], [100, 100, 100], id="after a rolling restart"),
        pytest.param([movable(100), movable(90)], [100, 90], id="a small difference"),
        pytest.param([movable(100), movable(89)], [95, 94], id="a clear difference"),
        pytest.param([movable(0), movable(1)], [0, 1], id="one session"),
        pytest.param([Load(1000, 0, ROOM), movable(300), movable(0)], [1000, 150, 150], id="beside devices"),
        pytest.param([movable(100), movable(0), Load(0, 0, 10)], [45, 45, 10], id="a small node"),
    ],
)
def test_goals(loads: list[Load], expected: list[int]) -> None:
    assert goals(loads) == expected


@settings(max_examples=50)
@given(st.lists(st.tuples(st.integers(0, 50), st.integers(0, 50), st.integers(0, 50)), max_size=6))
def test_a_plan_is_possible_and_needs_no_second_one(drawn: list[tuple[int, int, int]]) -> None:
    loads = [Load(fixed + free, free, room) for fixed, free, room in drawn]
    planned = goals(loads)
    assert sum(planned) == sum(load.sessions for load in loads)
    after = []
    for load, goal in zip(loads, planned, strict=True):
        change = goal - load.sessions
        assert -load.movable <= change <= load.room
        after.append(Load(goal, load.movable + change, load.room - change))
    assert goals(after) == planned
