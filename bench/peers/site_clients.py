"""The clients of `sites.py`, for WAMP and for NATS. Each counts its events and results, and echoes calls."""

from __future__ import annotations

import asyncio
import json
from typing import Any, Final, Protocol

from websockets.asyncio.client import ClientConnection, connect
from websockets.typing import Subprotocol

from tests.support.nodes import REALM
from tests.support.wampclient import CALL, EVENT, HELLO, INVOCATION, PUBLISH, REGISTER, RESULT, SUBSCRIBE, YIELD

TOPIC: Final = "sensor.reading"
PROCEDURE: Final = "office.check"
_HOST: Final = "127.0.0.1"
_ROLES: Final[dict[str, Any]] = {role: {} for role in ("publisher", "subscriber", "caller", "callee")}
_WORDS_WITH_REPLY: Final = 5  # in the first line of a NATS message that is a request


class SiteClient(Protocol):
    received: int  # events and results

    async def open(self, port: int, *, is_at_hub: bool) -> None:
        """Connect. At the hub, also subscribe to `TOPIC`, and serve `PROCEDURE`."""

    async def read(self) -> None:
        """Handle messages until the connection ends."""

    async def publish(self, payload: dict[str, Any]) -> None: ...

    async def call(self, payload: dict[str, Any]) -> None: ...


class WampClient:
    """A client with WebSocket and JSON."""

    _socket: ClientConnection

    def __init__(self) -> None:
        self.received = 0
        self._request = 0

    async def open(self, port: int, *, is_at_hub: bool) -> None:
        url = f"ws://{_HOST}:{port}/ws"
        self._socket = await connect(url, subprotocols=[Subprotocol("wamp.2.json")], proxy=None, compression=None)
        await self._socket.send(json.dumps([HELLO, REALM, {"roles": _ROLES}]))
        await self._socket.recv()
        if is_at_hub:
            await self._send(SUBSCRIBE, TOPIC)
            await self._send(REGISTER, PROCEDURE)

    async def read(self) -> None:
        async with self._socket:
            async for text in self._socket:
                message = json.loads(text)
                if message[0] in (EVENT, RESULT):
                    self.received += 1
                elif message[0] == INVOCATION:
                    await self._socket.send(json.dumps([YIELD, message[1], {}, message[4]]))

    async def publish(self, payload: dict[str, Any]) -> None:
        await self._send(PUBLISH, TOPIC, [payload])

    async def call(self, payload: dict[str, Any]) -> None:
        await self._send(CALL, PROCEDURE, [payload])

    async def _send(self, kind: int, *rest: Any) -> None:
        self._request += 1
        await self._socket.send(json.dumps([kind, self._request, {}, *rest]))


class NatsClient:
    """A client with NATS's own protocol. A call is a request with a reply subject."""

    _reader: asyncio.StreamReader
    _writer: asyncio.StreamWriter

    def __init__(self) -> None:
        self.received = 0
        self._request = 0

    async def open(self, port: int, *, is_at_hub: bool) -> None:
        self._reader, self._writer = await asyncio.open_connection(_HOST, port)
        self._writer.write(b'CONNECT {"verbose":false}\r\n')
        for number, subject in enumerate((TOPIC, PROCEDURE) if is_at_hub else ("inbox.*",)):
            self._writer.write(f"SUB {subject} {number}\r\n".encode())

    async def read(self) -> None:
        try:
            while words := (await self._reader.readline()).split():
                if words[0] == b"PING":
                    self._writer.write(b"PONG\r\n")
                elif words[0] == b"MSG":
                    self._on_message(words, await self._reader.readexactly(int(words[-1]) + 2))
        finally:
            self._writer.close()

    def _on_message(self, words: list[bytes], body: bytes) -> None:
        if len(words) == _WORDS_WITH_REPLY:
            self._writer.write(b"PUB %b %b\r\n%b" % (words[3], words[4], body))
        else:
            self.received += 1

    async def publish(self, payload: dict[str, Any]) -> None:
        self._send(TOPIC, payload)

    async def call(self, payload: dict[str, Any]) -> None:
        self._request += 1
        self._send(f"{PROCEDURE} inbox.{self._request}", payload)

    def _send(self, subjects: str, payload: dict[str, Any]) -> None:
        body = json.dumps(payload)
        self._writer.write(f"PUB {subjects} {len(body)}\r\n{body}\r\n".encode())
