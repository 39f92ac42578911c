"""Gauges of real nodes rise and fall with the activity of clients and nodes."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

import pytest

from tests.support.nodes import RESUMABLE_REALM, eventually
from tests.support.promlint import families, value
from tests.support.wampclient import PUBLISH, SUBSCRIBE, Session
from tests.support.watched import Watched

BULK = "x" * 65536
SERVING = (  # These gauges are always above zero on a serving node.
    *("wampha_ready", "wampha_serving", "wampha_uptime_seconds", "wampha_raft_has_leader", "wampha_raft_term"),
    *("wampha_raft_applied_index", "wampha_raft_log_entries", "wampha_lease_left_seconds"),
    *("process_resident_memory_bytes", "process_open_fds", "process_max_fds", "process_start_time_seconds"),
)


def becomes(watched: Watched, name: str, metric: str, wanted: Callable[[float], bool], **labels: str) -> None:
    """Wait until a gauge's value satisfies `wanted`."""
    found: list[float] = []

    def right() -> bool:
        found.append(value(watched.metrics(name), metric, **labels))
        return wanted(found[-1])

    eventually(right, 10.0, f"another value of {metric}", lambda: str(found[-5:]))


def test_the_gauges_of_a_serving_node_are_positive(watched: Watched) -> None:
    earlier = watched.metrics("a")
    assert [name for name in SERVING if not value(earlier, name) > 0] == []
    assert value(earlier, "wampha_nodes") == 3
    assert value(earlier, "wampha_stage", stage="serving") == 1
    assert value(earlier, "wampha_build_info", role="voter") == 1
    assert value(earlier, "wampha_config_differing_nodes") == value(earlier, "wampha_raft_recovering") == 0
    assert abs(value(earlier, "process_start_time_seconds") - time.time()) < 3600
    with watched.cluster["a"].session() as session:
        session.subscribe("test.gauges.later")
        later = watched.metrics("a")
    for name in ("wampha_uptime_seconds", "wampha_raft_applied_index", "process_open_fds", "process_cpu_seconds_total"):
        assert value(later, name) > value(earlier, name), name


def test_connections_routes_and_registrations_are_counted_while_they_exist(watched: Watched) -> None:
    before = watched.metrics("a")
    gauges = ("wampha_connections", "wampha_routes", "wampha_registrations")
    with watched.cluster["a"].session() as session, watched.cluster["b"].session() as elsewhere:
        session.subscribe("test.gauges.one")
        elsewhere.subscribe("test.gauges.two")
        elsewhere.register("test.gauges.procedure")
        for name, more in zip(gauges, (1, 2, 1), strict=True):  # routes count cluster-wide, connections only on a
            becomes(watched, "a", name, (value(before, name) + more).__eq__)
    for name in gauges:
        becomes(watched, "a", name, value(before, name).__eq__)


def test_detached_sessions_and_their_queues_are_counted(watched: Watched) -> None:
    node = watched.cluster["a"]
    session = Session(node.port, "websocket", "json", RESUMABLE_REALM, details={"resumable": True})
    session.subscribe("test.gauges.detached")
    session.connection.close()
    becomes(watched, "a", "wampha_detached_sessions", (1.0).__eq__)
    assert value(watched.metrics("a"), "wampha_sessions", realm=RESUMABLE_REALM, transport="") == 1
    with Session(node.port, "rawsocket", "msgpack", RESUMABLE_REALM) as publisher:
        publisher.publish("test.gauges.detached", [BULK])
    becomes(watched, "a", "wampha_detached_bytes", lambda waits: waits > len(BULK))
    becomes(watched, "a", "wampha_detached_sessions", (0.0).__eq__)  # the detached session expires
    becomes(watched, "a", "wampha_detached_bytes", (0.0).__eq__)


def test_slow_clients_and_their_queues_are_counted(watched: Watched) -> None:
    with watched.cluster["a"].session() as publisher, watched.cluster["a"].session("rawsocket", "msgpack") as slow:
        slow.subscribe("test.gauges.slow")

        def waits(count: float) -> bool:
            publisher.publish("test.gauges.slow", [16 * BULK])
            return count == 1

        becomes(watched, "a", "wampha_slow_clients", waits)
        becomes(watched, "a", "wampha_slow_clients_bytes", lambda count: count > 0)
    becomes(watched, "a", "wampha_slow_clients", (0.0).__eq__)


@pytest.mark.alone  # one gauge shows the pause for only 1.5 s
def test_the_link_gauges_show_a_paused_peer(watched: Watched) -> None:
    paused = next(name for name in "bc" if not value(watched.metrics(name), "wampha_raft_is_leader"))
    with watched.cluster[paused].session() as subscriber, watched.cluster["a"].session() as publisher:
        subscriber.subscribe("test.gauges.link")
        feeding = threading.Thread(target=feed, args=(publisher,))
        watched.cluster[paused].pause()
        try:
            feeding.start()
            wait_for_link_gauges(watched, "a", paused)
        finally:
            watched.cluster[paused].resume()
            feeding.join(30)
        becomes(watched, "a", "wampha_link_up", (1.0).__eq__, peer=paused)
        becomes(watched, "a", "wampha_link_behind", (0.0).__eq__, peer=paused)
        becomes(watched, "a", "wampha_raft_barrier_lag_entries", (0.0).__eq__)
    assert {sample.labels["peer"] for sample in families(watched.metrics("a"))["wampha_link_up"].samples} == {"b", "c"}


def wait_for_link_gauges(watched: Watched, name: str, paused: str) -> None:
    """Wait until each gauge has shown the paused node. Some do so for only 2 s, so each scrape checks them all."""
    missing = {"barrier_lag", "queue", "behind", "down"}

    def all_seen() -> bool:
        metrics = watched.metrics(name)
        now = {
            "barrier_lag": value(metrics, "wampha_raft_barrier_lag_entries") > 0,
            "queue": value(metrics, "wampha_link_queue_bytes", peer=paused) > len(BULK),
            "behind": value(metrics, "wampha_link_behind", peer=paused) == 1,
            "down": value(metrics, "wampha_link_up", peer=paused) == 0,
        }
        missing.difference_update(what for what, holds in now.items() if holds)
        return not missing

    eventually(all_seen, 10.0, "all gauges show the pause", lambda: f"missing: {missing}")


def feed(publisher: Session) -> None:
    """Add a subscription, which the paused node cannot apply, and publish enough to trigger backpressure."""
    publisher.connection.send([SUBSCRIBE, 1, {}, "test.gauges.row"])
    for number in range(8):
        publisher.connection.send([PUBLISH, 2 + number, {}, "test.gauges.link", [64 * BULK]])
