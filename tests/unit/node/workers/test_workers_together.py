"""The workers of a node share limits, metrics and commands."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from twisted.internet import defer
from twisted.internet.address import IPv4Address
from twisted.internet.task import Clock
from twisted.logger import InvalidLogLevelError

from tests.support.core import Cluster, Node
from tests.support.threads import InlineThreads
from tests.unit.node.workers.support import FIRST, OTHER, SECOND, THIRD, Process, total
from tests.unit.routing.guesses import HASHED, Device, attempt, calculate, states, threads
from wampha.admin.http.admin import Admin
from wampha.admin.http.server import HttpResponse
from wampha.base.metrics import Counters
from wampha.limits import Limits
from wampha.messages.model import Welcome
from wampha.node.workers.commands import LogLevelOfWorker, WorkerCommands, reload_if_missed
from wampha.node.workers.counts import WorkerCounts, clear_table, create_tables
from wampha.node.workers.limits import REPORT_S, CommonLimits
from wampha.observe.logs.logs import Logs
from wampha.observe.prometheus import Reading
from wampha.state.commands import Incarnation
from wampha.system.filewatch import stat_fingerprints
from wampha.transport.connection_limits import ConnectionLimit


@pytest.fixture
def cluster() -> Cluster:
    """Node `a`, which has two workers, and node `b`."""
    return Cluster(FIRST, SECOND, OTHER)


def peer(host: str) -> IPv4Address:
    return IPv4Address("TCP", host, 50000)


# ---- limits


@pytest.fixture
def tables() -> Iterator[int]:
    descriptor = create_tables(2)
    yield descriptor
    os.close(descriptor)


def share_limits(cluster: Cluster, tables: int) -> list[ConnectionLimit]:
    """Let the two workers share their limits; return the connections of each."""
    made = []
    for number, node in enumerate((cluster[FIRST], cluster[SECOND]), 1):
        made.append(ConnectionLimit(limits=Limits(connections_max=4, address_connections_max=2), counters=Counters()))
        CommonLimits(
            ledger=node.ledger,
            cluster_queries=node.router.cluster_queries,
            logins=node.router.session_manager.authentication.limits,
            connections=made[-1],
            counts=WorkerCounts(tables, number, "secret"),
            clock=node.clock,
        )
    return made


def exchange_reports(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        node.clock.advance(REPORT_S)
    cluster.settle()


def test_connections_count_at_all_workers_at_once(cluster: Cluster, tables: int) -> None:
    first, second = share_limits(cluster, tables)
    assert first.enter(peer("192.0.2.1")) is None
    assert second.enter(peer("192.0.2.1")) is None
    assert second.enter(peer("192.0.2.1")) is not None  # the third from this address
    assert first.enter(peer("192.0.2.1")) is not None
    assert first.enter(peer("192.0.2.2")) is None
    assert first.hand_over(peer("192.0.2.2"), peer("192.0.2.1")) is not None
    assert second.enter(peer("192.0.2.3")) is None
    assert first.enter(peer("192.0.2.4")) is not None  # the fifth in total

    second.leave(peer("192.0.2.1"), refused=False)
    assert first.enter(peer("192.0.2.1")) is None


@pytest.mark.parametrize("by_proxy", [False, True])
def test_two_workers_never_both_take_the_last_place(
    cluster: Cluster, tables: int, monkeypatch: pytest.MonkeyPatch, by_proxy: bool
) -> None:
    first, second = share_limits(cluster, tables)
    client, proxy, publish = peer("192.0.2.1"), peer("192.0.2.9"), first.shared.publish
    assert first.enter(client) is first.enter(proxy, proxy=True) is None

    def overtaken(key: bytes, count: int) -> None:
        monkeypatch.undo()
        assert second.enter(client) is None
        publish(key, count)

    monkeypatch.setattr(first.shared, "publish", overtaken)
    assert (first.hand_over(proxy, client) if by_proxy else first.enter(client)) is not None
    assert first._by_address == {"192.0.2.1": 1, "192.0.2.9": 1}


def test_the_connections_of_a_dead_worker_do_not_count(cluster: Cluster, tables: int) -> None:
    first, second = share_limits(cluster, tables)
    for _ in range(2):
        assert second.enter(peer("192.0.2.1")) is None
    clear_table(tables, 2)
    assert first.enter(peer("192.0.2.1")) is None


@pytest.mark.limit("_ROW_ENTRIES_MAX")  # each worker counts further addresses and names separately
def test_a_key_that_finds_its_row_full_is_not_shared(tables: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.node.workers.counts._ROWS", 1)
    first, second = WorkerCounts(tables, 1, "secret"), WorkerCounts(tables, 2, "secret")
    keys = [b"%d" % number for number in range(9)]
    for key in keys:
        first.publish(key, 3)
    assert [second.elsewhere(key) for key in keys] == [3] * 8 + [0]
    first.publish(keys[0], 0)
    first.publish(keys[8], 4)
    assert [second.elsewhere(key) for key in keys] == [0] + [3] * 7 + [4]


@pytest.mark.parametrize(
    ("ticket", "outcome"), [("wrong", {"Abort": 10, "Reconnect": 30}), ("right", {"Welcome": 40})], ids=str
)
def test_parallel_logins_share_one_limit_at_all_workers_and_no_other_node(
    cluster: Cluster, tables: int, ticket: str, outcome: dict[str, int]
) -> None:
    share_limits(cluster, tables)
    workers = {cluster[name]: threads(cluster[name]) for name in (FIRST, SECOND)}
    devices = [Device(node, HASHED, ticket) for _ in range(20) for node in workers]
    for _ in range(5):
        for node, later in workers.items():  # the reports of failures are still on their way
            calculate(node, later)
        exchange_reports(cluster)
    assert states(devices) == outcome
    assert Device(cluster[OTHER], HASHED, "right").state == "Welcome"


def test_a_failure_is_reported_later_if_too_many_requests_are_pending(tables: int) -> None:
    cluster = Cluster(FIRST, SECOND, limits=Limits(gathers_max=1, identity_failures_max=3))
    share_limits(cluster, tables)
    for _ in range(2):
        attempt(cluster[FIRST], "wrong")
    cluster.settle()
    exchange_reports(cluster)
    attempt(cluster[SECOND], "wrong")
    assert attempt(cluster[SECOND], "right") is None


def test_a_client_known_at_one_worker_passes_the_address_limit_at_all(tables: int) -> None:
    cluster = Cluster(FIRST, SECOND, limits=Limits(address_failures_max=3))
    share_limits(cluster, tables)
    assert isinstance(attempt(cluster[FIRST], "right"), Welcome)
    exchange_reports(cluster)
    for number in range(3):
        attempt(cluster[SECOND], "wrong", f"guess{number}")
        cluster.settle()
    assert attempt(cluster[FIRST], "right", "anna") is None
    assert isinstance(attempt(cluster[SECOND], "right"), Welcome)
    for _ in range(3):
        attempt(cluster[SECOND], "wrong")
        cluster.settle()
    assert attempt(cluster[FIRST], "right") is None  # the workers also share the second allowance


# ---- metrics


def test_the_metrics_of_a_node_are_those_of_its_workers_and_never_fall(cluster: Cluster) -> None:
    first, second = Process(cluster[FIRST], 5.0), Process(cluster[SECOND], 5.0)
    first.counters.add("calls", 10)
    second.counters.add("calls", 3)
    second.counters.fanout.add(7)
    found = total(cluster, first)
    assert (found.counters["calls"], found.counters["events_delivered"], found.cpu_s) == (13, 7, 3.0)
    assert (found.status["connections"], found.status["nodes"]) == (2, 3)
    assert found.sessions == {("realm1", "websocket", "json"): 4}
    assert found.figures["received"] == {"CALL": 13}
    assert found.calls == [("realm1", "p", 1, 4)] * 2
    assert [each.name for each in found.job_loads] == [f"queue of {FIRST}", f"queue of {SECOND}"]

    cluster.die(SECOND)
    assert total(cluster, first).counters["calls"] == 13
    third = Process(cluster.add(THIRD), 0.0)
    cluster.settle()
    third.counters.add("calls", 1)
    assert total(cluster, first).counters["calls"] == 14


@pytest.mark.parametrize("standalone", [False, True])
def test_only_a_standalone_node_with_two_workers_needs_a_third(standalone: bool) -> None:
    cluster = Cluster(FIRST, SECOND)
    first, _ = (Process(cluster[name], 5.0, standalone=standalone) for name in (FIRST, SECOND))
    reading, results = first.reading(), list[Reading]()
    reading.status.update(workers=2, links={SECOND: {"up": True}})
    first.metrics.gather(reading, results.append)
    cluster.settle()
    assert [problem["kind"] for problem in results[0].status["problems"]] == ["worker_down"] * standalone


def test_a_restart_of_the_first_worker_causes_no_jump_in_counters(cluster: Cluster) -> None:
    first, second = Process(cluster[FIRST], 0.0), Process(cluster[SECOND], 1000.0)
    second.counters.add("calls", 5000)
    first.metrics.watch()
    first.node.clock.advance(1.0)
    cluster.settle()
    second.counters.add("calls", 2)
    assert total(cluster, first).counters["calls"] == 2


# ---- commands


def commands(node: Node, problems: list[str]) -> tuple[WorkerCommands, Logs]:
    logs = Logs("info")
    outcome = {"done": not problems, "changed": ["log.level"], "restart": [], "problems": problems, "warnings": []}
    made = WorkerCommands(
        ledger=node.ledger,
        cluster_queries=node.router.cluster_queries,
        reload=lambda: defer.succeed(outcome),
        dry_run=lambda: defer.succeed(outcome),
        logs=logs,
    )
    return made, logs


def test_a_reload_is_done_when_all_workers_have_done_it(cluster: Cluster) -> None:
    problems: list[str] = []
    first, _ = commands(cluster[FIRST], [])
    commands(cluster[SECOND], problems)
    commands(cluster[OTHER], ["of another node"])
    results: list[dict[str, Any]] = []
    first.reload().addCallback(results.append)
    cluster.settle()
    problems.append("the file is gone")
    first.reload().addCallback(results.append)
    cluster.settle()
    assert [(each["done"], each["changed"], each["problems"]) for each in results] == [
        (True, ["log.level"], []),
        (False, ["log.level"], ["the file is gone"]),
    ]


def test_a_first_worker_that_has_drained_answers_a_reload_at_once(cluster: Cluster) -> None:
    first, _ = commands(cluster[FIRST], [])
    cluster[FIRST].router.cluster_queries.stop()
    results: list[dict[str, Any]] = []
    first.reload().addCallback(results.append)
    first.dry_run().addCallback(results.append)
    assert ["is stopping" in each["problems"][0] for each in results] == [True, True]


@pytest.mark.parametrize("changed", [True, False])
def test_a_worker_catches_up_on_a_reload_that_it_missed(tmp_path: Path, changed: bool) -> None:
    file = tmp_path / "node.yaml"
    file.write_text("first")
    node, reloads = Node(), list[bool]()
    incarnation, node.ledger.incarnation = node.ledger.incarnation, Incarnation("worker-2.a", 7)
    reload_if_missed(
        stat_fingerprints([file]),
        ledger=node.ledger,
        reload=lambda: reloads.append(True),
        clock=node.clock,
        disk=InlineThreads(),
    )
    if changed:
        file.write_text("another")
    node.clock.advance(10.0)
    assert not reloads  # it has not joined yet, so it could miss further reloads
    node.ledger.incarnation = incarnation
    node.clock.advance(10.0)
    assert reloads == [True] * changed


def test_the_log_level_is_set_in_all_workers(cluster: Cluster) -> None:
    first, own = commands(cluster[FIRST], [])
    _, second = commands(cluster[SECOND], [])
    _, other = commands(cluster[OTHER], [])
    first.set("debug")
    cluster.settle()
    assert [logs.level for logs in (own, second, other)] == ["debug", "debug", "info"]
    with pytest.raises(InvalidLogLevelError):
        first.set("loud")


def test_a_log_level_that_cannot_reach_the_other_workers_is_refused(tmp_path: Path) -> None:
    node, responses = Node(), list[HttpResponse]()
    level, logs = commands(node, [])
    for _ in range(Limits().gathers_max):
        node.router.cluster_queries.ask(LogLevelOfWorker("info"), lambda _: None, nodes=[Incarnation(SECOND, 7)])
    unused: Any = None
    admin = Admin(
        directory=tmp_path, routes={}, audit=unused, node=unused, level=level, counters=node.counters, reactor=Clock()
    )
    request: Any = SimpleNamespace(query={"level": "debug"})
    admin._on_log_level(request, responses.append)
    assert ([each.status for each in responses], logs.level) == ([503], "info")
