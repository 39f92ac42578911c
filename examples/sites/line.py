"""The network between a ship and the hub: a TCP relay on this machine that the user can cut."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

_HOST: Final = "127.0.0.1"


class Line:
    """A relay to the hub. While it is cut, it closes every connection."""

    def __init__(self, hub_url: str) -> None:
        self._writers: Final[set[asyncio.StreamWriter]] = set()  # both ends of each connection
        self._hub_port: Final = urlsplit(hub_url).port
        self._is_cut = False

    async def open(self) -> str:
        """Start listening, and return the URL at which a ship reaches the hub."""
        server = await asyncio.start_server(self._relay, _HOST, 0)
        return f"ws://{_HOST}:{server.sockets[0].getsockname()[1]}/ws"

    def cut(self) -> None:
        self._is_cut = True
        for writer in self._writers:
            writer.transport.abort()

    def mend(self) -> None:
        self._is_cut = False

    async def _relay(self, from_ship: asyncio.StreamReader, to_ship: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):  # Python 3.11 logs the cancellation at the program's end
            if not self._is_cut:
                from_hub, to_hub = await asyncio.open_connection(_HOST, self._hub_port)
                await asyncio.gather(self._copy(from_ship, to_hub), self._copy(from_hub, to_ship))
        to_ship.close()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        try:
            while not self._is_cut and (data := await reader.read(65536)):
                writer.write(data)
                await writer.drain()
        finally:
            self._writers.remove(writer)
            writer.close()
