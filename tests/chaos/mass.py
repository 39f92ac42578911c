"""Thousands of clients in one thread, over RawSocket and JSON: sessions on asyncio, and sockets that never read."""

from __future__ import annotations

import asyncio
import itertools
import resource
import socket
import time
from collections.abc import Callable, Coroutine
from typing import Any, Final

import msgspec

from tests.chaos.namespaces import Host
from tests.chaos.nodes import CLIENT_PORT, HostCluster, HostNode
from tests.chaos.probes import request_of
from tests.support import wampclient as wamp
from tests.support.rawclients import RAW_JSON, RAW_MESSAGE, RAW_PING, RAW_PONG, raw_frame
from tests.support.wampclient import AnsweredError, ConnectionEndedError

GREETING: Final = bytes((0x7F, 0xF0 | RAW_JSON, 0, 0))
_ENCODE: Final = msgspec.json.Encoder().encode
_DECODE: Final = msgspec.json.Decoder().decode
HELLO: Final = raw_frame(_ENCODE([wamp.HELLO, "realm1", {"roles": wamp.ROLES}]))
PING: Final = raw_frame(b"", RAW_PING)  # a node pings only clients that have sent one
FAILURES: Final = (OSError, ConnectionEndedError, AnsweredError)  # of a login or request


class MassSession(asyncio.Protocol):
    """A session that echoes the arguments of each INVOCATION, and passes each EVENT to `on_event`."""

    def __init__(self, on_event: Callable[[list[Any]], None] | None = None) -> None:
        self.id = 0
        self.joined: Final[asyncio.Future[None]] = asyncio.get_running_loop().create_future()
        self.ended: Final[asyncio.Future[float]] = asyncio.get_running_loop().create_future()  # end time
        self._on_event: Final = on_event
        self._transport: asyncio.Transport
        self._buffer = bytearray()
        self._greeted = False
        self._numbers: Final = itertools.count(1)
        self._waiting: Final[dict[int, asyncio.Future[list[Any]]]] = {}  # request -> its answer

    def request(self, code: int, *rest: Any) -> asyncio.Future[list[Any]]:
        """Send a request; the future is its answer, AnsweredError or ConnectionEndedError."""
        number = next(self._numbers)
        answer: asyncio.Future[list[Any]] = asyncio.get_running_loop().create_future()
        if self.ended.done():
            answer.set_exception(ConnectionEndedError())
            return answer
        self._waiting[number] = answer
        self._send([code, number, *rest])
        return answer

    def tell(self, code: int, *rest: Any) -> None:
        """Send a request that has no answer."""
        self._send([code, next(self._numbers), *rest])

    async def leave(self) -> None:
        """Send GOODBYE, wait for the answer, and close."""
        if not self.ended.done():
            self._send([wamp.GOODBYE, {}, "wamp.close.close_realm"])
            await asyncio.wait([self.ended], timeout=5)
        self.drop()

    def drop(self) -> None:
        """Close without GOODBYE."""
        self._transport.close()

    def _send(self, message: list[Any]) -> None:
        self._transport.write(raw_frame(_ENCODE(message)))

    # ---- asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        transport.write(GREETING)

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        if not self._greeted:
            if len(self._buffer) < len(GREETING):
                return
            del self._buffer[: len(GREETING)]
            self._greeted = True
            self._transport.write(HELLO)
        while len(self._buffer) >= 4:
            size = 4 + int.from_bytes(self._buffer[1:4], "big")
            if len(self._buffer) < size:
                return
            kind, payload = self._buffer[0], bytes(self._buffer[4:size])
            del self._buffer[:size]
            if kind == RAW_MESSAGE:
                self._received(_DECODE(payload))
            elif kind == RAW_PING:
                self._transport.write(raw_frame(payload, RAW_PONG))

    def connection_lost(self, exc: Exception | None) -> None:
        self._end()

    # ---- WAMP

    def _received(self, message: list[Any]) -> None:
        code = message[0]
        if code == wamp.EVENT:
            if self._on_event:
                self._on_event(message)
        elif code == wamp.INVOCATION:
            self._send([wamp.YIELD, message[1], {}, *message[4:]])
        elif request := request_of(message):
            self._answered(self._waiting.pop(request), message)
        elif code == wamp.WELCOME:
            self.id = message[1]
            self.joined.set_result(None)
        else:  # GOODBYE or ABORT
            self._end()
            self._transport.close()

    def _answered(self, answer: asyncio.Future[list[Any]], message: list[Any]) -> None:
        if answer.done():
            return  # the request is no longer awaited
        if message[0] == wamp.ERROR:
            answer.set_exception(AnsweredError(message))
        else:
            answer.set_result(message)

    def _end(self) -> None:
        if self.ended.done():
            return
        self.ended.set_result(time.monotonic())
        waiting = list(self._waiting.values())
        self._waiting.clear()
        for answer in [*waiting, self.joined]:
            if not answer.done():
                answer.set_exception(ConnectionEndedError())
                answer.exception()  # mark it as retrieved, so that asyncio does not warn


async def join(node: HostNode, limit_s: float, on_event: Callable[[list[Any]], None] | None = None) -> MassSession:
    """Open a session on a node within `limit_s`. Raises OSError, ConnectionEndedError or TimeoutError."""
    return await join_at(node.host.address, CLIENT_PORT, limit_s, on_event)


async def join_at(
    address: str, port: int, limit_s: float, on_event: Callable[[list[Any]], None] | None = None
) -> MassSession:
    """Open a session like `join`, on any router that speaks RawSocket with JSON."""
    session: MassSession | None = None
    try:
        async with asyncio.timeout(limit_s):
            _, session = await asyncio.get_running_loop().create_connection(
                lambda: MassSession(on_event), address, port
            )
            await session.joined
    except BaseException:
        if session:
            session.drop()
        raise
    return session


def dial(host: Host, node: HostNode, port: int = CLIENT_PORT) -> socket.socket:
    """Connect to a node from a host."""
    with host.inside():
        return socket.create_connection((node.host.address, port), wamp.WAIT_S)


def deaf(connection: socket.socket, *topics: str) -> socket.socket:
    """Open a session on a new connection, and subscribe to topics. It never reads again."""
    subscribes = (raw_frame(_ENCODE([wamp.SUBSCRIBE, 1 + at, {}, topic])) for at, topic in enumerate(topics))
    connection.sendall(b"".join((GREETING, HELLO, *subscribes)))
    read_until(connection, f"[{wamp.SUBSCRIBED},{len(topics)},".encode())
    return connection


def read_until(connection: socket.socket, mark: bytes) -> None:
    """Discard the input until `mark` has arrived."""
    read = b""
    while mark not in read:
        data = connection.recv(65536)
        assert data, read
        read += data


def run_on_clients_host[Result](cluster: HostCluster, work: Coroutine[Any, Any, Result]) -> Result:
    """Run `work` in a loop whose sockets belong to the host of the clients."""
    with cluster.clients.inside():
        return asyncio.run(work)


def allow_descriptors(count: int) -> None:
    """Allow `count` open files in this process and its children. Raises ValueError if that is not permitted."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < count:
        resource.setrlimit(resource.RLIMIT_NOFILE, (count, max(hard, count)))
