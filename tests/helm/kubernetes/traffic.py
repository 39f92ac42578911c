"""Clients that keep working through the Service: the Python and JavaScript packages, and MQTT devices."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.helm.kubernetes.release import ANONYMOUS, Release, realm
from tests.support.mqtt import connect
from tests.support.nodes import eventually
from wampha_client import WampError
from wampha_client.asyncio import Client

TOPIC, PROCEDURE, TICKET = "orders.new", "orders.echo", "a ticket for tests"
PAUSE_S: Final = 0.25
PATIENCE_S: Final = 120
NUMBERS_MAX: Final = 10_000
RULES: Final[dict[str, Any]] = {
    "history": [{"uri": TOPIC, "limit": NUMBERS_MAX, "ordered": True}],
    "procedures": [{"uri": PROCEDURE, "repeatable": True}],
}


def values(*uris: str) -> dict[str, Any]:
    """Return the chart's values for these clients. `uris` are further permissions."""
    login = {"ticket": {"principals": {"shop": {"ticket": TICKET, "role": "anonymous"}}}}
    devices = {"port": 1883, "protocols": ["mqtt"], "auth": {**ANONYMOUS, **login}}
    return {"config": {"realms": [realm("*", *uris, **RULES)]}, "listeners": {"wamp": {"auth": login}, "mqtt": devices}}


class Traffic:
    """Publishes numbers on an ordered topic, and calls a repeatable procedure, until `stopping` is set."""

    def __init__(self, release: Release) -> None:
        self.urls: Final = [f"ws://{host}:{port}/ws" for host, port in release.addresses()]
        self.stopping: Final = threading.Event()
        self.closing: Final = threading.Event()
        self.published: Final[list[str]] = []
        self.answered: Final[list[str]] = []
        self.failures: Final[list[str]] = []
        self.received: Final[dict[str, list[str]]] = {}  # subscriber -> numbers; it is listed once it has subscribed
        self._mqtt: Final = release.addresses("mqtt")
        self._clients: list[Client] = []
        self._repeats_calls = False

    @contextmanager
    def repeating_calls(self) -> Iterator[None]:
        """Let the caller pass `repeatable` during the block. It needs that if it can lose its own node (G8c)."""
        self._repeats_calls = True
        count = len(self.answered)
        eventually(lambda: len(self.answered) > count, PATIENCE_S, "the last plain call ends")
        yield
        self._repeats_calls = False

    def session_ids(self) -> list[int]:
        """Return the id of each Python client's latest session."""
        sessions = [client.session for client in self._clients]
        return [session.id for session in sessions if session]

    def run_device(self, number: int) -> None:
        """Subscribe once with a kept session, and reconnect until `closing` is set."""
        name, turn = f"device{number}", number
        while not self.closing.wait(PAUSE_S):
            turn += 1
            with suppress(OSError, EOFError, AssertionError):
                self._serve_device(name, self._mqtt[turn % len(self._mqtt)])

    def _serve_device(self, name: str, address: tuple[str, int]) -> None:
        login: dict[str, Any] = {"username": "shop", "password": TICKET, "clean": False}
        with socket.create_connection(address, 8) as connected, connect(connected, name, 4, **login) as device:
            if name not in self.received:
                device.subscribe(TOPIC.replace(".", "/"), options=1)
                self.received[name] = []
            elif not device.connack.present:
                self.failures.append(f"{name} got 'session present: 0' after {len(self.received[name])} events")
            while not self.closing.is_set():
                self.received[name].append(device.message().payload.decode())

    def read_javascript(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout and process.stdout.readline() == "ready\n"
        numbers = self.received["JavaScript"] = []
        for line in process.stdout:
            numbers.append(line.strip())

    async def run_python(self) -> None:
        async with AsyncExitStack() as stack:
            options: dict[str, Any] = {"realm": "realm1", "authid": "shop", "ticket": TICKET, "timeout_s": PATIENCE_S}
            clients = [Client(self.urls, shuffle=True, **options) for _ in range(3)]
            self._clients = [await stack.enter_async_context(client) for client in clients]
            shop, backend, subscriber = self._clients
            numbers: list[str] = []
            await backend.register(PROCEDURE, lambda call: call.args[0]).ready()
            await subscriber.subscribe(
                TOPIC, lambda event: numbers.append(event.args[0]), on_missed=lambda: numbers.append("missed")
            ).ready()
            self.received["Python"] = numbers
            await asyncio.gather(self._repeat(shop.publish, TOPIC), self._repeat(partial(self._call, shop), PROCEDURE))
            self.received["publisher"] = self.published
            await asyncio.to_thread(self.closing.wait)

    async def _call(self, caller: Client, uri: str, number: str) -> None:
        await caller.call(uri, number, repeatable=self._repeats_calls)

    async def _repeat(self, request: Any, uri: str) -> None:
        done = self.published if uri == TOPIC else self.answered
        for number in map(str, range(NUMBERS_MAX)):
            await asyncio.sleep(PAUSE_S)
            if self.stopping.is_set():
                return
            try:
                await request(uri, number)
                done.append(number)
            except WampError as error:
                self.failures.append(f"{uri} {number}: {error}")

    def check(self) -> None:
        """Check that each subscriber has every number in order. Only a device may get one twice, as QoS 1 allows."""
        eventually(lambda: "publisher" in self.received, PATIENCE_S, "the last requests end")
        with suppress(AssertionError):
            eventually(lambda: all(self.published[-1] in each for each in self.received.values()), 60, "the last event")
        for name, numbers in self.received.items():
            once = list(dict.fromkeys(numbers)) if name.startswith("device") else numbers
            if lacking := set(self.published) - set(once):
                self.failures.append(f"{name} lacks {sorted(lacking, key=int)}")
            elif once != self.published:
                self.failures.append(f"{name} has further events, or another order: {once}")
        assert self.answered and not self.failures, "\n".join(self.failures)


@contextmanager
def running(release: Release) -> Iterator[Traffic]:
    """Run the clients during the block, and then check that they lost nothing."""
    traffic = Traffic(release)
    command = ["node", str(Path(__file__).with_name("subscriber.mjs")), *traffic.urls]
    with ThreadPoolExecutor(5) as pool, ExitStack() as stack:
        node = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        for end in (node.kill, traffic.stopping.set, traffic.closing.set):
            stack.callback(end)
        for number in range(3):
            pool.submit(traffic.run_device, number)
        pool.submit(traffic.read_javascript, node)
        eventually(lambda: len(traffic.received) == 4, PATIENCE_S, "the devices and Node.js have subscribed")
        python = pool.submit(asyncio.run, traffic.run_python())
        eventually(lambda: traffic.published or (python.done() and python.result()), PATIENCE_S, "the first event")
        yield traffic
        traffic.stopping.set()
        traffic.check()
    release.report(
        f"5 subscribers got all {len(traffic.published)} events; all {len(traffic.answered)} calls succeeded"
    )
