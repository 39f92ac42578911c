"""Turn a client's message into a step of its session's pipeline: find its kind, and decide if it may start early."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, Protocol

import msgspec

from wampha.base.clock import Cancellable, Clock
from wampha.errors import ProcedureAlreadyExists, ProtocolViolation, Unavailable, WampError
from wampha.messages.model import Call, Error, InvalidPayload, Options, Publish, Register, Subscribe
from wampha.messages.payload import NOTHING, Payload
from wampha.names.uri import EXACT, OPEN_PROCEDURES, UriRules, check_match, check_not_reserved
from wampha.routing.order import kinds
from wampha.routing.order.kinds import ADD, ADD_IF_WATCHED, ANSWER, REMOVAL, STARTED, STARTS_PAST, STORE, Kinds
from wampha.routing.order.pipeline import Pipeline, Step
from wampha.routing.rules.feeds import permission_for
from wampha.routing.rules.permissions import Permissions
from wampha.routing.sessions.session import Session

_HEADER_BYTES: Final = 16  # counted for each message, so that empty ones are limited too
_STORE_IF_AUTHORIZED: Final = STARTS_PAST[STORE] & (STARTED | {ANSWER})
_URIS: Final[dict[type, str]] = {Call: "procedure", Register: "procedure", Error: "error"}  # otherwise `topic`
_OPTIONS: Final[dict[type, str]] = {Error: "details"}  # otherwise `options`
_ACTIONS: Final[dict[type, str]] = {Call: "call", Publish: "publish", Register: "register", Subscribe: "subscribe"}
_encode: Final = msgspec.msgpack.Encoder().encode


class Handlers(Protocol):
    """The `Realm` methods that handle a message from a pipeline."""

    uris: UriRules

    @property
    def has_meta_subscribers(self) -> bool: ...

    def kind_of(self, message: Any) -> str: ...

    def may_store_early(self, session: Session) -> bool: ...

    def may_store_before(self, session: Session, message: Call | Publish) -> bool: ...

    def handle(self, session: Session, message: Any) -> None: ...

    def refuse(self, session: Session, message: Any, error: WampError) -> None: ...


class CallTimer(Protocol):
    """The `Dealer` methods that apply a call's `timeout` option to the time in a pipeline."""

    def timeout_s(self, caller: Session, call: Call) -> float: ...

    def shorten_timeout(self, caller: Session, call: Call, waited_s: float) -> None: ...

    def time_out_unsent(self, caller: Session, call: Call) -> None: ...


class MessageStep(Step):
    """A message from a session that has a pipeline."""

    __slots__ = ("_asked_in", "_handlers", "_in_turn_only", "_message", "_session")

    def __init__(self, kind: str, handlers: Handlers, session: Session, message: Any) -> None:
        Step.__init__(self, kind)
        self._handlers: Final = handlers
        self._session: Final = session
        self._message = message  # None for a started SUBSCRIBE or REGISTER, which the session's limits count
        self._in_turn_only = False
        self._asked_in: object = None  # the version of the session's permissions at `ask_ahead`

    def run(self) -> None:
        try:
            self._handlers.handle(self._session, self._message)
        except WampError as error:
            self._handlers.refuse(self._session, self._message, error)
        except ProtocolViolation as violation:
            self._violated(violation)

    def _violated(self, violation: ProtocolViolation) -> None:
        session = self._session
        if session.pipeline is not None:
            session.pipeline.drop_messages()
        if session.connection is not None:
            session.connection.violated(violation)

    def weight(self) -> int:
        message = self._message
        if message is None:
            return 0
        message = message.message if type(message) is InvalidPayload else message
        options = getattr(message, _OPTIONS.get(type(message), "options"), None)
        payload = getattr(message, "payload", NOTHING)
        return weight_of(getattr(message, _URIS.get(type(message), "topic"), ""), options, payload)

    def ask_ahead(self, *, is_settled: bool) -> bool:
        message = self._message
        rights = self._session.permissions
        if self._asked_in is rights.version or (action := _ACTIONS.get(type(message))) is None:
            return True
        with suppress(WampError):  # the message is refused in its turn
            uri = getattr(message, _URIS.get(type(message), "topic"))
            options = message.options
            match = check_match(options.get("match", EXACT)) if action in ("register", "subscribe") else EXACT
            self._handlers.uris.check_pattern(match, uri)
            if action == "subscribe":
                action, uri = permission_for(match, uri)
            elif action != "call":
                check_not_reserved(uri)
            if not rights.ask_ahead(action, match, uri, options, is_settled=is_settled):
                return False
        self._asked_in = rights.version
        return True

    def starts_past(self) -> Kinds | None:
        past = STARTS_PAST.get(self.kind)
        if past is None:
            return None
        if self._in_turn_only or (self.kind == STORE and not self._handlers.may_store_early(self._session)):
            return frozenset()
        if self.kind == ADD and self._handlers.has_meta_subscribers:
            return ADD_IF_WATCHED
        pipeline = self._session.pipeline if self.kind == ADD else None
        if pipeline and pipeline.has(kinds.STORE_QUERY) and pipeline.called.keys() <= OPEN_PROCEDURES:
            return (past & STARTED) | {kinds.STORE_QUERY}  # `position` and `resume` show no unanswered request
        if not isinstance(self._session.permissions, Permissions):  # an authorizer must get its questions in order
            return _STORE_IF_AUTHORIZED if self.kind == STORE else past & STARTED
        return past & STARTED if type(self._message) is Register and self._could_take_a_call() else past

    def _could_take_a_call(self) -> bool:
        """Return True if this REGISTER could change where one of the session's waiting calls goes."""
        message = self._message
        pipeline = self._session.pipeline
        is_pattern = message.options.get("match", EXACT) != EXACT
        return is_pattern or (pipeline is not None and message.procedure in pipeline.called)

    def may_be_passed(self) -> bool:
        if self.kind != kinds.EVENT:
            return True
        has_receipt = self._message.request in (self._session.receipts or ())  # it takes the log (protocol rule 222)
        is_plain = not has_receipt and not self.has_changed_kind()
        return is_plain and self._handlers.may_store_before(self._session, self._message)

    def has_changed_kind(self) -> bool:
        return self._handlers.kind_of(self._message) != self.kind

    def start(self) -> bool:
        has_changed = self.size and self.has_changed_kind()
        if has_changed or (self.kind == STORE and self.pipeline and not self.pipeline.lets_store_early()):
            self._in_turn_only = True
            return False
        try:
            self._handlers.handle(self._session, self._message)
        except ProtocolViolation:
            self._in_turn_only = True
            return False
        except WampError as error:
            self._in_turn_only = self._may_succeed_later(error)
            if self._in_turn_only:
                return False
            if not self.postpones(self._refuse, error.without_frames()):
                self._refuse(error)
        else:
            if self.kind != STORE:
                self._message = None
        return True

    def _may_succeed_later(self, error: WampError) -> bool:
        """Return True if earlier steps may remove the cause of this error: a conflict, or a limit."""
        frees_room = self.pipeline is not None and self.pipeline.has(REMOVAL)
        return isinstance(error, ProcedureAlreadyExists) or (frees_room and isinstance(error, Unavailable))

    def _refuse(self, error: WampError) -> None:
        self._handlers.refuse(self._session, self._message, error)
        self.finish()


class CallStep(MessageStep):
    """A CALL from a session that has a pipeline. Its `timeout` runs while it waits, except for an authorizer."""

    __slots__ = ("_call_timer", "_clock", "_has_timed_out", "_is_later_part", "_timer")

    def __init__(
        self, kind: str, handlers: Handlers, session: Session, call: Call, *, call_timer: CallTimer, clock: Clock
    ) -> None:
        MessageStep.__init__(self, kind, handlers, session, call)
        self._call_timer: Final = call_timer
        self._clock: Final = clock
        self._timer: Cancellable | None = None
        self._has_timed_out = False  # it still waits for its turn, so that its memory is counted
        self._is_later_part = False  # of a progressive call

    def ask_ahead(self, *, is_settled: bool) -> bool:
        return self._is_later_part or MessageStep.ask_ahead(self, is_settled=is_settled)

    def may_be_passed(self) -> bool:
        return self._handlers.may_store_before(self._session, self._message)

    def on_waiting(self, pipeline: Pipeline) -> None:
        call = self._message
        session = self._session
        pipeline.called[call.procedure] = pipeline.called.get(call.procedure, 0) + 1
        request = call.request
        self._is_later_part = request in session.calls or request in session.unfinished or request in pipeline.streams
        if not call.options:
            return
        if call.options.get("progress") is True:
            pipeline.streams.add(call.request)
        if not self._is_later_part and call.options.get("timeout"):
            self._timer = self._clock.call_later(self._call_timer.timeout_s(session, call), self._time_out)

    def on_waited(self, pipeline: Pipeline) -> None:
        call = self._message
        if count := pipeline.called.pop(call.procedure) - 1:
            pipeline.called[call.procedure] = count
        pipeline.streams.discard(call.request)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def run(self) -> None:
        if self._has_timed_out:
            return
        if self._timer is None or self._has_awaited_authorizer():
            MessageStep.run(self)
            return
        waited_s = self._clock.now() - self.since
        if waited_s >= self._call_timer.timeout_s(self._session, self._message):  # the timer may be due
            self._time_out()
        if not self._has_timed_out:
            MessageStep.run(self)
            self._call_timer.shorten_timeout(self._session, self._message, waited_s)

    def _has_awaited_authorizer(self) -> bool:
        return self.pipeline is not None and self.pipeline.has_authorized_since(self.since)

    def _time_out(self) -> None:
        if not self._has_timed_out and not self._has_awaited_authorizer():
            self._has_timed_out = True
            self._call_timer.time_out_unsent(self._session, self._message)


def weight_of(uri: str, options: Options | None, payload: Payload) -> int:
    """Return the approximate size in bytes of a client's message with these parts."""
    return _HEADER_BYTES + len(uri) + (len(_encode(options)) if options else 0) + len(payload.data)
