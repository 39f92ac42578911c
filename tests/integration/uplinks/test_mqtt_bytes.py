"""An MQTT payload keeps its bytes between two sites. With a site of the last release, it keeps its values."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.released.checkout import Checkout
from tests.support import mqtt
from tests.support.nodes import START_S
from tests.support.releases import LAST
from tests.support.sites import Site, Sites
from tests.support.wampclient import EVENT

JSON = b'{ "time": 1700000000.123456789, "price": 21.50, "name": "K\\u00e4the\\/" }\n'
PAYLOADS = [JSON, b"[1e400, -0]", b'{"lone":"\\ud800"}', b"{no json", b"21.50", b"\x00\xff"]
NATIVE = b'{ "args": [21.50], "kwargs": {"unit": "\\u00b0C"} }'


class Way(NamedTuple):
    """A pattern of `uplink_settings`, as the prefixes of its MQTT topics."""

    is_export: bool
    is_stored: bool
    sent: str
    received: str

    def ends(self, sites: Sites) -> tuple[Site, Site]:
        """Return the sending and the receiving site."""
        return (sites.edge, sites.hub) if self.is_export else (sites.hub, sites.edge)


WAYS = [
    Way(is_export=True, is_stored=False, sent="sensor/", received="site/ship1/sensor/"),
    Way(is_export=True, is_stored=True, sent="log/", received="log/ship1/"),
    Way(is_export=False, is_stored=False, sent="office/news/", received="office/news/"),
    Way(is_export=False, is_stored=True, sent="orders/ship1/", received="orders/"),
]


def accept_mqtt(sites: Sites) -> None:
    natives = [prefix.replace("/", ".") + "native" for way in WAYS for prefix in (way.sent, way.received)]
    for site in sites.all:
        payloads = [{"uri": each, "type": "native", "serializer": "json"} for each in dict.fromkeys(natives)]
        mqtt.accept_mqtt(site.first, payloads=payloads)


@contextmanager
def subscriber(site: Site, topic: str) -> Iterator[mqtt.Client]:
    with mqtt.connect(site.first.port) as client:
        client.subscribe(topic)
        yield client


def publish(site: Site, topic: str, *payloads: bytes, retain: bool = False) -> None:
    with mqtt.connect(site.first.port) as client:
        for payload in payloads:
            assert client.publish(topic, payload, qos=1, retain=retain) == 0


def start_with_backlog(sites: Sites) -> None:
    """Start the sites. Publish a retained value for each way, and a stored event, before the line opens."""
    sites.wire.refuse()
    sites.start()
    for way in WAYS:
        sender, _ = way.ends(sites)
        publish(sender, way.sent + "value", JSON, retain=True)
        if way.is_stored:
            publish(sender, way.sent + "late", JSON)


def late_payloads(sites: Sites) -> list[bytes]:
    """Open the line, and return the payloads that then arrive from `start_with_backlog`."""
    with subscriber(sites.hub, "site/#") as hub, subscriber(sites.edge, "office/#") as edge:
        hub.subscribe("log/#")
        edge.subscribe("orders/#")
        sites.wire.mend()
        payloads = [client.message().payload for client in (hub, edge) for _ in range(3)]
    sites.wait_until_linked()
    return payloads


@pytest.fixture(scope="module")
def linked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with Sites(tmp_path_factory.mktemp("sites")) as sites:
        accept_mqtt(sites)
        sites.start().wait_until_linked()
        yield sites


@pytest.mark.parametrize("way", WAYS, ids=lambda way: way.sent)
class TestEachWay:
    def test_live_messages_keep_their_bytes(self, linked: Sites, way: Way) -> None:
        sender, receiver = way.ends(linked)
        with subscriber(receiver, way.received + "live") as display:
            publish(sender, way.sent + "live", *PAYLOADS)
            assert [display.message().payload for _ in PAYLOADS] == PAYLOADS

    def test_a_native_payload_keeps_its_bytes(self, linked: Sites, way: Way) -> None:
        sender, receiver = way.ends(linked)
        payloads = [NATIVE, b"{ }", b'{ "args": [] }', b'{"args":[1]}']
        with subscriber(receiver, way.received + "native") as display:
            publish(sender, way.sent + "native", *payloads)
            assert [display.message().payload for _ in payloads] == payloads

    def test_a_will_keeps_its_bytes(self, linked: Sites, way: Way) -> None:
        sender, receiver = way.ends(linked)
        with subscriber(receiver, way.received + "will") as display:
            mqtt.connect(sender.first.port, will=mqtt.Message(way.sent + "will", JSON)).close()
            assert display.message().payload == JSON

    @pytest.mark.parametrize("serializer", ["json", "msgpack", "cbor"])
    def test_wamp_subscribers_of_both_sites_get_the_same(self, linked: Sites, way: Way, serializer: str) -> None:
        sender, receiver = way.ends(linked)
        with sender.session(serializer=serializer) as near, receiver.session(serializer=serializer) as far:
            near.subscribe(way.sent.replace("/", ".") + serializer)
            far.subscribe(way.received.replace("/", ".") + serializer)
            publish(sender, way.sent + serializer, JSON)
            events = [near.next(EVENT, START_S), far.next(EVENT, START_S)]
        assert [each[4:] for each in events] == [[[json.loads(JSON)]]] * 2
        assert all({"x_mqtt", "x_json_bytes"}.isdisjoint(each[3]) for each in events)


def test_the_line_carries_a_payload_once(linked: Sites) -> None:
    size = 100_000
    payload = b'{ "noise": "%b" }' % os.urandom(size).hex().encode()
    with subscriber(linked.hub, "site/ship1/sensor/noise") as display:
        before = linked.wire.bytes
        publish(linked.edge, "sensor/noise", payload)
        assert display.message().payload == payload
    assert linked.wire.bytes - before < 1.5 * size  # compression halves the hexadecimal digits


def test_late_events_and_values_keep_their_bytes(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        accept_mqtt(sites)
        start_with_backlog(sites)
        assert late_payloads(sites) == [JSON] * 6
        for way in WAYS:
            with subscriber(way.ends(sites)[1], way.received + "value") as display:
                message = display.message()
                assert (message.payload, message.retain) == (JSON, True)


def test_the_bytes_survive_a_chain_of_sites(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        other = sites.add("other")
        sites.link(other, sites.hub, "ship2")
        accept_mqtt(sites)
        sites.start().wait_until_linked()
        sites.wait_until_linked(other, "ship2")
        with subscriber(other, "chat/a") as display:
            publish(sites.edge, "chat/a", *PAYLOADS)
            assert [display.message().payload for _ in PAYLOADS] == PAYLOADS


@pytest.mark.parametrize("old", ["hub", "edge"])
def test_the_values_cross_with_a_site_that_lacks_the_form(tmp_path: Path, old: str) -> None:
    release = Checkout.of(LAST, tmp_path / "code")
    with Sites(tmp_path) as sites:
        release.prepare(getattr(sites, old).first)
        accept_mqtt(sites)
        start_with_backlog(sites)
        payloads = late_payloads(sites)
        for way in WAYS:
            sender, receiver = way.ends(sites)
            with subscriber(receiver, way.received + "live") as display:
                publish(sender, way.sent + "live", JSON)
                payloads.append(display.message().payload)
    assert JSON not in payloads
    assert [json.loads(each) for each in payloads] == [json.loads(JSON)] * 10


def test_a_line_that_moves_to_an_older_node_loses_no_value(tmp_path: Path) -> None:
    release = Checkout.of(LAST, tmp_path / "code")
    with Sites(tmp_path, hub_size=3) as sites:
        newer, *older = sites.hub
        for node, line in zip(older, sites.wire.lines[1:], strict=True):
            release.prepare(node)
            line.weather = replace(line.weather, refuses=True)
        mqtt.accept_mqtt(sites.edge.first)
        sites.start().wait_until_linked()
        sites.wire.mend()
        with sites.hub.session() as backend, mqtt.connect(sites.edge.first.port) as device:
            backend.subscribe("log.ship1.count")
            os.kill(newer.pid, signal.SIGTERM)
            count = 0
            while newer.running():
                assert device.publish("log/count", b"[ %d ]" % count, qos=1) == 0
                count += 1
            assert [backend.next(EVENT, START_S)[4] for _ in range(count)] == [[[each]] for each in range(count)]


def test_a_wamp_publisher_cannot_pass_other_bytes_off_as_a_native_payload(linked: Sites) -> None:
    with subscriber(linked.hub, "site/ship1/sensor/native") as display, linked.edge.session() as publisher:
        publisher.publish("sensor.native", [1], _mqtt={"payload": b'{ "args": [2] }'})
        publisher.publish("sensor.native", _mqtt={"payload": b'{ "args": [2] }'})
        assert [display.message().payload for _ in range(2)] == [b'{"args":[1]}', b"{}"]
