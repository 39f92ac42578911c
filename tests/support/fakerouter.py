"""A recording router and a JSON-only serializer, for transport tests."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.errors import ProtocolViolation, WamphaError
from wampha.messages.model import Abort, Event
from wampha.messages.values import Family
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.routing.sessions.end_reasons import Ending


class UnwritableError(WamphaError):
    """Raised for the payload that the stand-in serializer refuses to write."""


class JsonStandIn:
    """Like `messages.serializers`, with lists as messages."""

    SERIALIZER_ID = "json"
    RAWSOCKET_SERIALIZER_ID = 1
    BINARY = False
    family = Family.JSON

    def __init__(self) -> None:
        self.encoded = 0

    def parse(self, data: bytes) -> Any:
        try:
            return json.loads(str(data, "utf8"))
        except ValueError as problem:
            raise ProtocolViolation(f"not JSON: {problem}") from None

    def encode(self, message: Any) -> bytes:
        self.encoded += 1
        if isinstance(message, Event):
            message = [
                36,
                message.subscription,
                message.publication,
                dict(message.details),
                message.payload.data.decode(),
            ]
        elif isinstance(message, Abort):
            message = [3, dict(message.details), message.reason]
        if message == "unwritable":
            raise UnwritableError("no")
        return json.dumps(message if isinstance(message, list) else str(message)).encode()


class MsgpackStandIn(JsonStandIn):
    """Uses binary frames, to test a mix-up of frame types. The content is still JSON."""

    SERIALIZER_ID = "msgpack"
    RAWSOCKET_SERIALIZER_ID = 2
    BINARY = True


class FakeConversation:
    """Records all calls, and answers violations as the core does."""

    session: Any = None
    established = True

    def __init__(self, client: Any, router: FakeRouter) -> None:
        self.client = client
        self.received: list[Any] = []
        self.undeliverable: list[Any] = []
        self.violations: list[str] = []
        self.losses = 0
        self.times_full = 0
        self.ending: Ending | None = None
        self.told: list[tuple[str, Any]] = []
        self._router = router

    def on_behind(self) -> None:
        pass

    def on_connection_full(self) -> None:
        self.times_full += 1

    def slow_policy(self) -> SlowPolicy:
        return self._router.slow_clients

    def slow_announcer(self) -> Callable[[str, Any], None]:
        return lambda topic, what: self.told.append((topic, what))

    def receive(self, message: Any) -> None:
        self.received.append(message)
        self._router.on_message(self, message)

    def undelivered(self, error: Any) -> None:
        self.undeliverable.append(error)

    def violated(self, violation: ProtocolViolation) -> None:
        self.violations.append(str(violation))
        self.client.send(Abort({"message": str(violation)}, violation.uri))
        self.client.finish()

    def lost(self, ending: Ending) -> None:
        self.losses += 1
        self.ending = ending


LISTENER_AUTH = ListenerAuth({"anonymous": Anonymous("anonymous")})


class FakeRouter:
    """Keeps the client handlers in creation order. The test supplies `on_message(client_handler, message)`."""

    def __init__(
        self, on_message: Callable[[FakeConversation, Any], None] = lambda client_handler, message: None
    ) -> None:
        self.conversations: list[FakeConversation] = []
        self.listener_auths: list[Any] = []
        self.needs_connection_details = False
        self.has_relays = False
        self.slow_clients = SlowPolicy.DISCONNECT
        self.on_message = on_message

    def connected(self, client: Any, listener_auth: Any) -> FakeConversation:
        client_handler = FakeConversation(client, self)
        self.conversations.append(client_handler)
        self.listener_auths.append(listener_auth)
        return client_handler
