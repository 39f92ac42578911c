"""A proxy between clients and a router that tampers with their messages until a session is open."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any, Final

from tests.chaos.proxy import End, Line, Send, connect
from tests.support.rawclients import CLOSE, RAW_MESSAGE, TEXT, raw_frame, ws_frame
from tests.support.wampclient import NO_MASK

CHALLENGE: Final = 4
# Returns the message to forward or None to drop it, or raises an error to end the connection (see below).
Deed = Callable[[list[Any]], list[Any] | None]
Deeds = Mapping[int, Deed]  # by message code; other messages pass unchanged


def kept(message: list[Any]) -> None:
    """Drop the message."""


def reset(message: list[Any]) -> None:
    """Reset the connections of both client and router."""
    raise ConnectionAbortedError


def ended(message: list[Any]) -> None:
    """Close the connections of both client and router cleanly."""
    raise EOFError


class Meddler(Line):
    """A tampering line for JSON clients on either transport."""

    def __init__(self, port: int, deeds: Deeds, certificate: Path | None = None) -> None:
        """With `certificate` (a path without extension), the proxy uses TLS and presents it to both sides."""
        super().__init__(port)
        self._deeds: Final = deeds
        self._believing = None
        if certificate:
            self.tls, self._believing = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl._create_unverified_context()
            for context in (self.tls, self._believing):
                context.load_cert_chain(certificate.with_suffix(".pem"), certificate.with_suffix(".key"))
            self._believing.maximum_version = ssl.TLSVersion.TLSv1_2  # where tls-unique is defined

    async def dial(self, client: End) -> End:
        return await connect(self._target, tls=self._believing)

    async def forward(self, source: End, send: Send) -> None:
        """Tamper with messages up to the first one that is not a CHALLENGE."""
        head = await source.reader.readexactly(4)
        is_raw = head[0] == 0x7F
        await send(head if is_raw else head + await source.reader.readuntil(b"\r\n\r\n"))
        frame = raw_frame if is_raw else partial(ws_frame, mask=None if source.is_server else NO_MASK)
        message: list[Any] | None = [CHALLENGE]
        while message and message[0] == CHALLENGE:
            kind, payload = await _read_frame(source.reader, is_raw)
            if kind != (RAW_MESSAGE if is_raw else TEXT):  # a ping or its answer
                await send(frame(payload, kind))
                continue
            said = json.loads(payload)
            if message := self._deeds.get(said[0], list)(said):
                await send(frame(json.dumps(message).encode()))
        await super().forward(source, send)


async def _read_frame(reader: asyncio.StreamReader, is_raw: bool) -> tuple[int, bytes]:
    """Return the next frame's type and payload. Raises EOFError for a WebSocket close."""
    if is_raw:
        head = await reader.readexactly(4)
        return head[0], await reader.readexactly(int.from_bytes(head[1:], "big"))
    kind, size = await reader.readexactly(2)
    if kind & 0x0F == CLOSE:
        raise EOFError
    masked, size = divmod(size, 128)
    if size == 126:
        size = int.from_bytes(await reader.readexactly(2), "big")
    mask = await reader.readexactly(4) if masked else NO_MASK
    payload = await reader.readexactly(size)
    return kind & 0x0F, bytes(octet ^ key for octet, key in zip(payload, cycle(mask), strict=False))
