"""The objects that the application gets in place of a connection. They follow the session's moves."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from autobahn.wamp.exception import TransportLost

from wampha_client.autobahn._internals import SessionOwner
from wampha_client.autobahn._leg import Leg
from wampha_client.autobahn._txaio import txaio


class _Wire(Protocol):
    session: Any

    @property
    def connection(self) -> Leg: ...
    @property
    def is_open(self) -> bool: ...
    def send(self, message: Any) -> None: ...
    def set_attribute(self, name: str, value: object) -> None: ...
    def close_with(self, close: Callable[[Any], object]) -> None: ...
    def abort(self) -> None: ...


class Transport(SessionOwner):
    """The session's `ITransport`. Its class and its other attributes are those of Autobahn's present connection."""

    def __init__(self, wire: _Wire) -> None:
        self._wire: Final = wire
        self.send: Final = wire.send
        self.is_closed: Final = txaio.create_future()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wire.connection.protocol, name)

    def __setattr__(self, name: str, value: object) -> None:
        """Pass an assignment on to the connection. Programs raise limits such as `maxMessagePayloadSize` that way."""
        if name in ("_wire", "send", "is_closed") or hasattr(Transport, name):
            object.__setattr__(self, name, value)
        else:
            self._wire.set_attribute(name, value)

    @property  # type: ignore[misc]  # `isinstance` reads it, and nothing writes it
    def __class__(self) -> Any:
        return type(self._wire.connection.protocol)

    def current_session(self) -> Any:
        return self._wire.session if self._wire.is_open else None

    def isOpen(self) -> bool:
        return self._wire.is_open

    def close(self) -> None:
        if not self._wire.is_open:
            raise TransportLost()
        self._wire.close_with(lambda protocol: protocol.close())

    def abort(self) -> None:
        if not self._wire.is_open:
            raise TransportLost()
        self._wire.abort()


class Stream:
    """The Twisted or asyncio transport below the present connection, as a runner returns it."""

    def __init__(self, wire: _Wire) -> None:
        self._wire: Final = wire
        self._latest: Any = wire.connection.protocol.transport

    def _present(self) -> Any:
        self._latest = self._wire.connection.protocol.transport or self._latest  # asyncio's is None after its end
        return self._latest

    def __getattr__(self, name: str) -> Any:
        return getattr(self._present(), name)

    def close(self) -> None:
        self._wire.close_with(lambda _: self._present().close())

    def loseConnection(self) -> None:
        self._wire.close_with(lambda _: self._present().loseConnection())
