"""Dispatch calls of the router's own procedures under `wamp.` and `wampha.`, where clients cannot register.

The dealer uses this only if a CALL finds no registration. A handler takes a `MetaCall` and answers once, now or later,
or raises WampError instead. If a CANCEL, a timeout or the end of the caller's session ends the call first, the answer
is dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from wampha.base.metrics import Counters
from wampha.errors import AwaitingAuthorization, FeatureNotSupported, InvalidArgument, PayloadSizeExceeded, WampError
from wampha.limits import KIB
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import Payload, Untranscodable
from wampha.names.uri import HISTORY_POSITION, is_reserved
from wampha.names.workers import nodes_in
from wampha.routing.order.kinds import QUERY, TRAFFIC
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import QueryResult
from wampha.routing.rpc import call_limit
from wampha.routing.rpc.call_history import not_registered
from wampha.routing.rpc.call_states import InRouter, PendingCall
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.signature import Signature
from wampha.routing.sessions.readindex import ReadIndex
from wampha.routing.sessions.realm_scope import RealmScope
from wampha.routing.sessions.session import Session, audit_fields

ARGUMENT_BYTES_MAX: Final = 512 * KIB  # four times the largest testament; decoding and checking them takes one step

Handler = Callable[["MetaCall"], None]
Audited = Callable[["MetaCall"], Mapping[str, Any]]
Shortcut = Callable[[Session, Payload], Payload | None]


class MetaCall:
    """A call of one of the router's own procedures, with decoded arguments."""

    __slots__ = ("_calls", "_counters", "_pending", "_read_index", "_state", "args", "kwargs", "missing", "on_result")

    def __init__(
        self, calls: Calls, counters: Counters, read_index: ReadIndex, pending: PendingCall, state: InRouter
    ) -> None:
        """Decode the call's arguments. Raises WampError if they are passthru, encrypted, too large or undecodable."""
        self._state: Final = state
        self._calls: Final = calls
        self._counters: Final = counters
        self._read_index: Final = read_index
        self._pending: Final = pending
        self.missing: tuple[str, ...] = ()  # names of the nodes whose data the answer may lack
        self.on_result: Callable[[], None] | None = None  # called after a RESULT
        options = pending.call.options
        payload = pending.call.payload
        if options.get("ppt_scheme") or "enc_algo" in options:
            raise FeatureNotSupported("Router procedures do not accept passthru or encrypted payloads.")
        if len(payload.data) > ARGUMENT_BYTES_MAX:
            raise PayloadSizeExceeded(
                f"The arguments of {self.procedure} have {len(payload.data)} bytes, but the router's procedures take "
                f"at most {ARGUMENT_BYTES_MAX}. Send less, such as a link to the data."
            )
        try:
            elements = payload.elements()
        except Untranscodable as error:
            raise InvalidArgument(f"{self.procedure}: {error}") from None
        self.args: Final[list[Any]] = elements[0] if elements else []
        self.kwargs: Final[dict[str, Any]] = elements[1] if len(elements) > 1 else {}

    @property
    def caller(self) -> Session:
        return self._pending.caller

    @property
    def procedure(self) -> str:
        return self._pending.call.procedure

    @property
    def payload(self) -> Payload:
        """The arguments as the caller serialized them."""
        return self._pending.call.payload

    def handle(self, handler: Handler) -> None:
        """Run the handler now, and turn its WampError into ERROR. If it must wait for an authorizer, rerun it later."""
        try:
            handler(self)
        except WampError as error:
            self.refuse(error)
        except AwaitingAuthorization as awaiting:
            awaiting.awaited.then(lambda: None if self.ended else self.handle(handler))

    def read(self, handler: Handler, *, anyway: bool = False) -> None:
        """Run the handler once this node's tables show every change that any node has acknowledged to a client.

        If a node does not respond in time, run the handler without its changes. If the call has ended meanwhile, run
        the handler only with `anyway`.
        """

        def may_read(missing: tuple[str, ...]) -> None:
            self.missing = missing
            if anyway or not self.ended:
                self.handle(handler)

        self._read_index.read(may_read)

    def insist(self) -> None:
        """Make the caller's later messages wait for the answer without a time limit. The work must be sure to end."""
        if not self.ended:
            self._state.ensure_step().insist()

    def let_pass(self) -> None:
        """Let the caller's later messages continue before the answer."""
        self._state.ensure_step().finish()

    # ---- ending the call

    @property
    def ended(self) -> bool:
        return self._pending.ended

    def answer(self, *args: Any, **kwargs: Any) -> None:
        """End the call with a RESULT, unless it has already ended. The arguments must be serializable."""
        if not self.ended:
            self.answer_with(Payload.of(args, kwargs))

    def answer_with(self, payload: Payload) -> None:
        """End the call with a RESULT that has this payload, unless it has already ended."""
        if not self.ended:
            self._calls.result(self._pending, NO_OPTIONS, payload)
            if self.on_result is not None:
                self.on_result()

    def answer_gathered(self, result: QueryResult, *args: Any) -> None:
        """Answer with values from other nodes. If some nodes gave no answer, add the keywords `partial` and `missing`.

        Answers that come only from the replicated tables never have these keywords, even if a node was unreachable. The
        reason is that client libraries would then return a wrapper object instead of the expected value.
        """
        self.missing = result.missing
        self.answer(*args, **self._partial_kwargs())

    def refuse(self, error: WampError) -> None:
        """End the call with an ERROR, unless it has already ended.

        If some nodes gave no answer, the ERROR gets the keyword arguments `partial` and `missing`, which names them.
        """
        if not self.ended:
            self._counters.add("meta_calls_refused")
            error.kwargs.update(self._partial_kwargs())
            self._calls.refuse(self._pending, error)

    def _partial_kwargs(self) -> dict[str, Any]:
        return {"partial": True, "missing": nodes_in(self.missing)} if self.missing else {}

    # ---- arguments, by position (from 0) or name; each method raises InvalidArgument

    def id(self, position: int, name: str) -> int:
        """Return a required id argument. Accept a whole float, since JavaScript clients send those in CBOR."""
        value = self._required(position, name, "an id")
        if type(value) is float and value.is_integer():
            value = int(value)
        return self._of_type(value, int, name, "an id")

    def text(self, position: int, name: str) -> str:
        return self._of_type(self._required(position, name, "a string"), str, name, "a string")

    def required[Kind](self, position: int, name: str, kind: type[Kind], expected: str) -> Kind:
        """Return a required argument of type `kind`. `expected` names the type in errors."""
        return self._of_type(self._required(position, name, expected), kind, name, expected)

    def optional[Kind](self, position: int, name: str, kind: type[Kind], expected: str) -> Kind | None:
        """Return an argument of type `kind`, or None if absent or null. Position -1 means by keyword only."""
        value = self.given(position, name)
        return None if value is None else self._of_type(value, kind, name, expected)

    def given(self, position: int, name: str) -> Any:
        """Return an argument of any type, or None if it is absent."""
        value = self.args[position] if 0 <= position < len(self.args) else None
        return self.kwargs.get(name) if value is None else value

    def check(self, signature: Signature) -> None:
        """Refuse a call that has an argument, keyword or option which its handler would ignore."""
        if problem := signature.problem(self.args, self.kwargs):
            raise InvalidArgument(f"{self.procedure} has changed nothing. {problem} {signature.describe()}")

    def _required(self, position: int, name: str, expected: str) -> Any:
        if position < len(self.args):
            return self.args[position]
        for key in (name, f"{name}_id"):  # Crossbar's id arguments end in `_id`
            if key in self.kwargs:
                return self.kwargs[key]
        raise InvalidArgument(f"{self.procedure} lacks argument {position + 1}: {name} ({expected}).")

    def _of_type[Kind](self, value: Any, kind: type[Kind], name: str, expected: str) -> Kind:
        if type(value) is not kind:
            raise InvalidArgument(f"{self.procedure}: {name} must be {expected}.")
        return value


class _Procedure(NamedTuple):
    handler: Handler
    changes: bool
    reads: bool
    removes: bool
    kind: str
    shortcut: Shortcut | None
    audited: Audited | None
    signature: Signature | None


class Procedures:
    """The router's own procedures in one realm."""

    def __init__(self, ports: Ports, scope: RealmScope, *, calls: Calls, read_index: ReadIndex) -> None:
        self._announcements: Final = scope.announcements
        self._pipelines: Final = scope.order.pipelines
        self._calls: Final = calls
        self._read_index: Final = read_index
        self._audit: Final = ports.audit
        self._counters: Final = ports.counters
        self._procedures: Final[dict[str, _Procedure]] = {}

    def add(
        self,
        procedure: str,
        handler: Handler,
        *,
        changes: bool = False,
        reads: bool = False,
        removes: bool = False,
        kind: str = "",
        shortcut: Shortcut | None = None,
        audited: Audited | None = None,
        signature: Signature | None = None,
    ) -> None:
        """Register the handler of one of the router's own procedures.

        With `changes`, callers need an explicit permission for the procedure, and each call goes to the audit log. With
        `reads`, the handler waits until this node's tables show everything acknowledged to clients before the CALL.

        `kind` decides which of the caller's other messages wait for a call (`order/kinds.py`). The default is QUERY,
        or with `changes` the procedure's name. With `removes`, a call may make nodes remove other sessions'
        subscriptions and registrations, and the caller's later messages wait for that too.

        For a frequent call without options, `shortcut` may return the result from the undecoded arguments. If it
        returns None, the handler runs. `audited` returns the fields with which the audit log names a change's target.

        With a `signature`, the handler gets no call that has other arguments. Each procedure that `changes` or deletes
        something needs one.
        """
        assert is_reserved(procedure) and procedure not in self._procedures, (
            f"{procedure!r} must be reserved and not yet registered"
        )
        assert signature is not None or not changes, f"{procedure!r} must declare its arguments"
        self._procedures[procedure] = _Procedure(
            handler, changes, reads, removes, kind or (procedure if changes else QUERY), shortcut, audited, signature
        )

    def kind_of(self, name: str) -> str:
        """Return the kind of a call of this procedure, which need not be one of the router's (`order/kinds.py`)."""
        procedure = self._procedures.get(name)
        return TRAFFIC if procedure is None else procedure.kind

    def release(self) -> None:
        """Forget the handlers, which refer to the realm. Called when the realm is dropped."""
        self._procedures.clear()

    def take(self, pending: PendingCall) -> None:
        """Run the router procedure for an authorized call that matched no registration, or send `no_such_procedure`."""
        name = pending.call.procedure
        procedure = self._procedures.get(name)
        if procedure is None:
            self._calls.refuse(pending, not_registered(name))
            return
        self._calls.set_apart(pending)
        self._counters.values["heartbeats" if name == HISTORY_POSITION else "meta_calls"] += 1
        shortcut = None if pending.call.options else procedure.shortcut
        if shortcut is not None and (result := shortcut(pending.caller, pending.call.payload)) is not None:
            self._calls.result(pending, NO_OPTIONS, result)
            return
        if pending.more:  # refuse before any wait, since further parts of the call could not be handled
            self._counters.add("meta_calls_refused")
            self._calls.refuse(pending, FeatureNotSupported("Router procedures do not accept progressive calls."))
            return
        state = pending.enter_router(partial(self._pipelines.hold, pending.caller, procedure.kind))
        self._answer(procedure, pending, state)
        if not pending.ended:
            call_limit.note_pending(pending.caller, pending.call.request)
            state.ensure_step()

    def _answer(self, procedure: _Procedure, pending: PendingCall, state: InRouter) -> None:
        name = pending.call.procedure
        try:
            if procedure.changes:
                pending.caller.permissions.require_explicit("call", name)
            call = self._decoded(procedure, pending, state)
            if procedure.signature is not None:
                call.check(procedure.signature)
        except WampError as error:
            self._counters.add("meta_calls_refused")
            self._calls.refuse(pending, error)
        except AwaitingAuthorization as awaiting:
            awaiting.awaited.then(lambda: None if pending.ended else self._answer(procedure, pending, state))
        else:
            if procedure.removes:
                call.on_result = partial(self._announcements.hold_for_all_nodes, pending.caller, procedure.kind)
            if procedure.reads:
                call.read(procedure.handler, anyway=procedure.changes)
            else:
                call.handle(procedure.handler)

    def _decoded(self, procedure: _Procedure, pending: PendingCall, state: InRouter) -> MetaCall:
        """Decode a permitted call's arguments. Record a change in the audit log, even if they are undecodable."""
        call = None
        try:
            call = MetaCall(self._calls, self._counters, self._read_index, pending, state)
        finally:
            if procedure.changes:
                target = procedure.audited(call) if call and procedure.audited else {}
                fields = {**audit_fields(pending.caller), "procedure": pending.call.procedure, **target}
                self._audit.record("changed", fields)
        return call
