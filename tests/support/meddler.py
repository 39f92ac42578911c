"""A proxy between clients and a router that tampers with their messages until a session is open."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
import struct
import threading
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any, Final, TypeVar

from tests.support.rawclients import CLOSE, raw_frame, ws_frame
from tests.support.wampclient import NO_MASK

T = TypeVar("T")
CHALLENGE: Final = 4
# Returns the message to forward or None to drop it, or raises an error to end the connection (see below).
Deed = Callable[[list[Any]], list[Any] | None]
Deeds = Mapping[int, Deed]  # by message code; other messages pass unchanged
_AT_ONCE: Final = struct.pack("ii", 1, 0)  # SO_LINGER value that closes with a reset


def kept(message: list[Any]) -> None:
    """Drop the message."""


def reset(message: list[Any]) -> None:
    """Reset the connections of both client and router."""
    raise ConnectionAbortedError


def ended(message: list[Any]) -> None:
    """Close the connections of both client and router cleanly."""
    raise EOFError


class Meddler:
    """A tampering proxy for JSON clients on either transport. Use it as a context manager; it runs in a thread."""

    def __init__(self) -> None:
        self._loop: Final = asyncio.new_event_loop()
        self._thread: Final = threading.Thread(target=self._loop.run_forever)
        self._servers: Final[list[asyncio.Server]] = []
        self._connections: Final[set[asyncio.Task[None]]] = set()
        self._errors: Final[list[Any]] = []
        self._loop.set_exception_handler(lambda _, error: self._errors.append(error))

    def __enter__(self) -> Meddler:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._run(self._end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        assert not self._errors, self._errors

    def before(self, port: int, deeds: Deeds, certificate: Path | None = None) -> int:
        """Return a port that forwards to `port` and applies the tampering to each connection.

        With `certificate` (a path without extension), the proxy uses TLS and presents it to both sides.
        """
        shown = believing = None
        if certificate:
            shown, believing = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl._create_unverified_context()
            for context in (shown, believing):
                context.load_cert_chain(certificate.with_suffix(".pem"), certificate.with_suffix(".key"))
            believing.maximum_version = ssl.TLSVersion.TLSv1_2  # where tls-unique is defined
        accepted = partial(self._accepted, partial(asyncio.open_connection, "127.0.0.1", port, ssl=believing), deeds)
        server = self._run(asyncio.start_server(accepted, "127.0.0.1", 0, ssl=shown))
        self._servers.append(server)
        listening: int = server.sockets[0].getsockname()[1]
        return listening

    async def _accepted(
        self, connect: Any, deeds: Deeds, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task
        self._connections.add(task)
        onward, back = await connect()
        try:
            async with asyncio.TaskGroup() as both:
                both.create_task(_meddle(reader, back, deeds, NO_MASK))
                both.create_task(_meddle(onward, writer, deeds, None))
        except* ConnectionAbortedError:
            for each in (writer, back):
                each.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
                each.transport.abort()
        except* (OSError, EOFError):
            pass
        finally:
            self._connections.discard(task)
            writer.close()
            back.close()

    async def _end(self) -> None:
        for server in self._servers:
            server.close()
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(10)


def _passed_on(message: list[Any]) -> list[Any]:
    return message


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Forward all data until the stream ends, then end the other direction too."""
    while data := await reader.read(65536):
        writer.write(data)
        await writer.drain()
    raise EOFError


async def _meddle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, deeds: Deeds, mask: bytes | None) -> None:
    """Forward one direction. Tamper with messages up to the first one that is not a CHALLENGE."""
    head = await reader.readexactly(4)
    is_raw = head[0] == 0x7F
    writer.write(head if is_raw else head + await reader.readuntil(b"\r\n\r\n"))
    frame: Callable[[bytes], bytes] = raw_frame if is_raw else partial(ws_frame, mask=mask)
    message: list[Any] | None = [CHALLENGE]
    while message and message[0] == CHALLENGE:
        said = json.loads(await _payload(reader, is_raw))
        message = deeds.get(said[0], _passed_on)(said)
        if message:
            writer.write(frame(json.dumps(message).encode()))
    await _carry(reader, writer)


async def _payload(reader: asyncio.StreamReader, is_raw: bool) -> bytes:
    """Return the next frame's payload. Raises EOFError for a WebSocket close. Pings are not supported."""
    if is_raw:
        return await reader.readexactly(int.from_bytes((await reader.readexactly(4))[1:], "big"))
    kind, size = await reader.readexactly(2)
    if kind & 0x0F == CLOSE:
        raise EOFError
    masked, size = divmod(size, 128)
    if size == 126:
        size = int.from_bytes(await reader.readexactly(2), "big")
    mask = await reader.readexactly(4) if masked else NO_MASK
    return bytes(octet ^ key for octet, key in zip(await reader.readexactly(size), cycle(mask), strict=False))
