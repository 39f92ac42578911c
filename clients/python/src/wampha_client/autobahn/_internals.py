"""All uses of Autobahn's private names. It has no public hook between a session and its connection.

They are the same from 20.12.3 to 26.11.2. If a later version lacks one, the program runs as with plain Autobahn.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Final

from autobahn.wamp.message import Goodbye
from autobahn.wamp.protocol import ApplicationSession
from autobahn.wamp.serializer import JsonSerializer
from autobahn.wamp.websocket import WampWebSocketFactory, WampWebSocketProtocol

from wampha_client._host import LOG
from wampha_client.autobahn._txaio import txaio

_REQUEST_TABLES: Final = (  # of a session; each maps an id to an unanswered request
    "_publish_reqs",
    "_subscribe_reqs",
    "_unsubscribe_reqs",
    "_call_reqs",
    "_register_reqs",
    "_unregister_reqs",
)


def is_supported() -> bool:
    """Return True if Autobahn has the private names that need no connection or component. Otherwise warn."""
    serializer: Any = JsonSerializer()
    session = ApplicationSession()
    return (
        _has(serializer, "_serializer")
        and _has(serializer, "MESSAGE_TYPE_MAP")
        and all(_has(session, name) for name in _REQUEST_TABLES)
        and _has(WampWebSocketProtocol, "_session")
        and _has(WampWebSocketFactory(object, [serializer]), "_factory")
        and _keeps_bytes(serializer._serializer)
    )


def _has(owner: object, name: str) -> bool:
    if not hasattr(owner, name):
        _warn(f"the name `{name}`")
        return False
    return True


def _keeps_bytes(codec: Any) -> bool:
    """Return True if a message keeps its bytes. A repeated call must not see later changes of its arguments."""
    message = Goodbye()
    if message.serialize(codec) is not message.serialize(codec):
        _warn("the cache of a message's bytes")
        return False
    return True


@cache
def _warn(missing: str) -> None:
    effect = "Sessions will not move, and `heartbeat_s` has no effect"
    LOG.warning("%s: this version of Autobahn lacks %s. Upgrade wampha-client.", effect, missing)


# ---- a connection, which Autobahn calls a protocol


def has_serializer(protocol: Any) -> bool:
    """Return True if `codec_of` and `replace_parser` work for an open connection. Otherwise warn."""
    return _has(protocol, "_serializer")


def codec_of(protocol: Any) -> Any:
    """Return the `IObjectSerializer`, which converts between bytes and lists."""
    return protocol._serializer._serializer


def replace_parser(protocol: Any, message_type: int, parser: object) -> None:
    """Let `parser.parse` read one type of message. Each connection has its own copy of the serializer."""
    serializer = protocol._serializer
    serializer.MESSAGE_TYPE_MAP = {**serializer.MESSAGE_TYPE_MAP, message_type: parser}


def session_maker(factory: Any) -> Callable[[], Any]:
    """Return the function with which a runner's protocol factory creates the application's session."""
    maker: Callable[[], Any] = factory._factory
    return maker


def set_session_maker(factory: Any, maker: Callable[[], Any]) -> None:
    factory._factory = maker


class SessionOwner:
    """A stand-in for a connection. Autobahn's runners ask it for its session when the program stops."""

    def current_session(self) -> Any:
        raise NotImplementedError

    @property
    def _session(self) -> Any:
        return self.current_session()


# ---- a session


def open_session(session: Any, transport: object) -> None:
    """Give a session its transport, in the two steps of Autobahn's WebSocket connections."""
    session._transport = transport
    session.onOpen(transport)


def fail_requests(session: Any, error: Exception) -> None:
    """Fail the session's unanswered requests. An application's own session class may lack their tables.

    Autobahn's method for this takes the error out of a Deferred that nothing awaits yet, which then returns None.
    """
    for name in _REQUEST_TABLES:
        requests = getattr(session, name, {})
        replies = [request.on_reply for request in requests.values()]
        requests.clear()
        for reply in replies:
            if not txaio.is_called(reply):
                txaio.reject(reply, error)


# ---- a component

Connect = Callable[[Any, Callable[[], Any], Any], Any]  # (transport, session factory, future for its end) -> future


class ConnectionHook:
    """A mixin for `Component`, which passes the start of each connection to `connect_through_layer`."""

    _transports: Any

    def connect_through_layer(
        self, plain: Connect, transports: list[Any], transport: Any, make_session: Callable[[], Any], done: Any
    ) -> Any:
        """Start a connection. The last three arguments are those for `plain`, which is Autobahn's own method."""
        raise NotImplementedError

    def can_hook(self) -> bool:
        """Return True if the hook works. Otherwise warn."""
        return _has(super(), "_connect_transport") and _has(self, "_transports") and is_supported()

    def _connect_transport(self, loop: Any, transport: Any, session_factory: Any, done: Any) -> Any:
        component: Any = super()

        def plain(transport: Any, session_factory: Any, done: Any) -> Any:
            return component._connect_transport(loop, transport, session_factory, done)

        if not self.can_hook():
            return plain(transport, session_factory, done)
        return self.connect_through_layer(plain, self._transports, transport, session_factory, done)
