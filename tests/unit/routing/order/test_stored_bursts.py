"""Stored events that share a log entry and their receivers are delivered together, with the same result as singly."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.core import Cluster
from wampha.messages.model import Event
from wampha.messages.payload import Family, Payload
from wampha.routing.order import log_delivery
from wampha.routing.pubsub import broker
from wampha.state.commands import HistorySpec

OPTIONS = ({}, {"retain": True}, {"exclude_me": False}, {"exclude_authrole": ["user"]}, {"_custom": 1})
BINARY = Payload(Family.MSGPACK, 1, b"\xc4\x01x")


def a_burst(seed: int) -> list[Any]:
    """Publish runs of equal events at once. Return what each session got, and each node's fan-out counts."""
    chance, cluster = random.Random(seed), Cluster("a", "b", histories=(HistorySpec("prefix", "t.", 1000, 10**6),))
    peers = [cluster[name].join() for name in "aabb"]
    for peer in peers:
        for topic, match in chance.sample((("t.1", "exact"), ("t.2", "exact"), ("t.", "prefix")), 2):
            peer.subscribe(topic, match=match, get_retained=chance.random() < 0.5)
    cluster.settle()
    for run in range(12):
        publisher, topic, options = chance.choice(peers[:3]), chance.choice(("t.1", "t.2")), chance.choice(OPTIONS)
        for number in range(chance.randint(1, 6)):
            if chance.random() < 0.1:
                publisher.publish(topic, BINARY, enc_algo="cryptobox", **options)
            else:
                publisher.publish(topic, Payload.of([run, number]), **options)
    cluster.settle()
    for _ in range(100):
        for node in cluster.nodes.values():
            node.clock.advance(0)
        cluster.settle()
    got = [[(e.subscription, e.details, e.payload) for e in peer.take() if type(e) is Event] for peer in peers]
    return [got, [node.counters.fanout.reading() for node in cluster.nodes.values()]]


@pytest.mark.parametrize("seed", range(10))
def test_subscribers_get_the_same_as_from_single_events(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    together = a_burst(seed)
    assert all(together[0])
    monkeypatch.setattr(log_delivery.LogDelivery, "_take_alike", lambda *_: iter(()))
    assert a_burst(seed) == together


def test_events_with_many_receivers_leave_time_for_other_work(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker, "_ALIKE_DELIVERIES", 8)
    monkeypatch.setattr(log_delivery, "_PORTION_S", 0)
    cluster = Cluster("a", "b", histories=(HistorySpec("exact", "t", 1000, 10**6),))
    publisher, peers = cluster["a"].join(), [cluster.subscribed("b", "t") for _ in range(3)]
    for number in range(20):
        publisher.publish("t", Payload.of([number]))
    while not (got := peers[0].take()) or len(got) == 1:  # the first event has an entry of its own
        cluster.hear("a")
        cluster["a"].ledger.commit()
        cluster["b"].ledger.apply()
        assert cluster["a"].ledger.applied < 100
    assert len(got) == 2 + 8 // 4


def test_a_private_event_stays_private_behind_public_ones() -> None:
    cluster = Cluster("a", "b", histories=(HistorySpec("exact", "t", 1000, 10**6),))
    publisher = cluster["a"].join()
    outsider = cluster.subscribed("b", "t")
    for _ in range(3):
        publisher.publish("t", Payload.of(["public"]))
    publisher.publish("t", Payload.of(["private"]), eligible_authid=["somebody else"])
    cluster.settle()
    assert [event.payload.args() for event in outsider.take()] == [["public"]] * 3
