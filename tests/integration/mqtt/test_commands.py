"""Send requests to MQTT.js and paho-mqtt devices while nodes are killed, and check that no expired one arrives."""

from __future__ import annotations

import asyncio
import itertools
import json
import signal
import subprocess
import threading
import time
from collections import Counter
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import paho.mqtt.client as paho
import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from tests.integration.programs import JS
from tests.support.commands import environment
from tests.support.mqtt_cluster import kill, mqtt_cluster, until, wait_until_ready
from tests.support.nodes import REALM
from wampha_client import WampError, mqtt_component
from wampha_client.asyncio import Client

pytestmark = pytest.mark.long("make faults ONLY=mqtt-commands")

TIMEOUT_S = 5
HANDLING_S = 1.0  # a busy device may notice a command this long after the router has sent it
TIMED_OUT, UNCONFIRMED = "wamp.error.timeout", "wamp.error.canceled"
JS_NAMES = [f"js:{number}" for number in range(3)]
PAHO_NAMES = [f"paho:{number}" for number in range(3)]
SLEEPER = "js:sleeper"


class Arrival(NamedTuple):
    device: str
    command: str
    at: float


class Ending(NamedTuple):
    device: str
    outcome: str  # the reply, or the URI of the error
    at: float


@contextmanager
def js_devices(ports, names, output):
    command = ["node", str(Path(__file__).with_name("commanded.js")), ",".join(map(str, ports)), *names]
    variables = environment(NODE_PATH=str(JS / "node_modules"))
    with output.open("ab") as out, subprocess.Popen(command, stdout=out, env=variables) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def paho_device(ports, name, arrivals):
    """Run a device in a thread. It tries the ports in turn, which paho-mqtt does not do by itself."""

    def on_connect(*_):
        device.subscribe(f"device/{name}/command", 1)
        device.publish(f"device/{name}/status", "online", 1, True)

    def on_message(_, __, message):
        arrivals.append(Arrival(name, message.payload.decode(), time.time()))
        reply = Properties(PacketTypes.PUBLISH)
        reply.CorrelationData = message.properties.CorrelationData
        device.publish(message.properties.ResponseTopic, f"{name} did {message.payload.decode()}", 1, False, reply)

    def run():
        for port in itertools.cycle(ports):
            with suppress(OSError):
                device.connect("127.0.0.1", port, clean_start=False, properties=kept)
                while not stopped.is_set() and device.loop(0.1) == paho.MQTT_ERR_SUCCESS:
                    pass
            if stopped.wait(0.2):
                return

    device, stopped = paho.Client(paho.CallbackAPIVersion.VERSION2, name, protocol=paho.MQTTv5), threading.Event()
    device.on_connect, device.on_message = on_connect, on_message
    device.will_set(f"device/{name}/status", "offline", 1, True)
    kept = Properties(PacketTypes.CONNECT)
    kept.SessionExpiryInterval = 600
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
        if device.socket() is not None:
            device.socket().close()


class Backend:
    """Sends numbered commands, and follows the devices' statuses."""

    def __init__(self, client):
        self.endings: dict[str, Ending] = {}  # by command
        self.statuses: dict[str, list[str]] = {}  # by device
        self.answered = 0
        self.sent = 0
        self._client = client
        client.subscribe("device..status", self._on_status, match="wildcard", get_retained=True)

    def _on_status(self, event):
        self.statuses.setdefault(event.topic.split(".")[1], []).append(event.args[0])

    def are_online(self, *names):
        return all(self.statuses.get(name, [])[-1:] == ["online"] for name in names)

    async def request(self, name):
        self.sent += 1
        command = f"command {self.sent}"
        try:
            outcome = await self._client.request(f"device.{mqtt_component(name)}.command", command, timeout_s=TIMEOUT_S)
        except WampError as error:
            outcome = error.uri
        assert outcome in (f"{name} did {command}", TIMED_OUT, UNCONFIRMED)
        self.endings[command] = Ending(name, outcome, time.time())
        self.answered += outcome.startswith(name)
        return outcome

    async def keep_busy(self, name, is_done):
        while not is_done():
            await self.request(name)
            await asyncio.sleep(0.1)


async def exercise(cluster, output, answers, kills):
    nodes = list(cluster)
    ports = [node.port for node in nodes]
    async with Client([node.url for node in nodes], realm=REALM) as client:
        backend, is_calm = Backend(client), asyncio.Event()
        assert await until(lambda: backend.are_online(*JS_NAMES, *PAHO_NAMES))

        def is_done():
            return is_calm.is_set() and backend.answered >= answers

        traffic = asyncio.gather(*(backend.keep_busy(name, is_done) for name in JS_NAMES + PAHO_NAMES))
        for number, node in enumerate(nodes[:kills], 1):
            assert await until(lambda: backend.answered >= number * answers / (kills + 1))  # noqa: B023
            with js_devices(ports[number - 1 :] + ports[: number - 1], [SLEEPER], output) as sleeper:
                assert await until(lambda: backend.are_online(SLEEPER))
                assert (await backend.request(SLEEPER)).startswith(SLEEPER), "its session works"
                sleeper.send_signal(signal.SIGSTOP)  # its connection now swallows commands
                early = asyncio.gather(*(backend.request(SLEEPER) for _ in range(3)))
                await asyncio.sleep(0.5)
                kill(node)
                assert await early == 3 * [TIMED_OUT]
            assert await until(lambda: backend.statuses[SLEEPER][-1] == "offline")
            assert await backend.request(SLEEPER) == TIMED_OUT
            await asyncio.to_thread(wait_until_ready, node.launch())
        is_calm.set()
        await asyncio.wait_for(traffic, 300)
        with js_devices(ports, [SLEEPER], output):
            assert await until(lambda: backend.are_online(SLEEPER))
            assert (await backend.request(SLEEPER)).startswith(SLEEPER), "it has read its queue"
            assert backend.statuses[SLEEPER] == kills * ["online", "offline"] + ["online"], "each will came once"
        assert backend.are_online(*JS_NAMES, *PAHO_NAMES), "no will has followed its device's return"
    return backend


@pytest.mark.parametrize(("answers", "kills"), [(100, 1), (1000, 3)], ids=["small", "full"])
def test_each_request_ends_once_and_no_device_gets_one_after_its_timeout(tmp_path, answers, kills):
    arrivals, output = [], tmp_path / "arrivals"
    with mqtt_cluster(tmp_path) as cluster, ExitStack() as devices:
        for node in cluster:
            node.settings["listeners"][0]["mqtt"] = {"durable_sessions": True}
            node.settings["realms"][0]["history"] = [{"uri": "device.*", "ordered": True, "limit": 100_000}]
            node.launch()
        wait_until_ready(*cluster)
        ports = [node.port for node in cluster]
        devices.enter_context(js_devices(ports, JS_NAMES, output))
        for number, name in enumerate(PAHO_NAMES):
            devices.enter_context(paho_device(ports[number:] + ports[:number], name, arrivals))
        backend = asyncio.run(exercise(cluster, output, answers, kills))
    arrivals += (Arrival(*json.loads(line)) for line in output.read_text().splitlines())
    endings = backend.endings
    assert len(endings) == backend.sent
    assert all(endings[each.command].device == each.device for each in arrivals)
    expired = [each for each in arrivals if endings[each.command].outcome == TIMED_OUT]
    assert [each for each in expired if each.device == SLEEPER or each.at > endings[each.command].at + HANDLING_S] == []
    errors = Counter(each.outcome for each in endings.values() if each.device != SLEEPER)
    repeated = len(arrivals) - len({each.command for each in arrivals})
    print(f"\n{len(endings)} requests through {kills} kills: {backend.answered} answered, {repeated} arrived twice.")
    print(f"Of running devices, {errors[TIMED_OUT]} timed out, and {errors[UNCONFIRMED]} stayed unconfirmed.")
    print(f"The absent device got none of its {4 * kills} expired commands.")
