"""A realm's policy for slow clients, and the events that announce them."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Node
from wampha.messages.payload import Payload
from wampha.routing.rules.slow_policy import ABOUT_SLOW, ON_EVENTS_DROPPED, ON_SLOW, SlowPolicy


def test_subscribers_on_every_node_are_notified_of_a_slow_session() -> None:
    cluster = Cluster("a", "b")
    here, there, elsewhere = cluster["a"].join(), cluster["b"].join(), cluster["b"].join(realm="realm2")
    for peer in (here, there, elsewhere):
        peer.subscribe(ON_SLOW)
        peer.subscribe(ON_EVENTS_DROPPED)
    slow = cluster["a"].join()
    cluster.settle()
    for peer in (here, there, elsewhere):
        peer.take()
    tell = slow.client_handler.slow_announcer()
    assert tell is not None
    tell(ON_SLOW, {"waiting": 70000, "limit": "client_queue_bytes_max"})
    tell(ON_EVENTS_DROPPED, {"count": 17})
    cluster.settle()
    for peer in (here, there):
        cut, dropped = peer.take()
        assert cut.payload == Payload.of([slow.session], {"waiting": 70000, "limit": "client_queue_bytes_max"})
        assert dropped.payload == Payload.of([slow.session], {"count": 17})
    assert elsewhere.take() == []


@pytest.mark.parametrize("topic", sorted(ABOUT_SLOW))
def test_a_slow_session_gets_no_events_about_slow_sessions(topic: str) -> None:
    cluster = Cluster("a", "b")
    peers = [cluster[name].join() for name in ("a", "a", "b", "b")]
    for peer in peers:
        peer.subscribe(topic)
        peer.subscribe("com.example")
    cluster.settle()
    for peer in peers:
        peer.take()
    peers[0].client.slow = peers[2].client.slow = True
    cluster["a"].router.session_manager.announce_slow("realm1", 1, topic, {"count": 3})
    peers[1].publish("com.example", exclude_me=False)
    cluster.settle()
    assert [len(peer.take()) for peer in peers] == [1, 2, 1, 2]


def test_a_slow_session_is_announced_even_after_it_ended() -> None:
    node = Node()
    listener, slow = node.join(), node.join()
    listener.subscribed(ON_SLOW)
    tell = slow.client_handler.slow_announcer()
    slow.client_handler.lost()
    assert tell is not None
    tell(ON_SLOW, {"waiting": 1, "limit": "clients_queue_bytes_max"})
    assert listener.one().payload.count
    assert slow.client_handler.slow_announcer() is None


def test_sessions_use_the_realm_policy_and_connections_without_one_lose_nothing() -> None:
    peer = Node(slow_clients=SlowPolicy.DROP_OLDEST).join()
    assert peer.client_handler.slow_policy() is SlowPolicy.DROP_OLDEST
    peer.client_handler.lost()
    assert peer.client_handler.slow_policy() is SlowPolicy.DISCONNECT
