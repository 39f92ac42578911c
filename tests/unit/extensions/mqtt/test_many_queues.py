"""A request that concerns very many queues leaves the event loop to other clients in between (rule 227)."""

from __future__ import annotations

import pytest

from tests.support.mqtt_packets import publish as publish_packet
from tests.unit.extensions.mqtt.durable import durable, inboxes, publish, subscriber
from wampha.routing.inboxes import inboxes as inboxes_module
from wampha.transport.output import write_batching


def with_offline_devices(count):
    node = durable()
    for number in range(count):
        subscriber(node, name=f"device{number}").disconnect()
    node.pass_time(0.1)
    return node


@pytest.mark.parametrize("portion", [1000, 2])
def test_a_standalone_node_applies_one_full_batch_in_each_iteration(monkeypatch, portion):
    node = with_offline_devices(5)
    publish(node, 1, 2)
    router = node.core.router
    monkeypatch.setattr(inboxes_module, "_DELETED_MAX", portion)
    monkeypatch.setattr(router.stores, "is_standalone", True)
    monkeypatch.setattr(router._store.writer, "_bytes_max", 1)
    monkeypatch.setattr("wampha.routing.storage.event_store_writer._STORE_BATCH_BYTES_MAX", 1)
    done = []
    found = [("realm1", each.name, each.holder) for each in inboxes(node).values()]
    router.inboxes.delete(found, lambda: done.append(len(inboxes(node))))
    counts = set()
    while node.turn():
        counts.add(len(inboxes(node)))
    assert counts - {5} == {4, 3, 2, 1, 0}
    assert done == [0]


def test_a_publisher_is_paused_after_reaching_many_queues(monkeypatch):
    node = with_offline_devices(3)
    publisher = node.connect()
    monkeypatch.setattr(write_batching, "_RECEIVERS_MAX", 2)
    counters = node.core.counters
    before = counters["publications"]
    publisher.send(b"".join(publish_packet("cmd", b"x", 1) for _ in range(4)))
    assert counters["publications"] == before + 1
    node.pass_time(0.1)
    assert [each.count for each in inboxes(node).values()] == [4, 4, 4]
