"""P11: nothing depends on the wall clock."""

from __future__ import annotations

import pytest
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.task import Clock

from tests.simulation.clock import VirtualClock
from wampha.system.clock import PostponedTimer, ReactorClock
from wampha.system.twisted_internals import boottime, use_boottime


def test_timers_do_not_use_the_wall_clock() -> None:
    reactor = EPollReactor()
    use_boottime(reactor)
    before = boottime()
    call = reactor.callLater(5, lambda: None)
    assert before + 5 <= call.getTime() <= boottime() + 5  # the wall clock counts from 1970


def test_a_node_reads_the_clock_by_which_its_timers_run() -> None:
    time = Clock()
    time.advance(17.0)
    assert ReactorClock(time).now() == 17.0
    reactor = EPollReactor()
    use_boottime(reactor)
    before = boottime()
    assert before <= ReactorClock(reactor).now() <= boottime()


def test_a_timer_may_be_cancelled_after_it_ran() -> None:
    time = Clock()
    ran = []
    timer = ReactorClock(time).call_later(1.0, ran.append, "once")
    time.advance(1.0)
    timer.cancel()
    timer.cancel()
    assert ran == ["once"]


def test_a_cancelled_timer_does_not_run() -> None:
    time = Clock()
    ran = []
    ReactorClock(time).call_later(1.0, ran.append, "never").cancel()
    time.advance(2.0)
    assert ran == []


def test_a_postponed_timer_wakes_once_for_its_old_time() -> None:
    clock, called = VirtualClock(), []
    timer = PostponedTimer(clock, lambda: called.append(clock.time))
    began = clock.time
    for _ in range(10):
        timer.set(1.0)
        clock.run(0.1)
    assert clock.pending() == 1
    clock.run(0.85)
    assert called == []
    clock.run(0.1)
    assert called == [pytest.approx(began + 1.9, abs=0.002)]
    timer.set(1.0)
    timer.set(0.2)
    clock.run(0.3)
    assert len(called) == 2
    timer.set(0.2)
    timer.cancel()
    clock.run(1.0)
    assert len(called) == 2
