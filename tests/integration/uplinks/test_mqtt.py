"""MQTT sensors at a site reach a backend at the hub, and get its commands after an outage."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import Queue

import pytest
from paho.mqtt import client as paho

from tests.integration.uplinks.streams import gap_notice, let_users_watch
from tests.support.mqtt import accept_mqtt
from tests.support.nodes import START_S
from tests.support.sites import Site, Sites
from tests.support.wampclient import EVENT

READINGS = [b'{"celsius":21.5}', b"\x00\xff", b"not json", b""]


class Device:
    """An unmodified paho client."""

    def __init__(self, site: Site, name: str, version: paho.MQTTProtocolVersion) -> None:
        self.client = paho.Client(paho.CallbackAPIVersion.VERSION2, name, protocol=version)
        self._messages = Queue[paho.MQTTMessage]()
        self._subscribed = Queue[None]()
        self.client.on_message = lambda _client, _data, message: self._messages.put(message)
        self.client.on_subscribe = lambda *_: self._subscribed.put(None)
        self.client.connect("127.0.0.1", site.first.port)

    def subscribe(self, topic: str) -> None:
        self.client.subscribe(topic, qos=1)
        self._subscribed.get(timeout=START_S)

    def publish(self, topic: str, payload: bytes, *, retain: bool = False) -> None:
        self.client.publish(topic, payload, qos=1, retain=retain).wait_for_publish(START_S)

    def take(self, count: int) -> list[tuple[str, bytes, int]]:
        messages = [self._messages.get(timeout=START_S) for _ in range(count)]
        return [(each.topic, each.payload, each.qos) for each in messages]


@contextmanager
def device(site: Site, name: str, version: paho.MQTTProtocolVersion) -> Iterator[Device]:
    made = Device(site, name, version)
    made.client.loop_start()
    try:
        yield made
    finally:
        made.client.disconnect()
        made.client.loop_stop()


@pytest.mark.parametrize("version", [paho.MQTTv311, paho.MQTTv5])
def test_sensors_reach_the_hub_and_get_its_commands_after_an_outage(
    tmp_path: Path, version: paho.MQTTProtocolVersion
) -> None:
    with Sites(tmp_path) as sites:
        for site in sites.all:
            accept_mqtt(site.first)
        sites.start().wait_until_linked()
        with (
            device(sites.edge, "sensor", version) as sensor,
            device(sites.hub, "display", version) as display,
            sites.hub.session() as backend,
        ):
            sensor.subscribe("orders/#")
            display.subscribe("log/ship1/#")
            backend.subscribe("log.ship1.heat")
            sensor.publish("log/heat", b'{"celsius":20}')
            live = backend.next(EVENT)[4:]
            assert display.take(1) == [("log/ship1/heat", b'{"celsius":20}', 1)]

            sites.wire.refuse()
            sites.edge.wait_for_problem("uplink_down", "")
            for reading in (b'{"celsius":20}', *READINGS):
                sensor.publish("log/heat", reading)
            display.publish("orders/ship1/valve", b"\x01open")
            backend.publish("orders.ship1.valve", ["close"])
            sites.wire.mend()

            assert backend.next(EVENT, START_S)[4:] == live
            assert display.take(5)[1:] == [("log/ship1/heat", each, 1) for each in READINGS]
            assert sensor.take(2) == [("orders/valve", b"\x01open", 1), ("orders/valve", b"close", 1)]


def test_the_type_passthrough_keeps_the_exact_bytes_of_json(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        for site in sites.all:
            accept_mqtt(site.first, payloads=[{"uri": "log.*", "type": "passthrough"}])
        sites.wire.refuse()
        sites.start()
        with device(sites.edge, "sensor", paho.MQTTv5) as sensor, device(sites.hub, "display", paho.MQTTv5) as display:
            display.subscribe("log/#")
            sensor.publish("log/heat", b'{ "waits": 1.50 }')
            sites.wire.mend()
            assert display.take(1) == [("log/ship1/heat", b'{ "waits": 1.50 }', 1)]
            sensor.publish("log/heat", b'{ "live": 1.50 }')
            assert display.take(1) == [("log/ship1/heat", b'{ "live": 1.50 }', 1)]


def test_a_request_that_expires_in_an_outage_does_not_cross(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        let_users_watch(sites)
        sites.wire.refuse()
        sites.start()
        with sites.hub.session() as backend, sites.edge.session() as ship:
            ship.subscribe("orders.valve")
            for expiry_s in (1, 600):
                properties = {"response_topic": "replies/1", "message_expiry": expiry_s}
                backend.publish("orders.ship1.valve", [expiry_s], _mqtt=properties)
            time.sleep(1.1)
            sites.wire.mend()
            event = ship.next(EVENT, START_S)
        assert event[4] == [600]
        assert 500 < event[3]["_mqtt"]["message_expiry"] < 600
        assert [(gap_notice(site) or {}).get("cause") for site in sites.all] == ["request_expired"] * 2
