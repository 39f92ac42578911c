"""The client for asyncio. Its requests return futures."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

from wampha_client._client import BaseClient
from wampha_client._scope import Interrupted, Loop, Outcome, T, Undo
from wampha_client._socket import Socket, Transport

__all__ = ["Client"]


class _Protocol(asyncio.Protocol):
    def __init__(self, socket: Socket) -> None:
        self._socket: Final = socket

    def connection_made(self, transport: Any) -> None:
        fileno = transport.get_extra_info("socket").fileno
        self._socket.connection_made(Transport(transport.write, transport.close, transport.abort, fileno))

    def data_received(self, data: bytes) -> None:
        self._socket.data_received(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._socket.connection_lost(exc)


class _Loop(Loop):
    def __init__(self) -> None:
        self._tasks: Final[set[asyncio.Future[Any]]] = set()  # asyncio holds only weak references to them
        self._bound: asyncio.AbstractEventLoop | None = None

    @property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return self._bound or asyncio.get_event_loop()

    def check(self) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            loop = None
        if loop is None or self._bound not in (None, loop):
            raise RuntimeError("Use the client only in its event loop: in an `async def`, and not in another thread.")
        self._bound = loop

    def later(self, seconds: float, action: Callable[[], object]) -> Undo:
        return self._loop.call_later(seconds, action).cancel

    def future(self, outcome: Outcome[T]) -> Awaitable[T]:
        future: asyncio.Future[T] = self._loop.create_future()

        def pass_on() -> None:
            if future.done():
                return
            if outcome.error is None:
                future.set_result(outcome.value)
            else:
                future.set_exception(outcome.error)

        future.add_done_callback(lambda _: future.cancelled() and outcome.cancel())
        outcome.when_done(pass_on)
        return future

    def start(self, awaitable: Awaitable[Any], outcome: Outcome[Any]) -> Undo:
        def finished(task: asyncio.Future[Any]) -> None:
            self._tasks.discard(task)
            error = Interrupted("The task was canceled.") if task.cancelled() else task.exception()
            outcome.settle(None if error else task.result(), error)

        self._tasks.add(task := asyncio.ensure_future(awaitable, loop=self._loop))
        task.add_done_callback(finished)
        return task.cancel

    def connect(self, socket: Socket, tls: Any) -> Awaitable[object]:
        uri = socket.uri
        ssl = (tls or True) if uri.secure else None
        return self._loop.create_connection(lambda: _Protocol(socket), uri.host, uri.port, ssl=ssl)


class Client(BaseClient):
    """A connection to a Wampha cluster that outlasts its nodes."""

    _create_loop = _Loop

    @asynccontextmanager
    async def lifespan(self, _app: object = None) -> AsyncIterator[None]:
        """Run the client as long as a web application, and then drain it: `FastAPI(lifespan=client.lifespan)`."""
        async with self:
            yield
            await self.drain()
