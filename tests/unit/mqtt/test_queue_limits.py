"""Durable queues get the most that any listener or node allows (protocol rule 226)."""

from __future__ import annotations

from wampha.config.mqtt import MqttSettings
from wampha.limits import MIB
from wampha.mqtt.gateway import _inbox_limits
from wampha.routing.rules.inbox_limits import widest
from wampha.state.inbox_requests import InboxLimits


def test_one_listener_extends_the_queues_of_all() -> None:
    many = MqttSettings(kept_sessions_max=9, queues_bytes_max=100 * MIB, extended_queues=False)
    large = MqttSettings(kept_sessions_max=2, queues_bytes_max=200 * MIB, extended_queues=True)
    assert _inbox_limits([many, large], MIB) == InboxLimits(9, MIB, 200 * MIB, is_extended=True)


def test_combined_limits_take_nothing_from_either_side() -> None:
    many = InboxLimits(9, 10, 100, is_extended=False)
    large = InboxLimits(2, 20, 200, is_extended=True)
    assert widest(many, large) == widest(large, many) == InboxLimits(9, 20, 200, is_extended=True)
