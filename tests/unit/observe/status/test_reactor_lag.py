"""Event-loop iterations are measured between two polls."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from twisted.internet.epollreactor import EPollReactor
from twisted.logger import LogLevel, globalLogPublisher

from wampha.base.metrics import Counters
from wampha.observe.status.reactor_lag import ReactorLag
from wampha.system.clock import MonotonicClock


class FakePoller:
    """A poller whose polls take 5 s."""

    def __init__(self) -> None:
        self.now = 100.0
        self.asked: list[tuple[float, ...]] = []
        self.failing = False

    def poll(self, timeout: float, *count: int) -> list[tuple[int, int]]:
        self.asked.append((timeout, *count))
        self.now += 5.0
        if self.failing:
            raise InterruptedError
        return [(1, 1)]

    def register(self, descriptor: int) -> str:
        return f"registered {descriptor}"


class FakeReactor:
    def __init__(self) -> None:
        self._poller: Any = FakePoller()


class Scene:
    def __init__(self) -> None:
        self.counters = Counters(self)
        self.reactor = FakeReactor()
        self.poller = self.reactor._poller
        self.reactor_lag = ReactorLag(self.counters)
        assert self.reactor_lag.watch(self.reactor)
        self.iteration(0)

    def now(self) -> float:
        return self.poller.now

    def iteration(self, seconds: float) -> Any:
        self.poller.now += seconds
        return self.reactor._poller.poll(5.0, 5000)


@pytest.fixture
def scene() -> Scene:
    return Scene()


@pytest.fixture
def warnings() -> Any:
    found: list[Any] = []
    observer: Callable[[Any], None] = lambda logged: (  # noqa: E731
        found.append(logged) if logged["log_level"] is LogLevel.warn else None
    )
    globalLogPublisher.addObserver(observer)
    yield found
    globalLogPublisher.removeObserver(observer)


def test_work_counts_and_waiting_does_not(scene: Scene) -> None:
    for seconds in (0.0001, 0.002, 0.002, 0.05, 0.0001):
        scene.iteration(seconds)
    status = scene.reactor_lag.status()
    assert status["count"] == 6
    assert status["longest_s"] == pytest.approx(0.05)
    assert status["lasting_s"]["0-0.001"] == 3
    assert status["lasting_s"]["0.001-0.003"] == 2
    assert status["lasting_s"]["0.03-0.1"] == 1
    assert scene.counters["turns_long"] == 0


def test_the_distribution_matches_the_status(scene: Scene) -> None:
    for seconds in (0.0001, 0.002, 0.05, 2.0):
        scene.iteration(seconds)
    counts, total = scene.reactor_lag.distribution().reading()
    assert counts == list(scene.reactor_lag.status()["lasting_s"].values())
    assert total == pytest.approx(2.0521)
    assert scene.reactor_lag.status()["total_s"] == pytest.approx(2.052)


def test_the_start_of_the_iteration_is_available_without_reading_a_clock(scene: Scene) -> None:
    scene.iteration(0.5)
    assert scene.counters.turn_began == scene.poller.now
    scene.poller.now += 0.25  # within the iteration
    assert scene.counters.turn_began == scene.poller.now - 0.25


def test_iterations_above_100_ms_are_counted(scene: Scene) -> None:
    for seconds in (0.09, 0.11, 0.2, 3.0):
        scene.iteration(seconds)
    assert scene.counters["turns_long"] == 3
    assert scene.reactor_lag.longest_s == pytest.approx(3.0)


def test_iterations_above_250_ms_are_logged_with_a_rate_limit(scene: Scene, warnings: list[Any]) -> None:
    scene.iteration(0.2)
    assert warnings == []
    scene.iteration(0.3)
    scene.iteration(0.4)
    assert [warning["took"] for warning in warnings] == [pytest.approx(0.3)]
    scene.iteration(0.0)  # each poll takes 5 s
    scene.iteration(0.5)
    assert len(warnings) == 2


def test_a_late_wakeup_is_counted(scene: Scene, warnings: list[Any]) -> None:
    for wait_s in (-1, 5.5, 5.0, 4.95):  # it waits for 5 s
        scene.reactor._poller.poll(wait_s, 5000)
    assert scene.counters["standstills"] == 0
    scene.reactor._poller.poll(4.8, 5000)
    scene.reactor._poller.poll(4.5, 5000)
    assert scene.counters["standstills"] == 2
    assert [warning["took"] for warning in warnings] == [pytest.approx(0.5)]
    scene.reactor._poller.poll(50)  # the poll reactor passes milliseconds
    assert (scene.counters["standstills"], scene.counters["turns_long"]) == (2, 0)


def test_an_interrupted_poll_does_not_count_as_work(scene: Scene) -> None:
    scene.poller.failing = True
    with pytest.raises(InterruptedError):
        scene.iteration(0)
    scene.poller.failing = False
    scene.iteration(0.01)
    assert scene.reactor_lag.longest_s == pytest.approx(0.01)


@pytest.mark.limit("_SOCKETS_MAX")
def test_an_iteration_handles_a_limited_number_of_sockets(scene: Scene) -> None:
    assert scene.iteration(0) == [(1, 1)]
    assert scene.poller.asked[-1] == (5.0, 8)
    assert scene.reactor._poller.register(7) == "registered 7"


def test_a_reactor_without_a_poller_is_left_alone() -> None:
    assert not ReactorLag(Counters()).watch(object())


def test_twisted_calls_its_poller_as_expected() -> None:
    """`_poller` is private. If a Twisted version renames it, nothing is measured and this test fails."""
    reactor = EPollReactor()
    reactor_lag = ReactorLag(Counters(MonotonicClock()))
    assert reactor_lag.watch(reactor)
    reactor.callLater(0, lambda: None)
    for _ in range(3):
        reactor.runUntilCurrent()
        reactor.doIteration(0)
    assert reactor_lag.status()["count"] == 3
    for each in reactor.removeAll():
        each.connectionLost(None)
