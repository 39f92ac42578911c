"""Packets of MQTT 5.0, for tests that send many at once."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from tests.support import mqtt
from tests.support.mqtt import Message, field, packet, publish_packet


def subscribe(filters: Iterable[str], options: int = 0, **given: Any) -> bytes:
    body = b"".join(field(each) + bytes((options,)) for each in filters)
    return packet(mqtt.SUBSCRIBE, b"\0\1" + mqtt.properties(5, given) + body, 2)


def unsubscribe(filters: Iterable[str]) -> bytes:
    return packet(mqtt.UNSUBSCRIBE, b"\0\1\0" + b"".join(map(field, filters)), 2)


def publish(topic: str, payload: bytes = b"", qos: int = 0, retain: bool = False, **given: Any) -> bytes:
    return publish_packet(5, Message(topic, payload, qos, retain, given, int(bool(qos))))
