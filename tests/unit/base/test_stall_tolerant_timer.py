"""A timeout that discounts pauses of this process."""

from __future__ import annotations

import pytest

from tests.support.core import FakeClock
from wampha.base.stall_tolerant_timer import StallTolerantTimer

MOMENT_S = 0.01


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.mark.parametrize("seconds", [0.1, 2.75, 10.0, 3600.0])
def test_the_timer_fires_after_exactly_its_duration(clock: FakeClock, seconds: float) -> None:
    over: list[str] = []
    StallTolerantTimer(clock, seconds, over.append, "x")
    clock.advance(seconds - MOMENT_S)
    assert not over
    clock.advance(2 * MOMENT_S)
    assert (over, clock.pending()) == (["x"], 0)


@pytest.mark.parametrize("before_s", [0.0, 4.0, 9.9])
def test_a_pause_of_this_process_counts_little(clock: FakeClock, before_s: float) -> None:
    """The timer also never fires before the process has read the messages that arrived meanwhile."""
    over: list[str] = []
    StallTolerantTimer(clock, 10.0, over.append, "x")
    clock.advance(before_s)
    clock.stand_still(3600.0)
    assert not over
    clock.advance(max(0.0, 8.0 - before_s))
    assert not over
    clock.advance(10.0)
    assert (over, clock.pending()) == (["x"], 0)


def test_the_timer_fires_even_if_every_step_is_late(clock: FakeClock) -> None:
    over: list[str] = []
    StallTolerantTimer(clock, 2.0, over.append, "x")
    for _ in range(8):
        clock.stand_still(1.0)
    assert over == ["x"]


def test_the_timer_can_be_cancelled_at_any_time(clock: FakeClock) -> None:
    over: list[str] = []
    for passed_s in (0.0, 5.0, 10.0):
        stall_tolerant_timer = StallTolerantTimer(clock, 9.0, over.append, "x")
        clock.advance(passed_s)
        stall_tolerant_timer.cancel()
        assert clock.pending() == 0
    clock.advance(100.0)
    assert over == ["x"]
