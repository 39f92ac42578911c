"""The tests' TCP proxy. It delays, trickles or silently drops data, for kernels that cannot emulate a bad link.

It sits between nodes, which dial their peers through a listener on their own host, or in front of a local port.
For other behaviour, a subclass of `Line` overrides the hooks `dial` and `forward`.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import ssl
import struct
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from dataclasses import dataclass
from typing import Any, Final

from tests.chaos.namespaces import Host

CHUNK: Final = 16 * 1024
_SLOW_CHUNK: Final = 1000  # on a line that needs more than a tenth of a second for a whole chunk
HELD_BYTES_MAX: Final = 1024 * 1024  # per direction; then the proxy stops reading, like a saturated link
_AT_ONCE: Final = struct.pack("ii", 1, 0)  # SO_LINGER value that closes with a reset


@dataclass(frozen=True)
class Weather:
    """The network conditions of a line, in each direction."""

    delay_s: float = 0.0
    jitter_s: float = 0.0  # added to the delay, evenly distributed; the order is kept
    bytes_per_s: float = 0.0  # 0: no limit
    swallows: bool = False  # drop all bytes and the close: a half-open connection
    refuses: bool = False  # end each connection at its next data
    breaks_after_s: float | None = None  # the lifetime of a new connection


FAIR: Final = Weather()
Send = Callable[[bytes], Awaitable[None]]


@dataclass
class End:
    """The proxy's connection to a client or to its server."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    is_server: bool
    is_half_closed: bool = False


class Line:
    """A route from a listener on one host to an address. Changes to its `Weather` also affect open connections.

    A hook closes both connections with an `OSError`, and resets them with `ConnectionAbortedError`.
    """

    half_open_s = 0.0  # the time for which one direction may outlast the other
    tls: ssl.SSLContext | None = None  # of the listener

    def __init__(self, port: int = 0, address: str = "127.0.0.1", source: Host | None = None, seed: int = 0) -> None:
        """`port` and `address` are the server's. `source` is the host of the node that dials, or None for loopback."""
        self.weather = FAIR
        self.accepted = 0
        self.errors: Final[list[Exception]] = []  # of the hooks
        self._source: Final = source
        self._target: Final = (address, port)
        self._chance: Final = random.Random(seed)
        with source.inside() if source else contextlib.nullcontext():
            self._socket: Final = socket.create_server(("127.0.0.1", 0))
        self.port: Final[int] = self._socket.getsockname()[1]
        self._connections: Final[set[asyncio.Task[Any]]] = set()

    async def dial(self, client: End) -> End:
        """Hook: return the connection to the server of a new client."""
        return await connect(self._target, self._source)

    async def forward(self, source: End, send: Send) -> None:
        """Hook: pass one direction's data to `send`. A return or `EOFError` closes the connections after that data."""
        while data := await source.reader.read(_SLOW_CHUNK if 0 < self.weather.bytes_per_s < 10 * CHUNK else CHUNK):
            await send(data)

    def hang_up(self) -> None:
        """End all open connections. Call this outside the proxy's thread."""
        _run(self._end_connections(), self._server.get_loop())

    async def open(self) -> None:
        """Start accepting connections."""
        self._server = await asyncio.start_server(self._accepted, sock=self._socket, ssl=self.tls, backlog=512)

    async def close(self) -> None:
        """Stop accepting, and close all connections."""
        self._server.get_loop().remove_reader(self._socket)
        for _ in range(5):  # an accepted socket needs some iterations to reach `_accepted`
            await asyncio.sleep(0)
        self._server.close()
        await self._end_connections()

    async def _end_connections(self) -> None:
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task, ends = asyncio.current_task(), [End(reader, writer, is_server=False)]
        assert task
        self._connections.add(task)
        try:
            if not self.weather.refuses:
                self.accepted += 1
                async with asyncio.timeout(self.weather.breaks_after_s):
                    await self._carry(ends)
        except* ConnectionAbortedError:
            for each in ends:
                each.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
                each.writer.transport.abort()
        except* asyncio.CancelledError:
            for each in ends:
                each.writer.transport.abort()
        except* (OSError, EOFError):
            pass
        except* Exception as error:
            self.errors.append(error)
        self._connections.discard(task)
        for each in ends:
            each.writer.close()

    async def _carry(self, ends: list[End]) -> None:
        """Add the server's end to the client's, and forward both directions."""
        ends.append(await self.dial(ends[0]))
        for each in ends:
            if not each.writer.is_closing():
                each.writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        async with asyncio.TaskGroup() as both:
            both.create_task(self._pump(*ends))
            both.create_task(self._pump(*reversed(ends)))

    async def _pump(self, source: End, target: End) -> None:
        """Forward one direction until it ends. Data waits in a queue until it is due."""
        held: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(HELD_BYTES_MAX // CHUNK)
        loop, sender, due = asyncio.get_running_loop(), asyncio.create_task(self._send(held, target.writer)), 0.0

        async def send(data: bytes) -> None:
            nonlocal due
            weather = self.weather
            if weather.refuses or sender.done():
                raise ConnectionResetError
            if not weather.swallows:
                due = max(due, loop.time() + weather.delay_s + self._chance.uniform(0.0, weather.jitter_s))
                if weather.bytes_per_s:
                    due += len(data) / weather.bytes_per_s
                await held.put((due, data))

        try:
            with contextlib.suppress(EOFError):
                await self.forward(source, send)
            await send(b"")
            await sender
        finally:
            sender.cancel()
        if self.half_open_s and not source.is_half_closed:
            target.is_half_closed = True
            target.writer.write_eof()
            await asyncio.sleep(self.half_open_s)
        raise ConnectionResetError  # one direction has ended, so end the other

    async def _send(self, held: asyncio.Queue[tuple[float, bytes]], writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        while True:
            due, data = await held.get()
            await asyncio.sleep(max(0.0, due - loop.time()))
            if self.weather.swallows:
                continue
            if not data:
                return
            writer.write(data)
            await writer.drain()


async def connect(address: tuple[str, int], host: Host | None = None, tls: ssl.SSLContext | None = None) -> End:
    """Connect to a server, from this host or from the test's own."""
    with host.inside() if host else contextlib.nullcontext():
        connection = socket.socket()
    connection.setblocking(False)
    try:
        await asyncio.get_running_loop().sock_connect(connection, address)
    except BaseException:
        connection.close()
        raise
    streams = await asyncio.open_connection(sock=connection, ssl=tls, server_hostname=address[0] if tls else None)
    return End(*streams, is_server=True)


class Proxy:
    """All lines of a cluster or a test, in a thread of its own. Use as a context manager."""

    def __init__(self) -> None:
        self._loop: Final = asyncio.new_event_loop()
        self._thread: Final = threading.Thread(target=self._loop.run_forever, daemon=True)
        self.lines: Final[dict[tuple[str, str], Line]] = {}  # (dialling node, dialled node) -> line
        self._thread.start()

    def __enter__(self) -> Proxy:
        return self

    def __exit__(self, *_: object) -> None:
        for line in self.lines.values():
            _run(line.close(), self._loop)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        assert not (errors := [error for line in self.lines.values() for error in line.errors]), errors

    def run[Kind: Line](self, line: Kind, pair: tuple[str, str] | None = None) -> Kind:
        """Open a line, and close it with the proxy."""
        self.lines[pair or (f"client{len(self.lines)}", "")] = line
        _run(line.open(), self._loop)
        return line

    def add(self, pair: tuple[str, str], source: Host | None, target: tuple[str, int]) -> Line:
        """Add a line from a host to an address."""
        return self.run(Line(target[1], target[0], source, seed=len(self.lines)), pair)

    def before(self, port: int, weather: Weather) -> Line:
        """Add a line to a local port."""
        line = self.add((f"client{len(self.lines)}", str(port)), None, ("127.0.0.1", port))
        line.weather = weather
        return line

    def set(self, weather: Weather, *names: str) -> None:
        """Apply these conditions to all lines between the given nodes, or to all lines if none are given."""
        for pair, line in self.lines.items():
            if not names or set(pair) <= set(names):
                line.weather = weather


@contextlib.contextmanager
def running[Kind: Line](line: Kind) -> Iterator[Kind]:
    """Run a single line during the block."""
    with Proxy() as proxy:
        yield proxy.run(line)


def _run(work: Coroutine[Any, Any, None], loop: asyncio.AbstractEventLoop) -> None:
    asyncio.run_coroutine_threadsafe(work, loop).result(10)
