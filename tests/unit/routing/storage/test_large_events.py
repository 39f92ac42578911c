"""Large events have room of their own, and a store that cannot take one refuses it (protocol rules 545, 566)."""

import pytest

from tests.support.core import Cluster, Peer
from tests.unit.routing.standalone import Alone
from wampha.limits import KIB, MIB, Limits
from wampha.messages.model import Published
from wampha.messages.payload import Payload
from wampha.routing.storage import large_events
from wampha.routing.storage_settings.store_settings import QueueRule
from wampha.state.commands import ExtendedHistorySpec, HistorySpec, StorePart, decode

LOG = HistorySpec("exact", "log", 1000, MIB)
TOO_LARGE = "wamp.error.payload_size_exceeded"
FULL = "wamp.error.unavailable"


def started(*histories, **options):
    cluster = Cluster("a", "b", histories=histories, **options)
    cluster.report_sessions()
    return cluster


def publish(peer, topic, size, **options):
    peer.publish(topic, Payload.of(["x" * size]), **{"acknowledge": True, **options})


def error_of(cluster, topic, size, **options):
    peer = cluster["a"].join()
    publish(peer, topic, size, **options)
    cluster.report_sessions()
    return getattr(peer.one(), "error", None)


def kilobytes(node, topic="log"):
    history = node.ledger.tables.kept.in_realm("realm1").history("exact", topic)
    return [len(each.event.data) // 1000 for each in history.events]


def test_four_of_the_largest_events_displace_no_small_one_from_a_full_history():
    cluster = started(LOG)
    for size in [50_000] * 21 + [1_040_000] * 4:
        assert error_of(cluster, "log", size) is None
    assert kilobytes(cluster["b"]) == [50] * 20 + [1040] * 4
    error_of(cluster, "log", 50_000)
    assert kilobytes(cluster["b"]) == [50] * 19 + [1040] * 4 + [50]
    error_of(cluster, "log", 1_040_000)
    assert kilobytes(cluster["b"]) == [1040] * 3 + [50, 1040]
    assert not cluster["a"].counters.problems.current()


def test_large_events_get_as_much_room_as_the_small_ones_of_a_large_history():
    cluster = started(HistorySpec("exact", "log", 1000, MIB), limits=Limits(kept_event_bytes_max=128 * KIB))
    for _ in range(25):
        error_of(cluster, "log", 100_000)
    assert kilobytes(cluster["b"]) == [100] * 20


def test_simultaneous_large_events_and_the_small_ones_behind_them_displace_nothing():
    cluster = started(LOG)
    error_of(cluster, "log", 1000)
    for name in "aabb":
        publish(cluster[name].join(), "log", 900_000, retain=True)
    publish(cluster["a"].join(), "log", 2000, retain=True)  # it waits behind the parts
    cluster.report_sessions()
    assert sorted(kilobytes(cluster["b"])) == [1, 2, 900, 900, 900, 900]


def test_large_events_of_two_nodes_at_once_displace_no_small_one_from_a_full_history():
    cluster = started(LOG)
    for _ in range(20):
        error_of(cluster, "log", 50_000)
    for name in "ab":
        publish(cluster[name].join(), "log", 100_000)
        cluster.hear(name)
    cluster.report_sessions()
    assert kilobytes(cluster["b"]) == [50] * 20 + [100] * 2


def test_the_repeat_of_a_stored_event_needs_no_room_among_the_retained_ones():
    ordered = ExtendedHistorySpec("exact", "log", 1000, MIB, ordered=True)
    cluster = started(ordered, limits=Limits(retained_bytes_max=128 * KIB))
    peer = cluster["a"].join()
    publish(peer, "log", 120_000, retain=True, _key="first")
    cluster.report_sessions()
    assert error_of(cluster, "log", 1, retain=True) is None
    assert error_of(cluster, "other", 120_000, retain=True) is None
    for key in ("first", "second"):
        publish(peer, "log", 120_000, retain=True, _key=key)
        cluster.report_sessions()
    stored, repeat, refused = peer.take()
    assert (repeat.publication, refused.error) == (stored.publication, FULL)
    assert kilobytes(cluster["b"]) == [120, 0]


def test_a_cluster_retains_large_and_small_events_within_two_budgets():
    cluster = started(limits=Limits(retained_bytes_max=250_000))
    assert [error_of(cluster, f"large.{each}", 120_000, retain=True) for each in "abca"] == [None, None, FULL, None]
    assert [error_of(cluster, f"small.{each}", 60_000, retain=True) for each in "abcde"] == [None] * 4 + [FULL]
    assert error_of(cluster, "small.a", 70_000, retain=True) == FULL
    assert error_of(cluster, "large.a", 1, retain=True) is None
    assert error_of(cluster, "small.a", 70_000, retain=True) is None
    assert error_of(cluster, "small.e", 60_000, retain=True) is None


def test_one_history_without_room_refuses_the_event_for_all_stores():
    cluster = started(LOG, HistorySpec("prefix", "lo", 1000, 128 * KIB))
    subscriber = cluster.subscribed("b", "log")
    assert error_of(cluster, "log", 200_000, retain=True) == TOO_LARGE
    assert not subscriber.take()
    assert cluster["b"].ledger.tables.kept.of("realm1") is None


def test_an_event_that_no_store_takes_is_delivered_without_the_log():
    cluster = started(HistorySpec("exact", "log", 1000, 128 * KIB))
    subscriber = cluster.subscribed("b", "log")
    publish(cluster["a"].join(), "log", 200_000, acknowledge=False)
    cluster.report_sessions()
    assert len(subscriber.one().payload.args()[0]) == 200_000
    assert StorePart not in (type(decode(each)) for each in cluster.log.entries)


def test_a_job_queue_gets_no_extra_room():
    cluster = started(queues=(QueueRule("exact", "job", "mail", 512 * KIB),))
    assert [error_of(cluster, "job", 200_000) for _ in range(3)] == [None, None, FULL]


def test_a_standalone_node_displaces_nothing_for_an_event_that_it_does_not_store():
    node = Alone(ExtendedHistorySpec("exact", "log", 1000, 256 * KIB, ordered=True), retained_topics_max=1)
    peer = Peer(node)
    publish(peer, "other", 1, retain=True)
    publish(peer, "log", 200_000, _key="first")
    publish(peer, "log", 210_000, _key="first")
    publish(peer, "log", 220_000, retain=True)
    assert [type(each) is Published for each in peer.take()] == [True, True, True, False]
    assert kilobytes(node) == [200]


@pytest.mark.limit("_DELETIONS_MAX")  # the next large event deletes the rest
def test_a_batch_of_a_standalone_node_has_a_limited_number_of_deletions(monkeypatch):
    monkeypatch.setattr(large_events, "_DELETIONS_MAX", 3)
    node = Alone(LOG)
    peer = Peer(node)
    for size in [1000] + [100_000] * 10 + [500_000]:
        publish(peer, "log", size)
    assert kilobytes(node) == [1] + [100] * 7 + [500]
    publish(peer, "log", 100_000)
    assert kilobytes(node) == [1] + [100] * 4 + [500, 100]


@pytest.mark.parametrize(("stated", "alone", "in_cluster"), [(None, 15, 2), (MIB, 1, 1), (8 * MIB, 8, 4)])
def test_a_standalone_node_that_grows_takes_the_size_limit_of_a_cluster(stated, alone, in_cluster):
    stores = Alone(kept_event_bytes_max=stated).router.stores
    assert (stores.event_bytes_max, stores.wants_parts) == (alone * MIB + 16 * KIB, False)
    stores.on_clustered()
    assert (stores.event_bytes_max, stores.wants_parts) == (128 * KIB, True)
    stores.set_has_parts(True)
    assert stores.event_bytes_max == in_cluster * MIB + 16 * KIB
