"""The forecast of a crash's wait pauses between its steps, and a long search is rare."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.support.core import Cluster
from wampha.limits import Limits
from wampha.node.crash_forecast import LONG_SEARCH, SUBSCRIBER, CrashForecast
from wampha.routing.runtime.work import Work

SETTINGS = Mock(election_timeout_s=0.5)


class SlowNode:
    """A node with a backend. It is also a clock that advances with each reading."""

    def __init__(self, procedures: int) -> None:
        self.time = 0.0
        self.timers = []
        self.cluster = Cluster("a", "worker-2.a", "b")
        node = self.cluster["a"]
        self.backend = node.join()
        for number in range(procedures):
            self.backend.register(f"api.{number}.", match="prefix")
        self.cluster.settle()
        ports = Mock(clock=self, ledger=node.ledger, limits=Limits(), work=Work(self, node.ledger))
        self.forecast = CrashForecast(ports, node.router)

    def now(self) -> float:
        self.time += 0.004
        return self.time

    def call_later(self, _delay_s: float, call) -> None:
        self.timers.append(call)

    def search(self) -> str | None:
        self.forecast.reason_to_wait(SETTINGS)
        while self.timers:
            self.timers.pop()()
        return self.forecast.reason_to_wait(SETTINGS)

    def end_backend(self) -> None:
        self.backend.goodbye()
        self.cluster.settle()


def test_the_result_of_a_long_search_arrives_later_and_lasts_at_most_a_minute() -> None:
    node = SlowNode(procedures=20)
    assert node.forecast.reason_to_wait(SETTINGS) is None
    node.time += 5  # other work delays the search
    assert node.search() == LONG_SEARCH
    node.end_backend()
    assert node.search() == LONG_SEARCH
    node.time += 60
    assert node.search() is None


def test_the_pauses_do_not_count_as_the_leaders_time() -> None:
    assert SlowNode(procedures=10).search() is None


@pytest.mark.parametrize("slices", range(5))
def test_procedures_may_end_during_the_search(slices: int) -> None:
    node = SlowNode(procedures=20)
    node.forecast.reason_to_wait(SETTINGS)
    for _ in range(slices):
        node.timers.pop()()
    node.end_backend()
    assert node.search() is None


@pytest.mark.parametrize(("member", "reason"), [("worker-2.a", SUBSCRIBER), ("b", None)])
def test_a_subscriber_on_another_worker_counts_as_absent(member: str, reason: str | None) -> None:
    node = SlowNode(procedures=0)
    node.cluster[member].join().subscribe("wampha.cluster.on_node_down")
    node.cluster.settle()
    assert node.search() == reason
