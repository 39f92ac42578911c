"""Retained messages with QoS 0 in one read share a log entry on a standalone node (protocol rule 119)."""

from __future__ import annotations

import pytest

from tests.support.mqtt import DISCONNECT, Message, packet, publish_packet
from tests.support.mqtt_node import MqttNode
from wampha.limits import Limits


class Home:
    """A standalone node with a subscriber, and a device whose topic `a` the node knows."""

    def __init__(self, version: int = 5, limits: Limits | None = None) -> None:
        self.node = MqttNode(limits)
        self.node.core.router.stores.is_standalone = True
        self.version = version
        self.device = self.node.connect("device", version)
        self.device.publish("a", "first", retain=True)
        self.subscriber = self.node.connect("subscriber")
        self.subscriber.subscribe("#")
        self.subscriber.pending()

    def retain(self, topic: str, payload: bytes, **properties: object) -> bytes:
        return publish_packet(self.version, Message(topic, payload, retain=True, properties=properties))

    def delivered(self) -> list[bytes]:
        return [each.payload for each in self.subscriber.pending()]

    def retained(self) -> dict[str, bytes]:
        reader = self.node.connect("reader")
        reader.subscribe("#")
        return {each.topic: each.payload for each in reader.pending()}


@pytest.mark.parametrize("version", [4, 5])
def test_a_burst_is_one_log_entry_and_a_later_plain_message_follows_it(version: int) -> None:
    home = Home(version)
    ledger = home.node.core.ledger
    before = ledger.applied
    payloads = [b"%d" % number for number in range(10)]
    plain = publish_packet(version, Message("a", b"plain"))
    home.device.send(*(home.retain("a", each) for each in payloads), plain)
    assert not home.node.core.router.gathering.is_on
    assert home.delivered() == [*payloads, b"plain"]
    assert ledger.applied == before + 1
    assert home.retained() == {"a": b"9"}


@pytest.mark.parametrize("version", [4, 5])
def test_an_empty_message_in_a_burst_deletes(version: int) -> None:
    home = Home(version)
    home.device.send(home.retain("b", b"1"), home.retain("a", b""), home.retain("b", b"2"))
    assert home.delivered() == [b"1", b"", b"2"]
    assert home.retained() == {"b": b"2"}


def test_properties_survive_a_burst() -> None:
    home = Home()
    home.device.send(home.retain("a", b"1"), home.retain("a", b"2", content_type="text/plain"))
    assert [each.properties for each in home.subscriber.pending()] == [None, {"content_type": "text/plain"}]


@pytest.mark.parametrize("rest", [b"\x31", b"\x31\x01\xff", packet(DISCONNECT)], ids=["cut", "malformed", "disconnect"])
def test_a_burst_is_stored_whatever_follows_it(rest: bytes) -> None:
    home = Home()
    home.device.send(home.retain("a", b"1"), home.retain("b", b"2"), rest)
    home.node.rest()
    assert home.delivered() == [b"1", b"2"]
    assert home.retained() == {"a": b"1", "b": b"2"}


def test_a_burst_beyond_the_limit_is_delivered_but_retained_only_in_part() -> None:
    home = Home(limits=Limits(retained_topics_max=3))
    home.device.send(*(home.retain(topic, b"1") for topic in "bcd"))
    assert home.delivered() == [b"1"] * 3
    assert set(home.retained()) == {"a", "b", "c"}


def test_a_will_follows_an_unfinished_burst() -> None:
    home = Home()
    device = home.node.connect("mortal", will=Message("a", b"offline", retain=True))
    device.send(home.retain("a", b"1"), home.retain("a", b"online"), b"\x31\x01\xff")
    home.node.pass_time(1)
    assert home.delivered() == [b"1", b"online", b"offline"]
    assert home.retained() == {"a": b"offline"}


def test_a_burst_beyond_a_publishers_window_stays_in_order() -> None:
    home = Home()
    payloads = [b"%d" % number for number in range(3000)]
    home.device.send(*(home.retain("a", each) for each in payloads))
    home.node.rest()
    assert home.delivered() == payloads
    assert home.retained() == {"a": payloads[-1]}
