"""Lines of the tests' proxy that know some HTTP or WAMP. `tests.chaos.proxy.running` runs one."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable
from typing import Final

from tests.chaos.proxy import End, Line, Send

_LENGTH: Final = re.compile(rb"\r\ncontent-length: *([0-9]+)", re.IGNORECASE)


class CompanyProxy(Line):
    """An HTTP forward proxy. It connects each client to `port`, whatever host it names, or sends it `answer`."""

    def __init__(self, port: int, answer: bytes | None = None) -> None:
        super().__init__(port)
        self._answer: Final = answer
        self.address: Final = f"127.0.0.1:{self.port}"
        self.asked: Final[list[str]] = []  # heads of requests

    async def dial(self, client: End) -> End:
        self.asked.append((await client.reader.readuntil(b"\r\n\r\n")).decode())
        client.writer.write(self._answer or b"HTTP/1.1 200 Connection established\r\n\r\n")
        if self._answer:
            raise ConnectionRefusedError
        return await super().dial(client)


class LosingProxy(Line):
    """An HTTP proxy that loses some answers on reused connections, where a browser silently repeats its request."""

    def __init__(self, port: int, loses: Callable[[bytes], bool]) -> None:
        super().__init__(port)
        self._loses: Final = loses
        self.lost = 0

    async def forward(self, source: End, send: Send) -> None:
        is_used = False
        while source.is_server:
            head = await source.reader.readuntil(b"\r\n\r\n")
            answer = head + await source.reader.readexactly(int(length[1]) if (length := _LENGTH.search(head)) else 0)
            if is_used and self._loses(answer):
                self.lost += 1
                return
            await send(answer)
            is_used = True
        await super().forward(source, send)


class BreakingLine(Line):
    """A proxy for WebSocket clients that breaks their connections at chosen messages of the router."""

    def __init__(self, port: int, breaks_at: Iterable[bytes] = (), *, is_old: bool = False) -> None:
        super().__init__(port)
        self.url: Final = f"ws://127.0.0.1:{self.port}/ws"
        self.breaks_at = list(breaks_at)  # lose the router's next message that contains the first of these, and break
        self._is_old: Final = is_old  # hide `ordered` in results, like a node that does not know it
        self.positions = 0  # answers to wampha.history.position on the current connection
        self.bytes_max = math.inf  # from the router, before each connection breaks

    async def forward(self, source: End, send: Send) -> None:
        if not source.is_server:
            await super().forward(source, send)
            return
        self.positions = passed = 0
        while data := await source.reader.read(1 << 16):
            passed += len(data)
            if passed > self.bytes_max or self._loses(data):
                return
            await send(data.replace(b'"ordered"', b'"unknown"') if self._is_old else data)

    def _loses(self, data: bytes) -> bool:
        self.positions += b'"position"' in data and b'"more"' not in data
        return bool(self.breaks_at and self.breaks_at[0] in data and self.breaks_at.pop(0))
