"""When a node dies, events on the others continue, and the cluster soon accepts new subscriptions."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

import pytest

from tests.chaos.probes import Stream
from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.wampclient import CALL, EVENT, INVOCATION, AnsweredError, Session

SUBSCRIBED_AGAIN_S: Final = 3.0
FOUNDED_S: Final = 20.0  # a restarted majority waits 5 s for its previous cluster to return
LEASE_S: Final = 3.0  # longer than any lease, so that a suspension would show


def subscribe_and_check(subscriber: Session, publisher: Session, since: float) -> float:
    """Subscribe to a fresh topic and check that an event arrives. Return the seconds until SUBSCRIBED."""
    subscription = subscriber.subscribe(topic := f"test.new{subscriber.id}")
    seconds = time.monotonic() - since
    publisher.publish(topic, ["after the loss"])
    assert subscriber.next(EVENT)[1] == subscription
    return seconds


@pytest.mark.leases
@pytest.mark.alone
@pytest.mark.parametrize("leader", [True, False], ids=["leader", "follower"])
def test_a_killed_node_loses_no_event_and_delays_subscribing_only_by_seconds(
    fresh_cluster: Callable[[], Cluster], leader: bool
) -> None:
    cluster = fresh_cluster().start()
    victim = next(node for node in cluster if (node is cluster.leader()) == leader)
    one, two = (node for node in cluster if node is not victim)
    with one.session() as first, two.session() as second, Stream(one, two) as stream:
        time.sleep(0.5)
        victim.kill()
        killed = time.monotonic()
        assert subscribe_and_check(first, second, killed) < SUBSCRIBED_AGAIN_S
        assert subscribe_and_check(second, first, killed) < SUBSCRIBED_AGAIN_S
        time.sleep(max(0.0, killed + LEASE_S - time.monotonic()))
    assert (stream.missing, stream.wrong, stream.ended) == ([], 0, False)


@pytest.mark.alone
@pytest.mark.leases
def test_clients_of_a_killed_node_vanish_everywhere(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster().start()
    callee = cluster["a"].session()
    with callee, cluster["b"].session() as caller, cluster["c"].session() as successor:
        callee.register("test.procedure")
        request = caller.start(CALL, {}, "test.procedure")
        callee.next(INVOCATION)

        cluster["a"].kill()
        killed = time.monotonic()

        with pytest.raises(AnsweredError) as ended:
            caller.answer(request)
        assert ended.value.uri == "wamp.error.canceled"
        assert ended.value.message[6]["outcome"] == "unknown"
        successor.register("test.procedure")
        assert time.monotonic() - killed < SUBSCRIBED_AGAIN_S
        request = caller.start(CALL, {}, "test.procedure", ["to the successor"])
        successor.answer_invocation()
        assert caller.answer(request)[3:] == [["to the successor"]]


def restart(node: NodeProcess) -> None:
    """Kill the node, start it, and wait until it serves and votes."""
    node.kill()
    votes = node.log().count("votes again")
    node.launch().wait_until_serving()
    eventually(lambda: node.log().count("votes again") > votes, START_S, f"{node.name} votes again", node.log)


@pytest.mark.leases
@pytest.mark.alone
def test_the_cluster_survives_a_rolling_restart_and_then_losing_the_leader(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    for node in cluster:
        one, two = (other for other in cluster if other is not node)
        with Stream(one, two) as stream:
            restart(node)
        assert (stream.missing, stream.wrong, stream.ended) == ([], 0, False)
    leader = cluster.leader()
    one, two = (node for node in cluster if node is not leader)
    with one.session() as first, two.session() as second:
        leader.kill()
        killed = time.monotonic()
        assert subscribe_and_check(first, second, killed) < SUBSCRIBED_AGAIN_S
        assert subscribe_and_check(second, first, killed) < SUBSCRIBED_AGAIN_S


def test_two_of_three_nodes_restarted_together_rejoin_the_third(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    with cluster["c"].session() as survivor:
        for name in ("a", "b"):
            cluster[name].kill()
        for name in ("a", "b"):
            cluster[name].launch()
        assert survivor.is_sent_away(FOUNDED_S)
    for node in cluster:
        node.wait_until_serving()
    with cluster["a"].session() as subscriber, cluster["c"].session() as publisher:
        subscriber.subscribe("test.topic")
        publisher.publish("test.topic", ["together again"])
        assert subscriber.next(EVENT)[4] == ["together again"]


@pytest.mark.leases
def test_a_paused_node_resumes_without_losing_its_sessions(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster().start()
    follower = next(node for node in cluster if node is not cluster.leader())
    other = next(node for node in cluster if node is not follower)
    with follower.session() as paused, other.session() as publisher:
        paused.subscribe("test.topic")
        follower.pause()
        with other.session() as newcomer:
            newcomer.subscribe("test.new")  # waits until the lease of the paused node is over
        follower.resume()
        paused.publish("test.topic", ["own"], exclude_me=False)
        publisher.publish("test.topic", ["from elsewhere"])
        assert sorted(paused.next(EVENT)[4][0] for _ in range(2)) == ["from elsewhere", "own"]
