"""The interface of the clients in `failover.py`, Wampha's own client, and that of NATS."""

from __future__ import annotations

import asyncio
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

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
    may_hang = False  # its library leaves the requests of a lost connection pending forever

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


Library = Callable[[str, Sequence[str], Callable[[str, int], None]], Client]  # takes the arguments of `Client`


async def work(_: object) -> None:
    """Be the procedure of each client."""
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
        await self._client.register(f"{CALL}.{self.name}", work, replace=True).ready()

    def _receive(self, event: Any) -> None:
        self._on_event(*event.args)

    async def send(self, kind: str, receiver: str, number: int) -> None:
        if kind == CALL:
            await self._client.call(f"{kind}.{receiver}", number, repeatable=True)
        else:
            await self._client.publish(f"{kind}.{receiver}", kind, number)

    async def close(self) -> None:
        await self._client.close()


class ImpatientPackageClient(PackageClient):
    """The package with the heartbeat that the manual gives for `cluster.dead_after_s`."""

    heartbeat_s = 0.5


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
        await work(request)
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
