"""The cases with MQTT clients, on paho-mqtt with MQTT 3.1.1."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections import Counter
from typing import Any, Final

from paho.mqtt import client as paho
from paho.mqtt.enums import CallbackAPIVersion

from tests.endurance.bugs.application import QUEUED_TOPIC, until
from tests.endurance.bugs.incident import Incident
from tests.endurance.sharing.checklist import CARELESS_DEVICE, DEVICE, MQTT_PORT, PASSWORD
from tests.endurance.sharing.client import Failed, spawn

_STATE: Final = f"device/{CARELESS_DEVICE}/state"  # each backend blocks for 0.2 s when it gets one
_LATE_S: Final = 2.0  # for the last messages


class Device:
    """A client that subscribes after each login."""

    def __init__(self, incident: Incident, name: str, topic: str = "", **options: Any) -> None:
        cluster = incident.application.cluster
        self.counts: Final[Counter[str]] = Counter()  # paho's callback -> its calls
        self.client: Final = paho.Client(CallbackAPIVersion.VERSION2, **({"client_id": name} | options))
        self._topic: Final = topic or f"device/{name}/commands"
        self.client.tls_set(str(cluster.folder / "ca.pem"))
        self.client.username_pw_set(name, PASSWORD)
        self.client.ws_set_options("/ws")
        self.client.on_connect = self._on_connect
        self.client.on_subscribe = lambda *_: self.counts.update(["subscribe"])
        self.client.on_message = lambda *_: self.counts.update(["message"])
        self.client.on_publish = lambda *_: self.counts.update(["publish"])
        self.client.connect_async(cluster.addresses["a"], MQTT_PORT)

    def _on_connect(self, *_: Any) -> None:
        self.counts["connect"] += 1
        self.client.subscribe(self._topic, 1)


async def _start(incident: Incident, name: str, **options: Any) -> Device:
    device = Device(incident, name, **options)
    device.client.loop_start()
    incident.cleanup.push_async_callback(asyncio.to_thread, device.client.loop_stop)
    incident.cleanup.callback(device.client.disconnect)
    await until("the device's subscription", lambda: device.counts["subscribe"])
    return device


async def _send_numbers(incident: Incident, topic: str) -> int:
    count = round(4 * incident.seconds)
    for number in range(count):
        await asyncio.sleep(0.25)
        await incident.application.guard.publish(topic, number)
    await asyncio.sleep(_LATE_S)
    incident.figures["good messages"] = count
    return count


async def _command(incident: Incident, device: Device) -> None:
    count = await _send_numbers(incident, f"device.{device.client.username}.commands")
    incident.figures["missed messages"] = count - device.counts["message"]
    incident.figures["the device's reconnects"] = device.counts["connect"] - 1


async def upload(incident: Incident) -> None:
    """Send a burst of the largest messages that the checklist allows, to backends that need 16 s for them."""
    device = await _start(incident, CARELESS_DEVICE)
    picture = os.urandom(65_000)
    for _ in range(80):  # in a thread, so that the ordinary calls continue
        await asyncio.to_thread(device.client.publish, _STATE, picture, 1)
    await until("the upload's end", lambda: device.counts["publish"] == 80)
    await asyncio.sleep(16)


async def oversized_over_websocket(incident: Incident) -> None:
    device = await _start(incident, CARELESS_DEVICE, transport="websockets")
    device.client.publish(_STATE, bytes(1_200_000), 1)
    await _command(incident, device)


async def full_queue(incident: Incident) -> None:
    device = await _start(incident, DEVICE)
    for _ in range(12):
        with contextlib.suppress(Failed):
            await incident.application.guard.publish(QUEUED_TOPIC, "x" * 15_000)
    device.client.publish(QUEUED_TOPIC.replace(".", "/"), "x" * 60_000, 1)
    await _command(incident, device)
    assert not device.counts["publish"], "the queue was not full"


async def crashing_message(incident: Incident, members: int) -> None:
    """Send broken JSON to consumers with kept sessions, which restart a second after each exception."""
    topic = f"device/group{members}/state"
    subscription = f"$share/workers/{topic}" if members > 1 else topic
    handled: set[int] = set()
    consumers: dict[int, Device] = {}  # member's number -> its current client

    async def supervise(number: int) -> None:
        while True:
            consumer = Device(incident, "worker", subscription, client_id=f"{number}of{members}", clean_session=False)
            consumer.client.on_message = lambda _client, _data, message: handled.add(json.loads(message.payload))
            consumers[number] = consumer
            await _run_until_crash(consumer.client)
            incident.figures["the consumers' crashes"] += 1
            await asyncio.sleep(1)

    for number in range(members):
        incident.cleanup.callback(spawn(supervise(number)).cancel)
    await until("the consumers", lambda: sum(each.counts["subscribe"] for each in consumers.values()) == members)
    sender = await _start(incident, "worker")
    sender.client.publish(topic, "{", 1)
    await until("a crash", lambda: incident.figures["the consumers' crashes"])
    count = await _send_numbers(incident, topic.replace("/", "."))
    incident.figures["missed messages"] = count - len(handled)


async def _run_until_crash(client: paho.Client) -> None:
    await asyncio.to_thread(client.reconnect)
    with contextlib.closing(client.socket()), contextlib.suppress(json.JSONDecodeError):
        while True:
            client.loop(timeout=0)
            await asyncio.sleep(0.02)
