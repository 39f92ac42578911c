"""The scheduler of a node's long work (protocol rule 210)."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.support.core import FakeClock
from wampha.routing.runtime import work
from wampha.routing.runtime.work import SLICE_S, Steps, Task, Work, in_steps

STEP_S = SLICE_S / 9.5  # ten steps use up a slice


class Bench:
    def __init__(self) -> None:
        self.clock, self.has_lease = FakeClock(), True
        self.work = Work(self.clock, self)
        self.done: list[str] = []

    def serving(self) -> bool:
        return self.has_lease

    def steps(self, name: str, count: int, then: Callable[[], object] = lambda: None) -> Steps:
        for _ in range(count):
            self.done.append(name)
            yield STEP_S
        then()

    def taken(self, after_s: float = 0.0) -> str:
        self.clock.advance(after_s)
        done, self.done = "".join(self.done), []
        return done


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_a_short_job_ends_before_run_returns_and_a_later_one_does_not_start(bench: Bench) -> None:
    bench.work.run_later("b", Task(bench.steps("b", 1)))
    bench.work.run("a", Task(bench.steps("a", 3)))
    assert bench.done == ["a"] * 3 and "a" not in bench.work
    assert bench.taken() == "aaab"


def test_all_jobs_share_one_slice_and_a_pause_follows_it(bench: Bench) -> None:
    for lane in "abcdef":
        bench.work.run(lane, Task(bench.steps(lane, 4)))
    assert bench.taken() == "aaaabbbbcc"
    assert len(bench.taken(0.6 * SLICE_S)) == 10
    assert len(bench.taken(1)) == 4 and bench.clock.pending() == 0


def test_a_long_job_starves_no_lane_of_many_short_jobs(bench: Bench) -> None:
    bench.work.run("long", Task(bench.steps("l", 1000)))
    for _ in range(20):
        bench.work.run("short", Task(bench.steps("s", 1)))
    assert bench.taken(3 * SLICE_S).count("s") == 20


@pytest.mark.parametrize(("takes_turns", "order"), [(False, "aaaabb"), (True, "aabbaa")])
def test_the_jobs_of_a_lane_keep_their_order_unless_they_take_turns(
    bench: Bench, takes_turns: bool, order: str
) -> None:
    for name, count in (("a", 4), ("b", 2)):
        bench.work.run_later("lane", Task(bench.steps(name, count), takes_turns=takes_turns))
    assert bench.taken(1) == order


def test_a_job_that_begins_inside_another_uses_the_same_slice(bench: Bench) -> None:
    bench.work.begin("outer", in_steps("abc", lambda name: bench.work.begin("inner", bench.steps(name, 7)), 1))
    assert bench.taken() == "aaaaaaabbb"
    bench.work.begin("inner", bench.steps("d", 2))
    assert bench.taken() == "d", "the first step always runs"
    assert sorted(bench.taken(1)) == list("bbbbcccccccd")


def test_only_answers_wait_for_the_lease(bench: Bench) -> None:
    bench.has_lease = False
    bench.work.run("answers", Task(bench.steps("a", 1)))
    bench.work.begin("cleaning", bench.steps("c", 30))
    assert bench.taken(1) == "c" * 30 and bench.clock.pending() == 0
    bench.has_lease = True
    bench.work.resume()
    assert bench.done == ["a"]


@pytest.mark.parametrize("end", [Work.reset, Work.stop])
def test_only_answers_are_dropped_at_a_fence_or_a_stop(bench: Bench, end: Callable[[Work], None]) -> None:
    bench.work.run_later("lane", Task(bench.steps("a", 1)))
    bench.work.run_later("lane", Task(bench.steps("c", 1), needs_lease=False))
    end(bench.work)
    assert bench.taken(1) == "c"


def test_a_callback_follows_the_present_jobs_of_a_lane(bench: Bench) -> None:
    bench.work.after("lane", lambda: bench.done.append("<"))
    bench.work.begin("lane", bench.steps("a", 12))
    bench.work.after("lane", lambda: bench.done.append(">"))
    assert bench.taken(1) == "<" + "a" * 12 + ">"


def test_a_job_may_drop_its_own_lane_and_fill_it_again(bench: Bench) -> None:
    def replace() -> None:
        bench.work.drop("lane")
        bench.work.run("lane", Task(bench.steps("c", 1)))

    bench.work.run_later("lane", Task(bench.steps("a", 1, replace)))
    bench.work.run_later("lane", Task(bench.steps("b", 1)))
    assert bench.taken(1) == "ac"


def test_a_failing_job_stops_no_other(bench: Bench) -> None:
    bench.work.run_later("lane", Task(bench.steps("a", 1, lambda: 1 / 0), failed=lambda: bench.done.append("!")))
    bench.work.run_later("lane", Task(bench.steps("b", 1, lambda: 1 / 0)))
    bench.work.run_later("lane", Task(bench.steps("c", 1)))
    with pytest.raises(ZeroDivisionError):
        bench.clock.advance(0)
    assert bench.taken(1) == "a!bc"


@pytest.mark.limit("_PAUSE_MAX_S")  # the backoff for dialling stops growing
def test_the_pause_after_a_very_long_step_is_limited(bench: Bench) -> None:
    bench.work.run("lane", Task(iter([10.0])))
    bench.work.run("other", Task(bench.steps("a", 1)))
    assert bench.taken(1.01 * work._PAUSE_MAX_S) == "a"


def test_a_failing_item_does_not_spare_the_later_ones(bench: Bench) -> None:
    with pytest.raises(ZeroDivisionError):
        bench.work.begin("lane", in_steps([1, 0, 2], lambda number: bench.done.append(str(2 // number))))
    assert bench.taken() == "21"
