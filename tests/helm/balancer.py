"""A TCP load balancer that forwards a loopback port into the containers' network namespace.

Like a Kubernetes Service, it sends each new connection to the next current target. Open connections stay with their
target, even if it is removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
import threading
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Final

from tests.chaos.namespaces import Host
from tests.support.wampclient import Session

_CHUNK: Final = 1 << 16
_DIAL_S: Final = 3.0
_OTHER_HALF_S: Final = 10.0  # timeout for a half-closed connection, since a vanished peer never closes


@dataclass(frozen=True)
class Target:
    """A backend. `Balancer.target_of` returns its name."""

    name: str
    address: str
    port: int


class Balancer:
    """Use as a context manager; `port` is where clients connect."""

    def __init__(self, host: Host, targets: Callable[[], Sequence[Target]]) -> None:
        """Connect to targets from `host`. Another thread calls `targets()` to get the current ones."""
        self._host: Final = host
        self._targets: Final = targets
        self._turns: Final = itertools.count()
        self._went: Final[dict[int, str]] = {}  # the client's port -> name of the target
        self._open: Final[set[int]] = set()  # client ports whose client side or target side is open
        self._listening: Final = socket.create_server(("127.0.0.1", 0), backlog=512)  # outside the namespace
        self._listening.setblocking(False)
        self.port: Final[int] = self._listening.getsockname()[1]
        self._loop: Final = asyncio.new_event_loop()
        self._tasks: Final[set[asyncio.Task[None]]] = set()
        self._thread: Final = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Balancer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._end)
        self._thread.join()
        self._listening.close()

    def session(self, transport: str = "rawsocket", serializer: str = "json", realm: str = "realm1") -> Session:
        """Open a session on the next target."""
        return Session(self.port, transport, serializer, realm)

    def target_of(self, session: Session) -> str:
        """The name of the target that a session is connected to."""
        return self._went[session.connection.socket.getsockname()[1]]

    def is_over(self, port: int) -> bool:
        """Return True if the connection from this port reached a target and is closed on both sides."""
        return port in self._went and port not in self._open

    def _run(self) -> None:
        with self._host.inside():  # this thread's sockets belong to the namespace
            self._spawn(self._accept())
            self._loop.run_forever()
        self._loop.close()

    def _end(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._loop.call_later(0.05, self._loop.stop)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _accept(self) -> None:
        while True:
            client, address = await self._loop.sock_accept(self._listening)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._spawn(self._serve(client, address[1]))

    async def _serve(self, client: socket.socket, port: int) -> None:
        with contextlib.ExitStack() as stack:
            self._open.add(port)
            stack.callback(self._open.discard, port)
            stack.enter_context(client)
            targets = self._targets()
            if not targets:
                return
            target = targets[next(self._turns) % len(targets)]
            self._went[port] = target.name
            server = stack.enter_context(socket.socket())
            server.setblocking(False)
            server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                await asyncio.wait_for(self._loop.sock_connect(server, (target.address, target.port)), _DIAL_S)
            except (OSError, TimeoutError):
                return
            ways = [self._loop.create_task(self._copy(*pair)) for pair in ((client, server), (server, client))]
            try:
                done, others = await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
                if others and not any(way.exception() for way in done):  # a reset ends both halves
                    await asyncio.wait(others, timeout=_OTHER_HALF_S)
            finally:
                for way in ways:
                    way.cancel()
                await asyncio.gather(*ways, return_exceptions=True)

    async def _copy(self, source: socket.socket, target: socket.socket) -> None:
        while data := await self._loop.sock_recv(source, _CHUNK):
            await self._loop.sock_sendall(target, data)
        # Half-close only: closing a socket with unread input would send a reset that the target never sent.
        target.shutdown(socket.SHUT_WR)
