"""Clients that record when they lose their connection. They don't reconnect."""

from __future__ import annotations

import contextlib
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from paho.mqtt import client as paho
from paho.mqtt.enums import CallbackAPIVersion

from tests.chaos.nodes import CLIENT_PORT
from tests.clients.ways import MODULES
from tests.endurance.balancers.entrances import Entrance
from tests.endurance.trial import Trial
from tests.integration.proxies import trusting_context
from tests.support.wampclient import PUBLISH, WAIT_S, ConnectionEndedError, Session

PINGING: Final = "paho-mqtt with keepalive=5"
LATE_SENDER: Final = "late sender"  # its data stops the keep-alive probes shortly before they would give up


@dataclass
class Client:
    kind: str
    entrance: Entrance
    address: str
    joined: threading.Event = field(default_factory=threading.Event)
    closed_at: float | None = None

    def on_close(self, *_: object) -> None:
        self.closed_at = self.closed_at or time.monotonic()


@contextlib.contextmanager
def connected(trial: Trial, entrances: Sequence[Entrance]) -> Iterator[list[Client]]:
    """Connect a client of each kind to each node, through each entrance."""
    with contextlib.ExitStack() as stack:
        clients = _Clients(trial, stack)
        for entrance in entrances:
            clients.add(entrance)
        yield clients.all


class _Clients:
    def __init__(self, trial: Trial, stack: contextlib.ExitStack) -> None:
        self.all: Final[list[Client]] = []
        self._ended: Final = threading.Event()
        self._trial: Final = trial
        self._stack: Final = stack
        self._host: Final = trial.cluster.clients
        command = ["node", "--no-warnings", str(Path(__file__).with_name("listeners.js"))]
        variables = {**os.environ, "NODE_PATH": str(MODULES), "NODE_TLS_REJECT_UNAUTHORIZED": "0"}
        with self._host.inside():
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables)
        self._javascript: Final = stack.enter_context(process)
        self._start_thread(self._read_reports)
        stack.callback(process.kill)

    def add(self, entrance: Entrance) -> None:
        kinds: dict[str, Callable[[Client], None]] = {
            "Autobahn|JS": self._open_javascript,
            "wampy.js": self._open_javascript,
            "paho-mqtt": self._open_paho,
            PINGING: partial(self._open_paho, keepalive_s=5),
            "sender": partial(self._open_sender, delay_s=0),
            LATE_SENDER: partial(self._open_sender, delay_s=4),
        }
        for kind, connect in kinds.items():
            for address in entrance.addresses:
                client = Client(kind, entrance, address)
                self.all.append(client)
                connect(client)
                assert client.joined.wait(WAIT_S), f"{kind} did not join through {entrance.name}"

    def _start_thread(self, function: Callable[[], None]) -> None:
        thread = threading.Thread(target=function, daemon=True)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(self._ended.set)

    def _open_javascript(self, client: Client) -> None:
        scheme = "wss" if client.entrance.has_tls else "ws"
        url = f"{scheme}://{client.address}:{CLIENT_PORT}/ws"
        print(self.all.index(client), client.kind, url, file=self._javascript.stdin, flush=True)

    def _read_reports(self) -> None:
        assert self._javascript.stdout
        for line in self._javascript.stdout:
            number, event = line.split()
            if event == "joined":
                self.all[int(number)].joined.set()
            else:
                self.all[int(number)].on_close()

    def _open_paho(self, client: Client, keepalive_s: int = 60) -> None:
        """The default of `keepalive_s` is paho's."""
        transport: Final = "websockets" if client.entrance.has_only_http else "tcp"
        device = paho.Client(CallbackAPIVersion.VERSION2, transport=transport)
        device.ws_set_options("/ws")
        if client.entrance.has_tls:
            device.tls_set_context(trusting_context())
        device.on_connect = lambda *_: client.joined.set()
        device.on_disconnect = client.on_close
        with self._host.inside():
            device.connect(client.address, CLIENT_PORT, keepalive_s)

        def run() -> None:
            while not (self._ended.is_set() or client.closed_at):
                device.loop()
            device.disconnect()

        self._start_thread(run)

    def _open_sender(self, client: Client, delay_s: float) -> None:
        session = self._stack.enter_context(client.entrance.join(self._host, client.address))
        self._start_thread(partial(self._send, client, session, delay_s))
        client.joined.set()

    def _send(self, client: Client, session: Session, delay_s: float) -> None:
        """Publish twice a second, from `delay_s` after the fault's beginning."""
        try:
            while not self._ended.is_set():
                if time.monotonic() > self._trial.began + delay_s:
                    session.start(PUBLISH, {}, "test.unheard")
                with contextlib.suppress(TimeoutError):
                    session.connection.receive(0.5)
        except (OSError, ConnectionEndedError):
            client.on_close()
