"""Adapt Autobahn's session and WebSocket protocol to a `Link`.

Autobahn passes a payload as the arguments of its own functions. So a keyword such as `topic`, `self` or `fun` would
clash with theirs, and could end the session. Here, each payload passes through Autobahn as one argument, a `Packed`.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple, Protocol

from autobahn.wamp import message
from autobahn.wamp.protocol import ApplicationSession
from autobahn.wamp.serializer import JsonObjectSerializer, JsonSerializer
from autobahn.wamp.types import ComponentConfig

_WITH_PAYLOAD: Final = (message.Event, message.Invocation, message.Result, message.Error)
_JSON: Final = JsonObjectSerializer()


class Packed(NamedTuple):
    """A payload, with the message that brought it."""

    args: list[Any]
    kwargs: dict[str, Any]
    message: Any = None


def encode(args: Any, kwargs: Any) -> bytes:
    """Serialize a payload. Raises TypeError or ValueError if JSON cannot express it."""
    if not all(type(name) is str for name in kwargs):
        raise TypeError("The names in `kwargs` must be strings.")
    encoded: bytes = _JSON.serialize([list(args), dict(kwargs)])
    return encoded


def decode(encoded: bytes) -> Packed:
    return Packed(*_JSON.unserialize(encoded)[0])


class Owner(Protocol):
    """The `Link` methods that a connection calls."""

    def on_connected(self, protocol: Any) -> None: ...
    def on_message(self, received: Any) -> None: ...
    def on_joined(self, session: Any, details: Any) -> None: ...
    def on_closed(self, code: int | None, reason: str | None) -> None: ...


class Login(NamedTuple):
    """The contents of HELLO and AUTHENTICATE."""

    realm: str
    authid: str | None
    ticket: str | None
    former: str  # the handle of a session that must not act after this one, or empty


class _Hello(message.Hello):
    """A HELLO with `x_former`, which Autobahn's class cannot carry."""

    def __init__(self, hello: Any, former: str) -> None:
        super().__init__(hello.realm, hello.roles, hello.authmethods, hello.authid)
        self._former: Final = former

    def marshal(self) -> list[Any]:
        kind, realm, details = super().marshal()
        return [kind, realm, {**details, "x_former": self._former}]


class _Session(ApplicationSession):
    def __init__(self, owner: Owner, login: Login) -> None:
        super().__init__(ComponentConfig(login.realm))
        self._owner: Final = owner
        self._login: Final = login

    def onConnect(self) -> None:
        realm, authid, ticket, _ = self._login
        self.join(realm, authmethods=None if ticket is None else ["ticket"], authid=authid)

    def onChallenge(self, challenge: Any) -> str | None:
        return self._login.ticket

    def onJoin(self, details: Any) -> None:
        self._owner.on_joined(self, details)

    def onMessage(self, msg: Any) -> None:
        self._owner.on_message(msg)
        if isinstance(msg, _WITH_PAYLOAD):
            msg.args, msg.kwargs = [Packed(list(msg.args or ()), msg.kwargs or {}, msg)], {}
        super().onMessage(msg)

    def onLeave(self, details: Any) -> None:
        self.disconnect()

    def onUserError(self, fail: Any, msg: str) -> None:
        """Log nothing, because the client reports its handlers' errors itself."""


def create_factory(factory_class: Any, owner: Owner, url: str, login: Login, **options: Any) -> Any:
    """Return a factory for one connection. `factory_class` is the framework's `WampWebSocketClientFactory`."""

    class Connection(factory_class.protocol):  # type: ignore[misc]
        def _connectionMade(self) -> None:
            super()._connectionMade()
            owner.on_connected(self)

        def send(self, msg: Any) -> None:
            if type(msg) is message.Hello:
                msg = _Hello(msg, login.former)
            args = getattr(msg, "args", None)
            if args and type(args[0]) is Packed:
                msg.args, msg.kwargs = args[0].args, args[0].kwargs
            if self.state == self.STATE_OPEN:  # the link fails its requests when the connection has ended
                super().send(msg)

        def onClose(self, was_clean: bool, code: int | None, reason: str | None) -> None:
            owner.on_closed(self.remoteCloseCode, self.remoteCloseReason or reason)

    factory = factory_class(lambda: _Session(owner, login), url=url, serializers=[JsonSerializer()], **options)
    factory.protocol, factory.noisy = Connection, False
    # The link has its own time limit. Autobahn's timers would outlast the connection.
    factory.setProtocolOptions(openHandshakeTimeout=0, closeHandshakeTimeout=0, serverConnectionDropTimeout=0)
    return factory
