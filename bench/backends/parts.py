"""Start copies and HAProxy on loopback, and call through them."""

import asyncio
import contextlib
import itertools
import json
import math
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Final, NamedTuple, Protocol

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed
from websockets.typing import Subprotocol

from bench.rig.brokers import answers, require
from bench.rig.errors import BenchError
from bench.rig.process import Peer, Server, running
from bench.rig.routers import REPOSITORY
from tests.support.nodes import REALM, START_S
from tests.support.wampclient import CALL, ERROR, HELLO, RESULT

_HAPROXY: Final = """
global
    maxconn 1000
defaults
    mode http
    timeout connect 5s
    timeout client 60s
    timeout server 60s
listen calls
    bind 127.0.0.1:{port}
    option httpchk
    balance {balance}
    default-server check maxconn {maxconn}
"""


class Arrival(NamedTuple):
    at_s: float
    node: int  # the caller's node
    work_s: float


class Callee(NamedTuple):
    """A session of a copy."""

    port: int
    procedure: str
    concurrency: int | None = None
    transport: str = "websocket"


class Copy(NamedTuple):
    process: asyncio.subprocess.Process
    http_port: int


class Callers(Protocol):
    async def call(self, arrival: Arrival) -> bool:
        """Return True if the call succeeds."""


class WampCallers:
    """One caller on each node. Like Autobahn's, they send no timeout, and never repeat a call."""

    def __init__(self, procedure: str) -> None:
        self._answers: Final[dict[int, asyncio.Future[bool]]] = {}  # request id -> the call has succeeded
        self._connections: Final[list[ClientConnection]] = []
        self._requests: Final = itertools.count(1)
        self._procedure: Final = procedure

    async def join(self, cluster: Sequence[Server], stack: contextlib.AsyncExitStack) -> WampCallers:
        for node in cluster:
            opening = connect(node.url, subprotocols=[Subprotocol("wamp.2.json")], compression=None, proxy=None)
            self._connections.append(connection := await stack.enter_async_context(opening))
            await connection.send(json.dumps([HELLO, REALM, {"roles": {"caller": {}}}]))
            await connection.recv()
            stack.callback(asyncio.create_task(self._read(connection)).cancel)
        return self

    async def call(self, arrival: Arrival) -> bool:
        request = next(self._requests)
        answer = self._answers[request] = asyncio.Future()
        await self._connections[arrival.node].send(json.dumps([CALL, request, {}, self._procedure, [arrival.work_s]]))
        return await asyncio.shield(answer)

    async def _read(self, connection: ClientConnection) -> None:
        with contextlib.suppress(ConnectionClosed):
            async for data in connection:
                code, *fields = json.loads(data)
                if code in (RESULT, ERROR):
                    self._answers.pop(fields[1] if code == ERROR else fields[0]).set_result(code == RESULT)


class HttpCallers(contextlib.ExitStack[None]):
    """A pool of persistent connections to HAProxy."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self._idle: Final[list[tuple[asyncio.StreamReader, asyncio.StreamWriter]]] = []
        self._port: Final = port

    async def call(self, arrival: Arrival) -> bool:
        reader, writer = self._idle.pop() if self._idle else await self._open()
        writer.write(f"GET /{arrival.work_s} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        if succeeded := (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200"):
            self._idle.append((reader, writer))
        return succeeded

    async def _open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        self.callback(writer.close)
        return reader, writer


async def play(callers: Callers, arrivals: Sequence[Arrival], timeout_s: float) -> list[float]:
    """Make each call at its time, without waiting for earlier ones. Return the durations; infinity is a failure."""

    async def timed(arrival: Arrival) -> float:
        with contextlib.suppress(OSError, EOFError, ConnectionClosed):
            if await asyncio.wait_for(callers.call(arrival), timeout_s):
                return time.monotonic() - began - arrival.at_s
        return math.inf

    began, calls = time.monotonic(), []
    for arrival in arrivals:
        await asyncio.sleep(began + arrival.at_s - time.monotonic())
        calls.append(asyncio.create_task(timed(arrival)))
    return await asyncio.gather(*calls)


@contextlib.asynccontextmanager
async def copy(callees: Sequence[Callee], slowdown: float = 1, slots: int = 1) -> AsyncIterator[Copy]:
    """Run a copy whose callees each work on `slots` calls at a time."""
    plan = {"realm": REALM, "callees": [each._asdict() for each in callees], "slowdown": slowdown, "slots": slots}
    command, pipe = (sys.executable, "-m", "bench.backends.copy", json.dumps(plan)), asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, cwd=REPOSITORY, stdin=pipe, stdout=pipe)
    try:
        assert process.stdout
        line = await asyncio.wait_for(process.stdout.readline(), START_S)
        if not line.strip().isdigit():
            raise BenchError("A copy of the backend could not register. See its error above.")
        yield Copy(process, int(line))
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@contextlib.contextmanager
def haproxy(copies: Sequence[Copy], balance: str, maxconn: int) -> Iterator[HttpCallers]:
    """Run HAProxy with HTTP checks at its default intervals. A `maxconn` of 0 is no limit."""
    peer = Peer("haproxy", lambda port: answers(port, b"GET /0 HTTP/1.1\r\nHost: localhost\r\n\r\n", b"HTTP/1.1 200"))
    servers = (f"    server copy{number} 127.0.0.1:{each.http_port}\n" for number, each in enumerate(copies))
    settings = _HAPROXY.format(port=peer.port, balance=balance, maxconn=maxconn) + "".join(servers)
    (peer.directory / "haproxy.cfg").write_text(settings)
    peer.command = [require("haproxy"), "-db", "-f", "haproxy.cfg"]
    with running([peer]), HttpCallers(peer.port) as callers:
        yield callers
