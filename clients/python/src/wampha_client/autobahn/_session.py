"""A WAMP session on Wampha, which an Autobahn session object runs. It can move to another node."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from autobahn.exception import Disconnected, PayloadExceededError
from autobahn.wamp import message as wamp
from autobahn.wamp.exception import SerializationError, TransportLost

from wampha_client._channel import Lost
from wampha_client._host import LOG
from wampha_client._message_types import CALL, HELLO, INVOCATION
from wampha_client._move import Move
from wampha_client._scope import Outcome, Scope, run
from wampha_client._tail import FLUSH, Tail
from wampha_client._values import CANCELED, WampError, without_secrets
from wampha_client.autobahn._leg import Dialed, Leg
from wampha_client.autobahn._messages import Frozen, Listed, Offer

_FIRST_OWN_REQUEST: Final = 2**52  # Autobahn counts from 1
_LAST_MESSAGES_S: Final = 2.0  # GOODBYE or the close waits this long for the messages on the old connection
_TOO_LARGE: Final = "wamp.error.payload_size_exceeded"
_UNCHECKED: Final = "wamp.error.authorization_failed"
_REQUESTS: Final = {wamp.Call, wamp.Subscribe, wamp.Unsubscribe, wamp.Register, wamp.Unregister}
_ACTIONS: Final = {wamp.Publish, wamp.Call, wamp.Register}
_ACKNOWLEDGEMENTS: Final = {wamp.Published, wamp.Subscribed, wamp.Unsubscribed, wamp.Registered, wamp.Unregistered}


class Owner(Protocol):
    """The user of a `MovableSession`."""

    session: Any  # Autobahn's
    urls: list[str]
    heartbeat_s: float | None

    def dial(self, url: str) -> Leg: ...

    def on_goodbye(self, goodbye: Any) -> None:
        """Take the connection back, because the router has ended the session."""

    def on_lost(self) -> None: ...


class _Request(NamedTuple):
    """An unanswered request of the application."""

    message: Any  # Autobahn's own, or a `Frozen`
    connection: Leg


class _OwnCall(NamedTuple):
    answer: Outcome[Any]
    connection: Leg


class MovableSession(Scope):
    """The `MovingLink` and `MovedLink` of an Autobahn session, from WELCOME to GOODBYE. It never reads a payload."""

    def __init__(self, owner: Owner, connection: Leg, roles: dict[str, Any], welcome: Any) -> None:
        """`roles` are those of the session's HELLO."""
        super().__init__(connection.loop)
        self._requests: Final[dict[int, _Request]] = {}  # by id
        self._own_calls: Final[dict[int, _OwnCall]] = {}  # the unanswered ones, by id
        self._held: Final[deque[Frozen]] = deque()  # oldest first
        self._released: Outcome[None] | None = None  # set from `hold` until the held messages are sent
        self._owner: Final = owner
        self._roles: Final = roles
        self._welcome: Final = welcome
        self.connection = connection
        self.tail: Tail[Leg] | None = None
        self.last_request = _FIRST_OWN_REQUEST
        # A session's INVOCATION ids rise, also across a move. So three ids show the connection of each.
        self._last_invocation = 0
        self._invoked_before_move = 0  # the last id on any earlier connection
        self._invoked_before_tail = 0  # the last id on a connection that has closed
        self._handle = ""  # from the latest WELCOME, since a move changes it
        self._has_acted = False  # the application has published, called or registered
        self._has_moved = False
        self._is_leaving = False  # the application has asked to leave or to disconnect
        self._has_left = False  # the node has got GOODBYE or the close, and must get no further call
        self._adopt(connection, welcome)

    def __repr__(self) -> str:
        return f"<MovableSession {self._welcome.session} on {self.connection!r}>"

    @property
    def former(self) -> str:
        """The handle for the next HELLO (rule 190). It is empty if this session can neither act late nor take calls."""
        return self._handle if self._has_acted else ""

    def _adopt(self, connection: Leg, welcome: Any) -> None:
        self._handle = welcome.custom["x_handle"]
        connection.node_bytes_max = welcome.custom.get("x_message_bytes_max") or 0
        if self._owner.heartbeat_s is not None and not connection.error:
            connection.start_beats(self._owner.heartbeat_s)

    # ---- the application's messages

    def send(self, message: Any) -> None:
        """Send a message now or later. Raises Autobahn's errors for a payload or a stream that cannot be sent."""
        kind = type(message)
        if kind in _ACTIONS:
            self._has_acted = True
        if kind is wamp.Goodbye or kind is wamp.Abort:
            self.leave_with(partial(self._write_own, message))
        elif self._released is not None:
            self._held.append(self._freeze(message, self.connection))
        elif (connection := self._connection_for(message)) is self.connection:
            self.connection.protocol.send(message)
            if _is_request(message):
                self._requests[message.request] = _Request(message, self.connection)
        elif connection is None and kind is wamp.Yield and message.progress:
            raise TransportLost()  # a node that crashes sends no INTERRUPT, so only this ends the stream's producer
        else:
            self._send_frozen(self._freeze(message, connection or self.connection))

    def _connection_for(self, message: Any) -> Leg | None:
        """Return the connection that a message must use, or None if that has closed."""
        kind = type(message)
        if kind is wamp.Cancel and message.request in self._requests:
            return self._requests[message.request].connection
        if (kind is not wamp.Yield and kind is not wamp.Error) or message.request > self._invoked_before_move:
            return self.connection
        if self.tail is not None and message.request > self._invoked_before_tail:
            return self.tail.connection
        return None

    def _freeze(self, message: Any, connection: Leg) -> Frozen:
        """Serialize a message that must wait, and raise the errors that Autobahn raises when it sends one."""
        try:
            frozen = Frozen(message, connection.codec)
        except Exception as error:
            raise SerializationError(f"WAMP message serialization error: {error}") from error
        if 0 < connection.own_bytes_max < len(frozen.data):
            raise PayloadExceededError(_too_large(frozen.data, connection.own_bytes_max))
        return frozen

    def _send_frozen(self, frozen: Frozen) -> None:
        message = frozen.original
        connection = self._connection_for(message)
        if connection is None:
            _report_loss(message, "Its node has stopped.")
        elif self.tail is not None and connection is self.tail.connection:
            self.tail.add(partial(self._write_frozen, frozen, connection))
        else:
            if _is_request(message):
                self._requests[message.request] = _Request(frozen, connection)
            self._write_frozen(frozen, connection)

    def _write_frozen(self, frozen: Frozen, connection: Leg) -> None:
        """Write a message whose sender can no longer get an exception."""
        try:
            data = frozen.serialize(connection.codec)
        except Exception as error:
            reason = f"The serializer of the session's new node cannot carry the payload: {error}"
            self._refuse(frozen.original, connection, "wamp.error.invalid_payload", reason)
            return
        if 0 < connection.node_bytes_max < len(data):  # the node would close the connection
            self._refuse(frozen.original, connection, _TOO_LARGE, _too_large(data, connection.node_bytes_max))
            return
        try:
            if not _write(frozen, connection):
                _report_loss(frozen.original, "Its connection has ended.")
        except PayloadExceededError as error:
            self._refuse(frozen.original, connection, _TOO_LARGE, str(error))

    def _refuse(self, message: Any, connection: Leg, uri: str, reason: str) -> None:
        """Report a message that cannot be sent to the session that waits for it, or else to the log."""
        if _is_request(message):
            self.handle(wamp.Error(message.MESSAGE_TYPE, message.request, uri, [reason]), connection)
            return
        if type(message) in (wamp.Yield, wamp.Error):
            _write(wamp.Error(INVOCATION, message.request, uri, [reason]), connection)
        _report_loss(message, reason)

    def _write_own(self, message: Any) -> None:
        _write(message, self.connection)

    def leave_with(self, step: Callable[[], object]) -> None:
        """Take a last step behind the earlier messages on both connections, or when the session ends."""
        self._is_leaving = True

        def take_step() -> None:
            self._has_left = True
            step()

        run(self._send_earlier_messages()).when_done(take_step)

    async def _send_earlier_messages(self) -> None:
        if self._released is not None:
            await self.guard(self._released)
        if (tail := self.tail) is not None:
            await self.guard(run(self._flush(tail)), _LAST_MESSAGES_S)

    async def _flush(self, tail: Tail[Leg]) -> None:
        """Wait until the old node has read the messages that the tail has now."""
        written = Outcome[None]()
        tail.add(written.settle)
        await written
        await self.call_now(FLUSH, tail.connection)

    # ---- the router's messages

    def on_message(self, message: Any) -> None:
        self.handle(message, self.connection)

    def handle(self, message: Any, source: Leg) -> None:
        if self.error:
            return
        kind = type(message)
        if kind is wamp.Result or kind is wamp.Error:
            if message.request > _FIRST_OWN_REQUEST:
                self._on_own_answer(message)
                return
            if kind is wamp.Error or not message.progress:
                self._requests.pop(message.request, None)
        elif kind is wamp.Invocation:
            self._last_invocation = message.request
        elif kind in _ACKNOWLEDGEMENTS:
            if message.request == 0:
                self._on_revocation(message)
                return
            self._requests.pop(message.request, None)
        elif kind is Offer:
            self._on_offer(message)
            return
        elif kind is wamp.Goodbye or kind is wamp.Abort:
            self._on_goodbye(message, source)
            return
        self._owner.session.onMessage(message)

    def _on_own_answer(self, message: Any) -> None:
        call = self._own_calls.pop(message.request, None)
        if call is None:  # a ping of a former session on this connection
            return
        if type(message) is wamp.Error:
            call.answer.settle(error=WampError(message.error))
        else:
            call.answer.settle(message.args[0] if message.args else None)

    def _on_revocation(self, message: Any) -> None:
        """Handle the loss of a subscription or registration. A new node checks each again, and Autobahn renews none."""
        if type(message) is not wamp.Unsubscribed:  # Autobahn takes that for a protocol violation
            self._owner.session.onMessage(message)
        if not self._has_moved:
            return
        LOG.warning("The router has revoked a subscription or registration: %s", message.reason)
        if message.reason == _UNCHECKED:
            self.drop("The authorizer has failed after a move, so the session must log in again.")

    def _on_goodbye(self, message: Any, source: Leg) -> None:
        if source is not self.connection:
            source.drop("The node has ended the connection.")
            return
        self._finish(Lost("The router has ended the session."))
        self._owner.on_goodbye(message)

    def on_beat(self) -> None:
        if self._released is None:  # an open call of the meta API would prevent the move (rule 402)
            self._call(self.connection, "wampha.history.position", ["wampha.heartbeat"])

    def drop(self, reason: str) -> None:
        self.connection.drop(reason)
        self.on_lost()  # a paused connection does not call it

    def on_lost(self) -> None:
        assert self.connection.error is not None
        self._finish(self.connection.error)
        self._owner.on_lost()

    def _finish(self, error: BaseException) -> None:
        if self.error:
            return
        self._has_left = True
        self.connection.stop_beats()
        if self._held:
            LOG.warning("%d message(s) were not sent, because their session ended during a move.", len(self._held))
            self._held.clear()
        if self.tail is not None:
            self.tail.abort()
        self._requests.clear()
        self.end(error)
        while self._own_calls:
            self._own_calls.popitem()[1].answer.settle(error=error)

    # ---- the steps of a move; `_move.py` has their order

    def _on_offer(self, offer: Offer) -> None:
        move = Move(self, offer.step_s, lambda url: Dialed(self._owner.dial(url)))
        run(move.run(self._owner.urls)).when_failed(self._on_crash)

    def _on_crash(self, error: BaseException) -> None:
        """End the session, as Autobahn does if the handling of a message raises an exception."""
        LOG.error("The session has failed during its move.", exc_info=error)
        self.drop(f"Cannot handle a message of the node: {error!r}")

    @property
    def may_move(self) -> bool:
        return not (self._is_leaving or self.error)

    def decode(self, message: Any) -> list[Any]:
        fields: list[Any] = message.marshal()
        return fields

    def refused_call(self, message: Any) -> int | None:
        is_refusal = type(message) is wamp.Error and message.request_type == CALL
        return message.request if is_refusal else None

    def call_now(self, procedure: str, connection: Leg | None = None) -> Outcome[Any]:
        return self._call(connection or self.connection, procedure, None)

    def _call(self, connection: Leg, procedure: str, args: list[Any] | None) -> Outcome[Any]:
        """Send a call of the layer. Its only errors are WampError and Lost."""
        self.last_request += 1
        answer: Outcome[Any] = Outcome()
        if self.error:
            answer.settle(error=self.error)
            return answer
        self._own_calls[self.last_request] = _OwnCall(answer, connection)
        if not self._has_left:
            _write(wamp.Call(self.last_request, procedure, args), connection)
        return answer

    def hold(self) -> None:
        self._released = Outcome()

    def release(self) -> None:
        while self._held:  # the application may add messages meanwhile, when it learns of a refusal
            self._send_frozen(self._held.popleft())
        released = self._released
        self._released = None
        if released is not None:
            released.settle()

    def ask_to_resume(self, new: Leg, token: str) -> None:
        details = {"roles": self._roles, "resume-session": self._welcome.session, "resume-token": token}
        _write(Listed([HELLO, self._welcome.realm, details]), new)

    def resume_on(self, new: Leg) -> bool:
        welcome = new.unread.popleft()
        if type(welcome) is not wamp.Welcome or welcome.session != self._welcome.session:
            return False
        outcome = welcome.custom["x_handover"]
        old = self.connection
        self.connection = new
        self._has_moved = True
        self._adopt(new, welcome)
        self._invoked_before_tail = self._invoked_before_move
        self._invoked_before_move = self._last_invocation
        tail = self.tail = Tail(self, old)
        tail.finished.when_done(lambda: self._end_calls_on(old))
        for request in outcome["repeat"]:
            self._repeat(request)
        self.release()
        LOG.info("The session has moved to %s.", without_secrets(new.url))
        if outcome["dropped"]:
            LOG.warning("The router has dropped %d event(s) during the session's move.", outcome["dropped"])
        old.listen(tail)
        new.listen(self)
        return True

    def _repeat(self, request_id: int) -> None:
        """Send a call again, which has only waited at the old node."""
        request = self._requests.get(request_id)
        if request is None:
            return
        message = request.message
        self._send_frozen(message if type(message) is Frozen else Frozen(message, request.connection.codec))

    def _end_calls_on(self, old: Leg) -> None:
        """Fail the requests of an old connection that has ended."""
        self.tail = None
        for request_id, call in list(self._own_calls.items()):
            if call.connection is old:
                self._own_calls.pop(request_id, None)
                call.answer.settle(error=old.error)
        reason = "The request's node has stopped. The request may have taken effect."
        for request_id, request in list(self._requests.items()):
            if request.connection is old:
                message = request.message.original if type(request.message) is Frozen else request.message
                self.handle(wamp.Error(message.MESSAGE_TYPE, request_id, CANCELED, [reason]), old)


def _is_request(message: Any) -> bool:
    """Return True if the router will answer the message."""
    kind = type(message)
    return kind in _REQUESTS or (kind is wamp.Publish and bool(message.acknowledge))


def _write(message: Any, connection: Leg) -> bool:
    """Return False if the connection is closing. Its listener will learn that."""
    if connection.error:
        return False
    try:
        connection.protocol.send(message)
    except (Disconnected, TransportLost):
        return False
    return True


def _too_large(data: bytes, bytes_max: int) -> str:
    return f"The message has {len(data)} bytes, and the limit is {bytes_max}."


def _report_loss(message: Any, reason: str) -> None:
    """Log a message that was not sent. A request fails instead, and a stream is reported only with its last part."""
    kind = type(message)
    if kind is wamp.Publish and not message.acknowledge:
        LOG.warning("An event of %s was not sent. %s", message.topic, reason)
    elif kind is wamp.Error or (kind is wamp.Yield and not message.progress):
        LOG.warning("The answer to a call was not sent, and its caller gets an error. %s", reason)
