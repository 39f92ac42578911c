"""Whole nodes pace a large publisher for a backend, and never for a phone (protocol rules 611 and 612)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.simulation.acknowledged import DiskSite
from tests.simulation.mqtt_site import KEPT
from tests.simulation.nodes.network import Path
from tests.simulation.nodes.wire import ClientProtocol, Speech
from tests.support import mqtt
from tests.support.wampclient import CALL, EVENT, INVOCATION, PUBLISH, REGISTER, SUBSCRIBE
from wampha.limits import KIB, MIB

IMAGE = "x" * (60 * KIB)
IMAGES = 150  # a queue with its reserve holds 100
BACKEND = 3 * MIB  # bytes per second
PHONE = 125_000


@pytest.fixture
def site() -> Iterator[DiskSite]:
    with DiskSite() as site:
        site.limits.update(client_queue_bytes_max=MIB, message_bytes_max=128 * KIB)
        site.serve()
        yield site


def join(site: DiskSite, node: str, transport: str = "rawsocket", **details: Any) -> tuple[ClientProtocol, list[Any]]:
    got = list[Any]()
    hello = [1, "realm1", {"roles": {"subscriber": {}}, **details}]
    speech = Speech(transport, "msgpack")
    line = ClientProtocol(speech, lambda line: line.send(hello), lambda _, each: got.append(each), lambda _: None)
    site.dial(node, line)
    assert site.run(1, lambda: bool(got))
    return line, got


def limit_speed(site: DiskSite, line: Any, bytes_per_s: int) -> None:
    delay_s = site.network.window_bytes / bytes_per_s
    line.transport.peer.path = Path((delay_s, delay_s))


def subscriber(site: DiskSite, node: str, bytes_per_s: int, **options: Any) -> tuple[ClientProtocol, list[Any]]:
    line, got = join(site, node, **options)
    line.send([SUBSCRIBE, 1, {}, "images"])
    line.send([REGISTER, 2, {"invoke": "roundrobin"}, "serve"])
    site.run(0.2)
    limit_speed(site, line, bytes_per_s)
    return line, got


def upload(line: ClientProtocol, topic: str = "images") -> None:
    for request in range(1, IMAGES + 1):
        line.send([PUBLISH, request, {}, topic, [IMAGE]])


def count(got: list[Any], kind: int = EVENT) -> int:
    return sum(each[0] == kind for each in got)


def test_an_mqtt_device_waits_for_a_resumable_backend_on_another_node(site: DiskSite) -> None:
    _, got = subscriber(site, "v1", BACKEND, resumable=True)
    device = site.device("v0")
    for _ in range(IMAGES):
        device.publish("images", IMAGE)
    assert site.run(5, lambda: count(got) == IMAGES)
    assert site.hosts["v0"].node.counters["publishers_paused"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("qos", [0, 1])
@pytest.mark.parametrize(("topic", "options"), [("images", {}), ("images", KEPT), ("$share/workers/images", {})])
def test_a_publisher_waits_for_an_mqtt_backend(site: DiskSite, qos: int, topic: str, options: dict[str, Any]) -> None:
    backend = site.device("v0", "backend", **options)
    backend.subscribe(topic, options=1)
    limit_speed(site, backend.socket, BACKEND)
    device = site.device("v0")
    for number in range(1, IMAGES + 1):
        device.send(mqtt.publish_packet(5, mqtt.Message("images", IMAGE.encode(), qos, id=number * qos)))
    for _ in range(IMAGES):
        backend.message()
    assert site.hosts["v0"].node.counters["publishers_paused"]
    assert not site.hosts["v0"].node.counters["mqtt_messages_dropped"]


@pytest.mark.slow
@pytest.mark.parametrize(("topic", "qos"), [("images", 0), ("$share/workers/images", 1)], ids=["viewer", "member"])
def test_a_publisher_waits_for_no_mqtt_viewer_and_no_single_member(site: DiskSite, topic: str, qos: int) -> None:
    slow = site.device("v0", "slow")
    fast = site.device("v0", "fast")
    slow.subscribe(topic, options=qos)
    fast.subscribe(topic, options=qos)
    limit_speed(site, slow.socket, BACKEND)
    device = site.device("v0")
    for _ in range(IMAGES // 2):
        device.publish("images", IMAGE, qos=1)
        while fast.has_input():
            fast.message()
    assert not site.hosts["v0"].node.counters["publishers_paused"]


@pytest.mark.slow
def test_a_phone_delays_no_other_subscriber_by_a_second(site: DiskSite) -> None:
    subscriber(site, "v1", PHONE)
    _, got = subscriber(site, "v2", 100 * MIB)
    upload(join(site, "v0")[0])
    assert site.run(1, lambda: count(got) == IMAGES)
    assert site.hosts["v1"].node.counters["clients_cut_slow"] == 1


@pytest.mark.slow
def test_the_wait_for_a_backend_that_stops_reading_ends(site: DiskSite) -> None:
    backend, _ = subscriber(site, "v1", BACKEND)
    _, got = subscriber(site, "v2", 100 * MIB)
    upload(join(site, "v0")[0])
    site.run(0.5)
    backend.transport.pauseProducing()
    assert count(got) < IMAGES
    assert site.run(6, lambda: count(got) == IMAGES)


@pytest.mark.slow
def test_a_paused_mqtt_client_gets_pingresp_although_its_pingreq_is_unread(site: DiskSite) -> None:
    subscriber(site, "v0", 3 * MIB // 2)
    device = site.device("v0", keep_alive=2)
    for _ in range(IMAGES):
        device.publish("images", IMAGE)
    device.send(mqtt.packet(mqtt.PINGREQ))
    assert site.run(2.9, device.has_input)
    device.reply(mqtt.PINGRESP)
    assert site.hosts["v0"].node.counters["publications"] < IMAGES


@pytest.mark.slow
def test_another_user_s_call_passes_an_upload(site: DiskSite) -> None:
    backend, got = join(site, "v1")
    backend.send([REGISTER, 1, {}, "work"])
    site.run(0.2)
    limit_speed(site, backend, BACKEND)
    other, _ = join(site, "v2")
    uploader, _ = join(site, "v0")
    for request in range(1, IMAGES + 1):
        uploader.send([CALL, request, {}, "work", [IMAGE]])
    site.run(0.5)
    before = count(got, INVOCATION)
    other.send([CALL, 1, {}, "work", ["small"]])
    assert site.run(1, lambda: any(each[-1] == ["small"] for each in got))
    assert count(got, INVOCATION) - before < IMAGES // 3
