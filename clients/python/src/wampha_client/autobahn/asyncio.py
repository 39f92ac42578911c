"""Replacements for the names in `autobahn.asyncio.component` and `autobahn.asyncio.wamp`.

`run`, `ApplicationSession`, `ApplicationSessionFactory` and `Session` are Autobahn's own.
"""

from __future__ import annotations

import copy
import signal
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final

from autobahn.asyncio import component, wamp
from autobahn.asyncio.component import run
from autobahn.asyncio.wamp import ApplicationSession, ApplicationSessionFactory, Session

from wampha_client.autobahn import _internals
from wampha_client.autobahn._component import MovableComponent
from wampha_client.autobahn._leg import Leg
from wampha_client.autobahn._options import HEARTBEAT_S, checked_heartbeat, checked_urls
from wampha_client.autobahn._transport import Stream, Transport
from wampha_client.autobahn._txaio import txaio
from wampha_client.autobahn._wire import Series, Wire

__all__ = ["ApplicationRunner", "ApplicationSession", "ApplicationSessionFactory", "Component", "Session", "run"]


class Component(MovableComponent, component.Component):
    """Autobahn's `Component`. Its session moves among its `transports`, which must all lead to one cluster."""

    def __init__(self, *args: Any, heartbeat_s: float | None = HEARTBEAT_S, **kwargs: Any) -> None:
        """All other arguments are Autobahn's.

        Args:
            heartbeat_s: The session ends if its Wampha node is silent for three such intervals. The component then
                reconnects as usual. The default is 10, and None means no heartbeat.
        """
        super().__init__(*args, heartbeat_s=heartbeat_s, **kwargs)


class ApplicationRunner(wamp.ApplicationRunner):
    """Autobahn's `ApplicationRunner`. Its session moves among its URLs, which must all lead to one cluster."""

    def __init__(
        self, url: str | Sequence[str], *args: Any, heartbeat_s: float | None = HEARTBEAT_S, **kwargs: Any
    ) -> None:
        """All other arguments are Autobahn's.

        Args:
            url: A load balancer's URL, or a list of the nodes' URLs in the order to try.
            heartbeat_s: The session ends if its Wampha node is silent for three such intervals. Like Autobahn's, this
                runner never reconnects. The default is 10, and None means no heartbeat.
        """
        first, *others = checked_urls(url)
        self._other_urls: Final = others
        self._series: Final = Series(checked_heartbeat(heartbeat_s))
        super().__init__(first, *args, **kwargs)

    def run(self, make: Any, start_loop: bool = True, log_level: str = "info") -> Any:
        if not _internals.is_supported():
            return super().run(make, start_loop, log_level)
        urls = [self.url, *self._other_urls]
        for url in urls:
            self._connecting(url, make).close()  # raises for a wrong URL or option, and chooses the event loop
        connecting = self._connect(urls, make)
        if not start_loop:
            return connecting
        _run_until_stopped(connecting, log_level)
        return None

    def _connecting(self, url: str, make: Any) -> Coroutine[Any, Any, tuple[Any, Any]]:
        """Return the unstarted connection attempt of Autobahn's runner, so that all its options apply."""
        plain = copy.copy(self)
        plain.url = url
        connecting: Coroutine[Any, Any, tuple[Any, Any]] = wamp.ApplicationRunner.run(plain, make, start_loop=False)
        return connecting

    async def _connect(self, urls: list[str], make: Any) -> tuple[Stream, Transport]:
        """Try each URL once, and raise the last error."""
        for url in urls[:-1]:
            with suppress(OSError):
                return await self._connect_to(url, urls, make)
        return await self._connect_to(urls[-1], urls, make)

    async def _connect_to(self, url: str, urls: list[str], make: Any) -> tuple[Stream, Transport]:
        wire = Wire(url, urls, self._open_further, self._series)
        await self._open(wire.connection, lambda config: wire.adopt(make(config) if callable(make) else make))
        return Stream(wire), wire.transport

    def _open_further(self, leg: Leg) -> Coroutine[Any, Any, None]:
        return self._open(leg, lambda _config: leg.handler)

    async def _open(self, leg: Leg, make_handler: Callable[[Any], Any]) -> None:
        _stream, protocol = await self._connecting(leg.url, make_handler)
        leg.follow(protocol)


def _run_until_stopped(connecting: Coroutine[Any, Any, tuple[Stream, Transport]], log_level: str) -> None:
    """Run the event loop until SIGTERM or Ctrl-C, and then leave.

    Autobahn's runner does the same, but it would look for the session only on its first connection.
    """
    loop = txaio.config.loop
    _stream, transport = loop.run_until_complete(connecting)
    txaio.start_logging(level=log_level)
    with suppress(NotImplementedError):  # on Windows
        loop.add_signal_handler(signal.SIGTERM, loop.stop)
    with suppress(KeyboardInterrupt):
        loop.run_forever()
    session = transport.current_session()
    if session is not None and session.is_attached():
        loop.run_until_complete(session.leave())
    loop.close()
