"""Retained events: a new subscriber never gets a value that is older than an acknowledged one.

A WAMP and an MQTT writer leave a silent node before the cluster does, so that node may still hold one of their events.
The writer then stores a newer value for the same topic elsewhere, and leaves this topic alone while the reader looks.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from bisect import bisect_left
from collections import defaultdict
from typing import Final

from tests.endurance import raw
from tests.endurance.connections import ENDED
from tests.endurance.devices import Device
from tests.endurance.feature import Feature
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python
from tests.endurance.records import Message, Run
from tests.endurance.verdict import Verdict
from tests.support import wampclient as wamp

_PREFIX: Final = "retained."
_TOPICS: Final = 30
_WRITER, _DEVICE, _READER = "retained-writer", "retained-device", "retained-reader"
_PATIENCE_S: Final = 2.0


class RetainedEvents(Feature):
    effects = ("retained events",)

    def start(self, load: Load) -> None:
        load.record(_WRITER, "ends-by-itself")
        load.task(_WRITER, _write(load, Python(load, Plan(_WRITER), heartbeat_s=_PATIENCE_S / 3)))
        load.thread(_DEVICE, lambda: _write_with_mqtt(load))
        load.thread(_READER, lambda: _read(load))

    def check(self, run: Run, verdict: Verdict) -> None:
        stored: dict[str, list[Message]] = defaultdict(list)  # topic -> acknowledged events, oldest first
        for message in run.messages(_PREFIX, ever=True):
            stored[message.uri] += [message] if message.done else []
        for read in run.judged("read"):
            began, values = read.detail
            for topic, messages in stored.items():
                if count := bisect_left(messages, began, key=lambda message: message.answered):
                    verdict.checked["retained values"] += 1
                    if values.get(topic, 0) < (newest := messages[count - 1].number):
                        text = f"{topic} was {values.get(topic)} at {read.uri}, after {newest} was acknowledged"
                        verdict.broken(read.at, "stale retained value", text)


async def _write(load: Load, writer: Python) -> None:
    stored = 0
    async for number in load.ticks(0.3):
        stored += await writer.publish(f"{_PREFIX}{stored % _TOPICS}", number, retain=True)


def _write_with_mqtt(load: Load) -> None:
    stored, turns = 0, load.turns(0.3)
    for node in itertools.cycle(load.route()):
        device = Device(load, _DEVICE, 5, kept=False)
        is_answered = device.connect(node)
        while is_answered and load.sending:
            device.publish(f"{_PREFIX}mqtt.{stored % _TOPICS}", next(turns), 1, retain=True)
            is_answered = device.run(_PATIENCE_S, until=lambda device=device: not device.pending) and not device.pending
            stored += is_answered
        device.vanish()
        time.sleep(0.1 if load.sending else 1)


def _read(load: Load) -> None:
    for number in load.turns(1):
        node, values = load.nodes[number % len(load.nodes)], {}
        with contextlib.suppress(*ENDED), raw.visit(load, _READER, node, load.token(_READER)) as link:
            began = time.monotonic()
            options = {"match": "prefix", "get_retained": True}
            if (reply := raw.ask(link, wamp.SUBSCRIBE, 1, options, _PREFIX))[0] != wamp.SUBSCRIBED:
                continue
            message = raw.ask(link, wamp.UNSUBSCRIBE, 2, reply[2])
            while message[0] == wamp.EVENT:
                values.setdefault(message[3]["topic"], (message[4][0] if len(message[4]) == 1 else message[4])[1])
                load.saw("retained events", message[3].get("retained"))
                message = link.receive(3 * wamp.WAIT_S)
            load.record(_READER, "read", node, detail=[began, values])
