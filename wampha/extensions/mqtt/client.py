"""An MQTT session as the router sees it: a WAMP client that may outlive its connection."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from autobahn.wamp import message, role

from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import AUTHENTICATION_FAILED, Certificate
from wampha.errors import TokenExpired
from wampha.extensions.mqtt.connection import MqttConnection
from wampha.extensions.mqtt.topics import name_in_uris
from wampha.extensions.mqtt.wire.packets import Connect, Reason, Refused
from wampha.extensions.protocol_hooks import RELOAD_REASONS, ProtocolClient
from wampha.messages.model import Abort, SubscriptionRevoked
from wampha.routing.sessions.end_reasons import LOGIN_EXPIRED, REPLACED, SYSTEM_SHUTDOWN, Ending, EndReason

_messages: Any = message  # Autobahn's constructors are untyped
_roles: Any = role
_unpack: Final = msgspec.msgpack.Decoder(dict[str, Any]).decode
_ROLES: Final = {"publisher": _roles.RolePublisherFeatures(), "subscriber": _roles.RoleSubscriberFeatures()}
_REASONS: Final = {
    REPLACED: Reason.SESSION_TAKEN_OVER,
    SYSTEM_SHUTDOWN: Reason.SHUTTING_DOWN,
    AUTHENTICATION_FAILED: Reason.BAD_CREDENTIALS,
    TokenExpired.uri: Reason.BAD_CREDENTIALS,
}


def hello(realm: str | None, **details: Any) -> Any:
    return _messages.Hello(realm, _ROLES, **details)


def hello_of(
    connect: Connect,
    client_id: str,
    realm: str | None,
    auth: ListenerAuth,
    *,
    has_certificate: bool,
    token_chooses: bool,
) -> Any:
    """Build the HELLO for a CONNECT. Authenticators get the same `authid` and `authextra` as in Crossbar.io.

    They also get a user name that has no password. It may be a secret, so it is no authid, which logs would show.
    With `token_chooses`, a token that is limited to one realm replaces `realm`.
    """
    has_password = connect.password is not None
    methods = [name for name, offered in (("tls", has_certificate), ("ticket", has_password)) if offered]
    methods.append("anonymous")
    will_topic = None if connect.will is None else connect.will.topic.decode()
    extra = {"mqtt": {"client_id": client_id, "will": connect.will is not None, "will_topic": will_topic}}
    if connect.username and not has_password and auth.asks_about([*methods, "ticket"]):
        methods.append("ticket")  # with an empty password
        extra["mqtt"]["username"] = connect.username
    authid = (connect.username or None) if has_password else client_id
    if token_chooses and connect.password:
        named = auth.realms_of(methods, connect.password.decode(errors="replace"))
        realm = named[0] if len(named) == 1 else realm
    return hello(realm, authmethods=methods, authid=authid, authextra=extra)


def answer_to_challenge(password: bytes) -> Any:
    try:
        return _messages.Authenticate(password.decode())
    except UnicodeDecodeError:
        raise Refused("the password is not valid UTF-8", Reason.BAD_CREDENTIALS) from None


class _Packed(Mapping[str, Any]):
    """A mapping that is rarely read, and takes less memory as bytes."""

    __slots__ = ("_data",)

    def __init__(self, items: Mapping[str, Any]) -> None:
        self._data: Final = msgspec.msgpack.encode(items)

    def __getitem__(self, key: str) -> Any:
        return _unpack(self._data)[key]

    def __iter__(self) -> Iterator[str]:
        return iter(_unpack(self._data))

    def __len__(self) -> int:
        return len(_unpack(self._data))


class RouterClient(ProtocolClient):
    """Implements `routing.ports.Client` on top of the current connection, if there is one."""

    group: Any = None  # the `Translator`, once the session is open
    queue: Any = None  # the `Subscriber`
    connection: MqttConnection | None = None
    name_spelling = staticmethod(name_in_uris)

    def end(self, refused: Refused) -> None:
        """End the session, and give the client the reason."""
        raise NotImplementedError

    def expel(self, refused: Refused, *, is_kill: bool) -> None:
        """Like `end`, for a decision of the router. Only a kill deletes a durable session."""
        raise NotImplementedError

    def close(self, refused: Refused) -> None:
        """Like `end`, but a persistent session stays."""
        raise NotImplementedError

    def pack_echo(self, authextra: Mapping[str, Any]) -> None:
        """Save 300 bytes if the login has only echoed HELLO's `authextra`, which an authorizer may need later."""
        if (grant := self.session.grant).authextra == authextra:
            self.session.grant = msgspec.structs.replace(grant, authextra=_Packed(authextra))

    def on_expelled(self, ending: Ending) -> None:
        if ending is LOGIN_EXPIRED:
            self.close(Refused("the login has expired", Reason.MAXIMUM_CONNECT_TIME))
            return
        if ending.may_retry:  # many devices never reconnect after a refusing CONNACK
            self.end(Refused("the authenticator has crashed", Reason.SERVER_UNAVAILABLE))
            return
        if ending.cause.is_temporary:
            otherwise = Reason.SERVER_UNAVAILABLE
        else:
            otherwise = Reason.NOT_AUTHORIZED if ending.cause is EndReason.REFUSED else Reason.ADMINISTRATIVE_ACTION
        refused = Refused(ending.message or ending.reason, _REASONS.get(ending.reason, otherwise))
        if refused.reason is Reason.ADMINISTRATIVE_ACTION:
            self.expel(refused, is_kill=ending.reason not in RELOAD_REASONS)
        else:
            self.end(refused)

    def on_revoked(self, revoked: SubscriptionRevoked) -> None:
        """End the session, since MQTT cannot report the loss of one subscription."""
        self.expel(Refused("the router has revoked a subscription", Reason.NOT_AUTHORIZED), is_kill=False)

    def on_abort(self, abort: Abort) -> None:
        self.end(Refused(str(abort.details.get("message", abort.reason)), Reason.UNSPECIFIED))

    def failed(self) -> None:
        self.end(Refused("internal error", Reason.UNSPECIFIED))

    def finish(self) -> None:
        self.end(Refused("the router has closed the session", Reason.UNSPECIFIED))

    @property
    def slow(self) -> bool:
        return self.connection is not None and self.connection.outbox.slow

    def has_input(self) -> bool:
        return self.connection is not None and self.connection.has_input()

    def ping(self) -> None:
        """Show a sign of life to a client whose input is paused. Only clients can ping, so there is no round trip."""
        if self.connection is not None:
            self.connection.show_life()

    def certificate(self) -> Certificate | None:  # type: ignore[override]  # the base has none
        return None if self.connection is None else self.connection.certificate()

    def connection_details(self) -> Mapping[str, Any]:
        return {} if self.connection is None else self.connection.connection_details()
