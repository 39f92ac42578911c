"""Nodes whose durable queues are too small, and the reports of the messages that their sessions miss."""

from __future__ import annotations

import pytest

from tests.support.default_rules import limits_with
from tests.unit.extensions.mqtt.durable import durable
from wampha.limits import KIB

LARGE = "x" * 70 * KIB
SMALL = limits_with(client_queue_bytes_max=64 * KIB)
FLOOD = [str(number) * 20 * KIB for number in range(5)]

each_limit = pytest.mark.parametrize("limit", ["kept_event_bytes_max", "client_queue_bytes_max"])
each_queue = pytest.mark.parametrize("topic_filter", ["#", "$share/printers/cmd"])


def small_node(limit="kept_event_bytes_max"):
    return durable(limits_with(**{"kept_event_bytes_max": 128 * KIB, limit: 64 * KIB}))


def shown(node):
    """Return the client ids in the status after the next sweep."""
    node.pass_time(0.7)
    status = node.core.router.inboxes.missed.status()
    kinds = [each.kind for each in node.core.counters.problems.current()]
    assert ("mqtt_messages_missed" in kinds) == bool(status["missed_sessions"])
    return sorted(each.split("'")[1] for each in status["missed_clients"])


def is_notified(client):
    return client.connack.properties.get("user") == [("wampha_missed", "true")]
