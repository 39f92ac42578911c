"""No stored event is acknowledged while too many voters have lost their journals (protocol rules 447, 572)."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, FakeDisk, Peer
from tests.support.mqtt_node import MqttNode
from wampha.limits import Limits
from wampha.messages.model import Error, Event, Published

EXPLANATION = "its data directory was moved, deleted or replaced; restart this node"


def cluster_of(voters: str, *, acknowledge_on_disk: bool = True) -> Cluster:
    """Return these voters, each with a journal, and the observer `o`."""
    cluster = Cluster(*voters, "o", limits=Limits(acknowledge_on_disk=acknowledge_on_disk))
    for name, node in cluster.nodes.items():
        node.ledger.voters = tuple(voters)
        node.ledger.journal = FakeDisk(node.ledger) if name in voters else None
    return cluster


def displace(cluster: Cluster, voters: str) -> None:
    for name in voters:
        cluster[name].ledger.journal.displacement = EXPLANATION


def answer_to(cluster: Cluster, publisher: Peer, **options: bool) -> Published | Error:
    publisher.publish("t", acknowledge=True, **options)
    cluster.report_sessions()
    return publisher.one()


@pytest.mark.parametrize("acknowledge_on_disk", [True, False])
@pytest.mark.parametrize(("voters", "displaced"), [("a", "a"), ("ab", "b"), ("abc", "bc")])
@pytest.mark.parametrize("node", "ao")
def test_each_node_refuses_before_delivery(voters: str, displaced: str, node: str, acknowledge_on_disk: bool) -> None:
    cluster = cluster_of(voters, acknowledge_on_disk=acknowledge_on_disk)
    subscriber = cluster.subscribed("a", "t")
    displace(cluster, displaced)
    cluster.report_sessions()
    refusal = answer_to(cluster, cluster[node].join(), retain=True)
    assert isinstance(refusal, Error) and refusal.error == "wamp.error.unavailable"
    message = cluster[node].router.disk_waits.refusal
    assert message.startswith("The event was not published") and f"{displaced[-1]}: {EXPLANATION}" in message
    assert not subscriber.take()


@pytest.mark.parametrize("qos", [1, 2])
@pytest.mark.parametrize("version", [4, 5])
def test_an_mqtt_publisher_keeps_its_message(version: int, qos: int) -> None:
    node = MqttNode()
    with node.connect("reader") as reader, node.connect("device", version) as device:
        reader.subscribe("t")
        node.core.ledger.journal.displacement = EXPLANATION
        node.pass_time(0.1)
        if version == 5:
            assert device.publish("t", "x", qos, retain=True) >= 0x80
        else:
            with pytest.raises(EOFError):
                device.publish("t", "x", qos, retain=True)
        assert not reader.pending()


def test_plain_and_unacknowledged_events_continue() -> None:
    cluster = cluster_of("a")
    subscriber = cluster.subscribed("a", "t")
    displace(cluster, "a")
    cluster.report_sessions()
    publisher = cluster["a"].join()
    publisher.publish("t", retain=True)
    assert isinstance(answer_to(cluster, publisher), Published)
    assert [type(each) for each in subscriber.take()] == [Event, Event]


def test_a_majority_of_other_disks_acknowledges_but_a_displaced_one_never_counts() -> None:
    cluster = cluster_of("abc")
    displace(cluster, "a")
    cluster.report_sessions()
    publisher = cluster["a"].join()
    assert isinstance(answer_to(cluster, publisher, retain=True), Published)
    cluster.die("c")
    publisher.publish("t", acknowledge=True, retain=True)
    cluster.report_sessions(1.0)
    cluster.report_sessions(1.0)
    assert not publisher.take()


def test_a_publication_that_precedes_the_announcement_fails_without_the_timeout() -> None:
    cluster = cluster_of("a")
    publisher = cluster["a"].join()
    displace(cluster, "a")
    publisher.publish("t", acknowledge=True, retain=True)
    cluster.settle()
    cluster.report_sessions(0.5)
    error = publisher.one()
    assert "The event was published" in str(error.payload) and "restart this node" in str(error.payload)


def test_the_refusal_ends_with_the_displaced_voters_run() -> None:
    cluster = cluster_of("abc")
    displace(cluster, "bc")
    cluster.report_sessions()
    assert cluster["a"].router.disk_waits.refusal
    cluster.die("c")
    cluster.report_sessions()
    assert not cluster["a"].router.disk_waits.refusal
