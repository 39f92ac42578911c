"""The router's own sessions, through which it calls authenticators and authorizers, and makes pinned calls."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from wampha.auth.principals import ROUTER_AUTHID
from wampha.auth.steps import CallProcedure, Grant, ProcedureResult
from wampha.errors import RetryLater, Unavailable, WampError
from wampha.messages.model import NO_OPTIONS, Call, Error, Publish, Result
from wampha.messages.payload import NOTHING, Payload, Untranscodable
from wampha.names.uri import Ids
from wampha.routing.access.local_procedures import LocalProcedures
from wampha.routing.realms.realm import Realm
from wampha.routing.realms.realms import Realms
from wampha.routing.replies import BY_ROUTER, CALL
from wampha.routing.rpc.call_states import PIN, PendingCall, Running
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.pinned.named_runs import Mark
from wampha.routing.rules.permissions import ACTIONS, Permission, Permissions
from wampha.routing.sessions.details import caller_of
from wampha.routing.sessions.session import INTERNAL, NULL_CONNECTION, Session
from wampha.routing.sessions.unconnected import Unconnected

_EVERYTHING: Final = Permissions([Permission(uri="", match="prefix", allow=frozenset(ACTIONS))])
_GRANT: Final = Grant(ROUTER_AUTHID, "trusted", INTERNAL, INTERNAL)  # Crossbar.io's name for this role


class InternalSession(Unconnected):
    """The router's own WAMP session in one realm. It has no connection."""

    def __init__(self, realm: Realm, session_id: int, rpc: CallParts) -> None:
        """Create the session. Authenticators and authorizers see `session_id` as their caller's id."""
        self._realm: Final = realm
        self._calls: Final = rpc.calls
        self._pinned: Final = rpc.pinned
        self.dealer: Final = realm.dealer
        self._requests: Final = itertools.count(1)
        self._pending: Final[dict[int, Callable[[Any], None]]] = {}  # request id -> the receiver of its answer
        self.session: Final = Session(
            session_id=session_id, realm=realm.name, grant=_GRANT, permissions=_EVERYTHING, client=self
        )
        self._pinned_details: Final = {**caller_of(self.session.originator), "receive_progress": True}

    def call(
        self, procedure: str, args: Sequence[Any], timeout_s: float, on_result: Callable[[ProcedureResult], None]
    ) -> None:
        """Call a procedure, and pass its first return value or its error to `on_result`.

        `on_result` runs exactly once: possibly at once, and within `timeout_s` even if the callee or its node dies.
        """
        request = next(self._requests)
        self._pending[request] = lambda answer: on_result(_result_of(answer))
        # Disclose the caller, as Crossbar.io does, so that a procedure can reject callers other than the router.
        options = {"timeout": max(1, round(timeout_s / self._realm.timeout_unit_s)), "disclose_me": True}
        try:
            self._realm.dealer.call(self.session, Call(request, options, procedure, Payload.of(args)))
        except WampError as error:
            self.send(Error(CALL, request, BY_ROUTER, error.uri))

    def publish(self, topic: str, payload: Payload, on_answer: Callable[[Any], None]) -> None:
        """Publish an event, and pass PUBLISHED or the ERROR to `on_answer`. Raises RetryLater without any effect."""
        request = next(self._requests)
        self._pending[request] = on_answer
        try:
            self._realm.receive(self.session, Publish(request, {"acknowledge": True}, topic, payload))
        except RetryLater:
            del self._pending[request]
            raise

    def open_pinned(
        self, procedure: str, payload: Payload, mark: Mark, on_answer: Callable[[Any], None]
    ) -> PendingCall:
        """Create a call for `Dealer.send_pinned`. It has no timeout. `on_answer` gets progressive results too."""
        request = next(self._requests)
        self._pending[request] = on_answer
        call = Call(request, NO_OPTIONS, procedure, payload)
        return self._calls.open(self.session, call, {**self._pinned_details, PIN: mark})

    def adopt_pinned(self, running: Running, procedure: str, on_answer: Callable[[Any], None]) -> PendingCall:
        """Become the caller of a pinned call that a local callee runs for another node."""
        request = next(self._requests)
        self._pending[request] = on_answer
        return self._pinned.adopt(running, self.session, Call(request, NO_OPTIONS, procedure, NOTHING))

    def forget_pinned(self, pending: PendingCall) -> None:
        """End a pinned call that another node has adopted. It gets no answer."""
        del self._pending[pending.call.request]
        self._pinned.forget(pending)

    @property
    def has_pending_calls(self) -> bool:
        return bool(self._pending)

    def send(self, message: Any) -> None:
        find = self._pending.get if is_progress(message) else self._pending.pop
        if (on_answer := find(message.request, None)) is not None:
            on_answer(message)


def is_progress(answer: Any) -> bool:
    return type(answer) is Result and "progress" in answer.details


def _result_of(answer: Any) -> ProcedureResult:
    if isinstance(answer, Error):
        return ProcedureResult(error=answer.error, text=error_text(answer.payload))
    try:
        args = answer.payload.args()
    except Untranscodable:
        return ProcedureResult(error=Unavailable.uri)
    return ProcedureResult(value=args[0] if args else None)


def error_text(payload: Payload) -> str | None:
    """Return an error's first argument as a string, or None if it has none."""
    try:
        args = payload.args()
    except Untranscodable:
        return None
    return None if not args or args[0] is None else str(args[0])


@attrs.define(eq=False, repr=False, kw_only=True)
class InternalSessions:
    """The router's own sessions, one for each realm and purpose, created on first use."""

    _realms: Realms
    _ids: Ids
    _rpc: CallParts
    _timeout_s: float
    _local: LocalProcedures
    _by_realm: dict[str, dict[str, InternalSession]] = attrs.field(factory=dict, init=False)

    def ask(self, ask: CallProcedure, on_result: Callable[[ProcedureResult], None], purpose: str = "") -> None:
        """Call an authenticator or authorizer, and pass its result or error to `on_result`.

        `on_result` runs exactly once, within the timeout and possibly before this returns.
        """
        if (local := self._local.find(ask.procedure)) is not None:
            local(ask, on_result)
            return
        if (internal_session := self.of(ask.realm, purpose)) is None:
            on_result(ProcedureResult(error="wamp.error.no_such_realm"))
        else:
            internal_session.call(ask.procedure, ask.args, self._timeout_s, on_result)

    def of(self, name: str, purpose: str = "") -> InternalSession | None:
        """Return a session in the named realm, or None if there is no such realm. Each purpose has its own limits."""
        if (realm := self._realms.find(name)) is None:
            return None
        sessions = self._by_realm.setdefault(name, {})
        if purpose not in sessions:
            sessions[purpose] = InternalSession(realm, self._ids.session(), self._rpc)
        return sessions[purpose]

    def named_runs(self, name: str) -> Mapping[Session, dict[str, list[Mark]]]:
        """Return the realm's local callees that can join runs, each with the marks that it has named, by URI."""
        realm = self._realms.by_name.get(name)
        return {} if realm is None else realm.registrations.named_runs.by_callee

    def has_pending_calls(self, realm: str) -> bool:
        return any(each.has_pending_calls for each in self._by_realm.get(realm, {}).values())

    def forget(self, realm: str) -> None:
        """Close the router's sessions in a realm that was removed. Their pending calls fail."""
        for internal_session in self._by_realm.pop(realm, {}).values():
            self._rpc.calls.caller_dismissed(internal_session.session)
            internal_session.session.open = False
            internal_session.session.client = NULL_CONNECTION  # breaks a reference cycle that holds the realm

    def reset(self) -> None:
        """Close the router's own sessions and fail their calls. Called when the cluster declares this node dead."""
        for realm in list(self._by_realm):
            self.forget(realm)
