"""The part of `Component` that Twisted and asyncio share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from wampha_client.autobahn._internals import Connect, ConnectionHook
from wampha_client.autobahn._leg import Leg
from wampha_client.autobahn._options import checked_heartbeat
from wampha_client.autobahn._txaio import txaio
from wampha_client.autobahn._wire import Series, Wire


class MovableComponent(ConnectionHook):
    """A mixin for Autobahn's `Component`. The component sees one connection, however often its session moves."""

    def __init__(self, *args: Any, heartbeat_s: float | None, **kwargs: Any) -> None:
        self._series: Final = Series(checked_heartbeat(heartbeat_s))
        super().__init__(*args, **kwargs)
        self.can_hook()  # for its warning

    def connect_through_layer(
        self, plain: Connect, transports: list[Any], transport: Any, make_session: Callable[[], Any], done: Any
    ) -> Any:
        names = [_name_of(each, index) for index, each in enumerate(transports)]

        def connect(leg: Leg) -> Any:
            return plain(transports[names.index(leg.url)], lambda: leg.handler, _Done(done, leg))

        wire = Wire(names[transports.index(transport)], names, connect, self._series)
        return plain(transport, lambda: wire.adopt(make_session()), _Done(done, wire.connection))


def _name_of(transport: Any, index: int) -> str:
    """Return a unique name for the log. Several transports may have one URL, and RawSocket needs none."""
    url = getattr(transport, "url", None)
    return f"{url} (transport {index})" if url else f"transport {index}"


class _Done:
    """A stand-in for the future that Autobahn fails when a connection ends or cannot open.

    The component's own future fails only if the session ends with that connection. A real future would delay that on
    asyncio, and the component would then take a lost connection for a finished session.
    """

    called: Final = False  # for Twisted

    def __init__(self, done: Any, leg: Leg) -> None:
        self._done: Final = done
        self._leg: Final = leg

    def done(self) -> bool:
        return False

    def errback(self, failure: Any) -> None:
        self._on_end(lambda: self._done.errback(failure))

    def set_exception(self, error: BaseException) -> None:
        self._on_end(lambda: self._done.set_exception(error))

    def _on_end(self, fail_component: Callable[[], object]) -> None:
        self._leg.drop("The connection has failed.")
        self._leg.session_closed.when_done(lambda: None if txaio.is_called(self._done) else fail_component())
