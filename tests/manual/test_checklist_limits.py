"""The limits of the production checklist fit each other."""

from __future__ import annotations

import yaml

from tests.support.manual import blocks
from wampha.config.mqtt import MqttSettings
from wampha.limits import Limits


def test_a_devices_burst_of_its_largest_messages_fits_a_backends_queue() -> None:
    text = "".join(blocks("docs/operate/production.md", "yaml"))
    page = yaml.safe_load(text)
    (realm,) = page["realms"]
    (device,) = (role for role in realm["roles"] if role["name"] == "device")
    (listener,) = (each for each in page["listeners"] if "mqtt" in each.get("protocols", ()))
    limits = Limits(**page["limits"])
    largest_bytes = min(MqttSettings(**listener.get("mqtt", {})).packet_bytes_max, limits.message_bytes_max)
    burst_bytes = device["limits"]["session_messages_burst"] * largest_bytes
    assert burst_bytes <= limits.client_queue_bytes_max / 2, "the rest is for Base64 and other events"
