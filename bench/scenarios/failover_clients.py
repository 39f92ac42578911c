"""The client libraries of `failover.py` behind one interface. Most leave a silent node after 6 to 8 s."""

from __future__ import annotations

import asyncio
import logging
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from autobahn.asyncio.component import Component
from autobahn.exception import Disconnected
from autobahn.wamp.exception import Error
from autobahn.wamp.protocol import ApplicationSession
from autobahn.wamp.types import PublishOptions, RegisterOptions

from bench.rig.routers import REPOSITORY, output
from tests.support.nodes import REALM

PLAIN: Final = "plain"
STORED: Final = "stored"
CALL: Final = "call"
LOGIN: Final = "bench"  # the name and the ticket; only a client that logs in can give its events keys
STREAM: Final = "S"
NATS_PY_VERSION: Final = "2.16.0"
WORK_S: Final = 0.1  # a procedure takes this long, so that a failure meets running calls
PING_S: Final = 2  # as in Wampha's packages
PINGS_MISSED: Final = 3
ATTEMPT_S: Final = 1.0  # the wait for an answer, if the server may drop a request without notice
_NATS_PY: Final = REPOSITORY / "bench" / ".nats-client" / NATS_PY_VERSION


def install_nats_py() -> None:
    """Make NATS's own Python client importable. Raises BenchError if pip fails."""
    if not _NATS_PY.exists():
        output(sys.executable, "-m", "pip", "install", "--quiet", "--target", _NATS_PY, f"nats-py=={NATS_PY_VERSION}")
    sys.path.append(str(_NATS_PY))


class Client(ABC):
    """A client that receives events on `plain.NAME` and `stored.NAME`, and answers `call.NAME`."""

    errors: tuple[type[Exception], ...]  # that a failover may cause in `send`
    catches_up = True  # it fetches the stored events that it has missed

    def __init__(self, name: str, addresses: Sequence[str], on_event: Callable[[str, int], None]) -> None:
        """It tries the `addresses` in order. `on_event` gets each event's kind and number."""
        self.name: Final = name
        self._addresses: Final = addresses
        self._on_event: Final = on_event

    @abstractmethod
    async def open(self) -> None:
        """Connect, subscribe and register."""

    @abstractmethod
    async def send(self, kind: str, receiver: str, number: int) -> None:
        """Publish or call once. Wait for a call's result, and for a stored event's acknowledgement."""

    @abstractmethod
    async def close(self) -> None:
        """Disconnect."""


async def _work(_: object) -> None:
    await asyncio.sleep(WORK_S)


class PackageClient(Client):
    """Wampha's Python package, with its defaults."""

    heartbeat_s: float = PING_S

    async def open(self) -> None:
        import wampha_client.asyncio  # noqa: PLC0415 - it is not installed

        self.errors = (wampha_client.WampError,)
        urls = [f"ws://{address}/ws" for address in self._addresses]
        self._client = wampha_client.asyncio.Client(
            urls, realm=REALM, authid=LOGIN, ticket=LOGIN, proxy=False, heartbeat_s=self.heartbeat_s
        )
        self._client.start()
        for kind in (PLAIN, STORED):
            await self._client.subscribe(f"{kind}.{self.name}", self._receive, on_missed=lambda: None).ready()
        await self._client.register(f"{CALL}.{self.name}", _work, replace=True).ready()

    def _receive(self, event: Any) -> None:
        self._on_event(*event.args)

    async def send(self, kind: str, receiver: str, number: int) -> None:
        if kind == CALL:
            await self._client.call(f"{kind}.{receiver}", number, repeatable=True)
        else:
            await self._client.publish(f"{kind}.{receiver}", kind, number)

    async def close(self) -> None:
        await self._client.close()


class AutobahnClient(Client):
    """Autobahn's `Component`, with the fixes of docs/build/libraries.md. Requests wait while it has no session."""

    errors = (Error, Disconnected, TimeoutError)
    catches_up = False
    attempt_s: float | None = None
    ping_s = PING_S
    ping_timeout_s = PING_S * PINGS_MISSED

    async def open(self) -> None:
        logging.getLogger("autobahn").setLevel(logging.CRITICAL)  # it logs each lost connection and canceled call
        pings = {"autoPingInterval": self.ping_s, "autoPingTimeout": self.ping_timeout_s}
        settings = {"max_retries": -1, "max_retry_delay": 1, "serializers": ["json"], "options": pings}
        transports = [{"url": f"ws://{address}/ws", **settings} for address in self._addresses]
        self._joined = asyncio.Event()
        self._component = Component(transports=transports, realm=REALM)
        self._component.on("join", self._join)
        self._component.on("leave", self._leave)
        self._done = self._component.start(asyncio.get_running_loop())
        await self._joined.wait()

    async def _join(self, session: ApplicationSession, _details: object) -> None:
        self._session = session
        await asyncio.gather(
            session.subscribe(self._on_event, f"{PLAIN}.{self.name}"),
            session.subscribe(self._on_event, f"{STORED}.{self.name}"),
            session.register(_work, f"{CALL}.{self.name}", RegisterOptions(force_reregister=True)),
        )
        self._joined.set()

    def _leave(self, session: ApplicationSession, _details: object) -> None:
        self._joined.clear()
        ApplicationSession.onDisconnect(session)  # fails the pending requests

    async def send(self, kind: str, receiver: str, number: int) -> None:
        await self._joined.wait()
        uri = f"{kind}.{receiver}"
        if kind == PLAIN:
            self._session.publish(uri, kind, number)
            return
        if kind == CALL:
            answer = self._session.call(uri, number)
        else:
            answer = self._session.publish(uri, kind, number, options=PublishOptions(acknowledge=True))
        answer.add_done_callback(asyncio.Future.exception)  # or asyncio would log an error that follows the timeout
        await asyncio.wait_for(asyncio.shield(answer), self.attempt_s)

    async def close(self) -> None:
        self._component.stop()
        await self._done


class ImpatientPackageClient(PackageClient):
    """The package with the heartbeat that the manual gives for `cluster.dead_after_s`."""

    heartbeat_s = 0.5


class ImpatientAutobahnClient(AutobahnClient):
    """Autobahn with the pings that the manual gives for `cluster.dead_after_s`."""

    ping_s = 1
    ping_timeout_s = 1


class CrossbarClient(AutobahnClient):
    """Autobahn with a timeout, because a call over a dead router link may get no answer."""

    attempt_s = ATTEMPT_S


class NatsPyClient(Client):
    """nats-py. Stored events have message ids, and arrive through a durable consumer with three replicas."""

    async def open(self) -> None:
        import nats  # noqa: PLC0415 - `install_nats_py` runs first

        self.errors = (nats.errors.Error,)
        self._answers: list[asyncio.Task[None]] = []
        self._connection = nats.NATS()
        await self._connection.connect(
            [f"nats://{address}" for address in self._addresses],
            dont_randomize=True,
            ping_interval=PING_S,
            max_outstanding_pings=PINGS_MISSED,
            lame_duck_mode_cb=self._connection.force_reconnect,
            error_cb=self._ignore,
        )
        self._stream = self._connection.jetstream()
        consumer = nats.js.api.ConsumerConfig(ack_wait=ATTEMPT_S)
        await self._stream.subscribe(f"{STORED}.{self.name}", cb=self._receive, durable=self.name, config=consumer)
        await self._connection.subscribe(f"{PLAIN}.{self.name}", cb=self._receive)
        await self._connection.subscribe(f"{CALL}.{self.name}", cb=self._start_answer)
        await self._connection.flush()

    async def _ignore(self, _error: Exception) -> None:
        """Keep the library from logging each lost connection."""

    async def _receive(self, message: Any) -> None:
        self._on_event(message.subject.partition(".")[0], int(message.data))

    async def _start_answer(self, request: Any) -> None:
        """Answer in a task, because the library would run one handler at a time."""
        self._answers.append(asyncio.create_task(self._answer(request)))

    async def _answer(self, request: Any) -> None:
        await _work(request)
        with suppress(*self.errors):
            await request.respond(b"")

    async def send(self, kind: str, receiver: str, number: int) -> None:
        subject = f"{kind}.{receiver}"
        body = b"%d" % number
        if kind == CALL:
            await self._connection.request(subject, body, ATTEMPT_S)
        elif kind == STORED:
            await self._stream.publish(subject, body, ATTEMPT_S, headers={"Nats-Msg-Id": f"{subject}.{number}"})
        else:
            await self._connection.publish(subject, body)

    async def close(self) -> None:
        await self._connection.close()
