"""A large publisher waits for a backend with a full queue, and never for a slow viewer (rules 611 and 612)."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Cluster, Node, Peer
from tests.unit.routing.resuming import RULES, joined
from wampha.errors import RetryLater
from wampha.limits import KIB, MIB
from wampha.messages.payload import Payload

IMAGE = Payload.of(["x" * (900 * KIB)])
READING = Payload.of(["x" * KIB])
FULL = 16 * MIB
FAST = 2 * MIB  # bytes per second
PHONE = 125_000  # 1 Mbit/s
STEP_S = 0.05
PLACES = pytest.mark.parametrize("home", ["a", "b"], ids=["one node", "two nodes"])


def subscriber(cluster: Cluster, home: str, topic: str = "images", **options: Any) -> Peer:
    peer = cluster[home].join()
    peer.subscribe(topic, **options)
    peer.register("serve", invoke="roundrobin")
    cluster.settle()
    return peer


def run(cluster: Cluster, seconds: float, reader: Peer | None = None, bytes_per_s: int = 0) -> None:
    for _ in range(round(seconds / STEP_S)):
        if reader is not None:
            reader.client.read_bytes += int(bytes_per_s * STEP_S)
        for node in cluster.nodes.values():
            node.tick(STEP_S)
        cluster.settle()


def fill(cluster: Cluster, peer: Peer, size: int = FULL) -> None:
    """Report this many bytes of EVENTs in the subscriber's queue, as the transport does."""
    peer.client.behind_bytes = size
    peer.client_handler.on_behind()
    run(cluster, STEP_S)


def passes(publisher: Peer, topic: str = "images", payload: Payload = IMAGE) -> bool:
    try:
        publisher.publish(topic, payload)
    except RetryLater:
        return False
    return True


def paused_s(cluster: Cluster, publisher: Peer, seconds: float, reader: Peer, bytes_per_s: int) -> float:
    """Return for how much of this time the publisher has to wait, while the reader's queue stays full."""
    pauses = 0
    for _ in range(round(seconds / 0.25)):
        reader.client_handler.on_behind()
        pauses += not passes(publisher)
        run(cluster, 0.25, reader, bytes_per_s)
    return pauses * 0.25


def disruptions(node: Node) -> list[tuple[str, str, str, str]]:
    tallies = node.counters.problems.disruptions.fresh()
    return [(each.reason.kind, share.user.authid, share.uri, share.cause) for each in tallies for share in each.shares]


@PLACES
def test_a_large_publisher_waits_until_a_backend_has_room(home: str) -> None:
    cluster = Cluster("a", "b")
    backend = subscriber(cluster, home, "image", match="prefix")
    publisher = cluster["a"].join()
    fill(cluster, backend, FULL - 1)
    assert passes(publisher)
    fill(cluster, backend)
    assert paused_s(cluster, publisher, 7, backend, FAST) == 7
    assert passes(publisher, "other")
    fill(cluster, backend, 12 * MIB)
    assert not passes(publisher)
    backend.client.behind_bytes = 12 * MIB - 1
    run(cluster, 2 * STEP_S)
    assert passes(publisher)


@PLACES
def test_the_status_and_a_counter_show_the_wait_and_the_client_gets_signs_of_life(home: str) -> None:
    cluster = Cluster("a", "b")
    backend = subscriber(cluster, home)
    publisher = cluster["a"].join()
    pings: list[None] = []
    publisher.client.ping = lambda: pings.append(None)
    fill(cluster, backend)
    paused_s(cluster, publisher, 3.5, backend, FAST)
    assert len(pings) in (2, 3)
    assert cluster["a"].counters["publishers_paused"] == 1
    cause = f"it waits for the session {backend.client_handler.session.id}"
    assert disruptions(cluster["a"]) == [("publishers_paused", publisher.authid, "images", cause)]


def test_a_light_publisher_passes_until_it_becomes_a_large_one() -> None:
    cluster = Cluster("a")
    backend = subscriber(cluster, "a")
    publisher = cluster["a"].join()
    fill(cluster, backend)
    for _ in range(4):
        assert all(passes(publisher, payload=READING) for _ in range(100))
        run(cluster, 1, backend, FAST)
    assert not all(passes(publisher, payload=READING) for _ in range(300))
    run(cluster, 1.5, backend, FAST)
    assert not passes(publisher, payload=READING), "many large publishers would each get a light one's share"
    run(cluster, 3.5, backend, FAST)
    assert passes(publisher, payload=READING)


@PLACES
def test_a_slow_viewer_delays_a_burst_only_once_and_briefly(home: str) -> None:
    cluster = Cluster("a", "b")
    phone = subscriber(cluster, home)
    publisher = cluster["a"].join()
    fill(cluster, phone)
    assert paused_s(cluster, publisher, 5, phone, PHONE) <= 0.75
    phone.client.read_bytes += 3 * MIB // 2  # a buffer on its way takes this at once
    assert paused_s(cluster, publisher, 2, phone, PHONE) == 0


@PLACES
def test_a_feed_never_waits_for_a_viewer_without_a_registration(home: str) -> None:
    cluster = Cluster("a", "b")
    viewer = cluster[home].join()
    viewer.subscribe("images")
    cluster.settle()
    fill(cluster, viewer)
    assert paused_s(cluster, cluster["a"].join(), 3, viewer, FAST) == 0


def test_a_viewer_that_falls_behind_gradually_delays_nobody() -> None:
    cluster = Cluster("a")
    phone = subscriber(cluster, "a")
    fill(cluster, phone, MIB)
    run(cluster, 1, phone, PHONE)
    fill(cluster, phone)
    assert passes(cluster["a"].join())


def test_one_burst_after_a_long_stall_earns_no_wait() -> None:
    cluster = Cluster("a")
    stalled = subscriber(cluster, "a")
    publisher = cluster["a"].join()
    fill(cluster, stalled)
    paused_s(cluster, publisher, 6, stalled, 0)
    stalled.client.read_bytes += 4 * MIB
    assert paused_s(cluster, publisher, 1, stalled, 0) == 0


def test_a_subscriber_that_becomes_fast_is_a_backend() -> None:
    cluster = Cluster("a")
    backend = subscriber(cluster, "a")
    publisher = cluster["a"].join()
    fill(cluster, backend)
    run(cluster, 10)
    paused_s(cluster, publisher, 1, backend, 5 * MIB)
    assert not passes(publisher)


@PLACES
def test_the_wait_for_a_backend_that_stops_reading_ends(home: str) -> None:
    cluster = Cluster("a", "b")
    backend = subscriber(cluster, home)
    publisher = cluster["a"].join()
    fill(cluster, backend)
    run(cluster, 2, backend, 100 * MIB)
    assert 4.75 <= paused_s(cluster, publisher, 7, backend, 0) <= 5.25


@PLACES
def test_the_wait_ends_with_the_backend_s_session(home: str) -> None:
    cluster = Cluster("a", "b")
    subscriber(cluster, home)
    backend = subscriber(cluster, home)
    publisher = cluster["a"].join()
    fill(cluster, backend)
    assert not passes(publisher)
    backend.client_handler.lost()
    run(cluster, 2 * STEP_S)
    assert passes(publisher)


def test_a_wait_needs_a_constant_number_of_timers_and_its_reports_end_with_it() -> None:
    cluster = Cluster("a", "b")
    backend = subscriber(cluster, "b")
    timers = cluster["b"].clock._timers
    fill(cluster, backend)
    before = len(timers)
    for _ in range(20):
        backend.client_handler.on_behind()
    assert len(timers) == before
    fill(cluster, backend, 0)
    run(cluster, 2 * STEP_S)
    for _ in range(10):
        cluster["b"].tick(0.5)
    assert not cluster.wires.get(("b", "a"))


def test_the_wait_follows_the_backend_s_subscriptions() -> None:
    cluster = Cluster("a")
    backend = subscriber(cluster, "a", "other")
    fill(cluster, backend)
    backend.subscribe("images")
    run(cluster, 2 * STEP_S)
    assert not passes(cluster["a"].join())


def test_the_wait_ends_if_the_backend_s_node_stops_reporting() -> None:
    cluster = Cluster("a", "b")
    fill(cluster, subscriber(cluster, "b"))
    publisher = cluster["a"].join()
    assert not passes(publisher)
    cluster["a"].tick(3)
    assert passes(publisher)


@PLACES
def test_two_backends_do_not_wait_for_each_other(home: str) -> None:
    cluster = Cluster("a", "b")
    first = subscriber(cluster, "a", "first")
    second = subscriber(cluster, home, "second")
    fill(cluster, second)
    assert not passes(first, "second")
    fill(cluster, first)
    assert passes(first, "second")
    assert passes(second, "first")


def test_a_call_for_the_publisher_ends_its_wait() -> None:
    cluster = Cluster("a")
    publisher = cluster["a"].join()
    publisher.register("work")
    fill(cluster, subscriber(cluster, "a"))
    assert not passes(publisher)
    cluster["a"].join().call("work")
    assert passes(publisher)


def test_a_resumable_session_is_a_backend_while_it_has_a_connection() -> None:
    cluster = Cluster("a", resumption=RULES)
    backend = joined(cluster["a"])
    backend.subscribe("images")
    backend.register("serve")
    cluster.settle()
    publisher = cluster["a"].join()
    fill(cluster, backend)
    assert paused_s(cluster, publisher, 2, backend, FAST) == 2
    backend.client_handler.lost()
    run(cluster, 2 * STEP_S)
    assert passes(publisher, payload=Payload.of(["x" * (300 * KIB)]))
