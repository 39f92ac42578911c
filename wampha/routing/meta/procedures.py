"""Procedures that the router itself answers: below `wamp.` and `wampha.`, where no client can register.

The dealer comes here only when a CALL finds no registration. A handler takes a `MetaCall` and answers it once, at once
or later; or it raises WampError before it has answered. Whatever else ends the call meanwhile (CANCEL, `timeout`, the
caller's end) ends it for good: an answer that comes later is dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from wampha.errors import AwaitingAuthorization, FeatureNotSupported, InvalidArgument, WampError
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import Payload, Untranscodable
from wampha.metrics import Counters
from wampha.names.uri import is_reserved
from wampha.names.workers import nodes_in
from wampha.routing.cluster_queries import QueryResult
from wampha.routing.ports import Ports
from wampha.routing.readindex import ReadIndex
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.rerouting import not_registered
from wampha.routing.sessions.session import PendingCall, Session, who

_Kind = TypeVar("_Kind")
Handler = Callable[["MetaCall"], None]


class MetaCall:
    """One CALL of a procedure of the router, with its arguments decoded."""

    __slots__ = ("_calls", "_counters", "_pending", "_read_index", "args", "kwargs", "missing")

    def __init__(self, calls: Calls, counters: Counters, read_index: ReadIndex, pending: PendingCall) -> None:
        """Raises WampError for a call that the router cannot read."""
        self._calls: Final = calls
        self._counters: Final = counters
        self._read_index: Final = read_index
        self._pending: Final = pending
        self.missing: tuple[str, ...] = ()  # names of nodes of which the answer may lack something
        options, payload = pending.call.options, pending.call.payload
        if options.get("ppt_scheme") or "enc_algo" in options:
            raise FeatureNotSupported("The router's own procedures take no payload that only its receiver can read.")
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

    def handle(self, handler: Handler) -> None:
        """Let `handler` answer now; what it raises ends the call, or waits."""
        try:
            handler(self)
        except WampError as error:
            self.refuse(error)
        except AwaitingAuthorization as awaiting:
            awaiting.awaited.then(lambda: None if self.over else self.handle(handler))

    def read(self, handler: Handler, *, anyway: bool = False) -> None:
        """`handle`, when the tables show all that any client was told before now.

        `anyway`: though nobody waits for the answer any more, since it is to change something.
        """

        def may_read(missing: tuple[str, ...]) -> None:
            self.missing = missing
            if anyway or not self.over:
                self.handle(handler)

        self._read_index.read(may_read)

    # ---- the end

    @property
    def over(self) -> bool:
        """Whether the call has ended: nobody waits for an answer."""
        return self._pending.ended

    def answer(self, *args: Any, **kwargs: Any) -> None:
        """End the call with RESULT, values as `Payload.of` takes them; nothing happens if it has ended."""
        if not self.over:
            self._calls.result(self._pending, NO_OPTIONS, Payload.of(args, kwargs))

    def done(self) -> None:
        """End the call with an empty RESULT."""
        self.answer()

    def answer_gathered(self, query_result: QueryResult, *args: Any) -> None:
        """`answer` with what all nodes have said that know something of it.

        If nodes are missing, kwargs say so: `partial`, and their names in `missing`. What the tables alone answer has
        none, whoever was not heard: with kwargs, libraries give a program another object than the value it expects.
        """
        self.missing = query_result.missing
        self.answer(*args, **self._lacks())

    def refuse(self, error: WampError) -> None:
        """End the call with ERROR; its kwargs name nodes that are missing."""
        if not self.over:
            self._counters.add("meta_calls_refused")
            error.kwargs.update(self._lacks())
            self._calls.refuse(self._pending, error)

    def _lacks(self) -> dict[str, Any]:
        return {"partial": True, "missing": nodes_in(self.missing)} if self.missing else {}

    # ---- arguments, counted from 0, or by name; each raises InvalidArgument

    def id(self, position: int, name: str) -> int:
        """A required id. A float without fraction is one: so clients write CBOR in JavaScript."""
        value = self._required(position, name, "an id")
        if type(value) is float and value.is_integer():
            value = int(value)
        return self._of_type(value, int, name, "an id")

    def text(self, position: int, name: str) -> str:
        """A required string."""
        return self._of_type(self._required(position, name, "a string"), str, name, "a string")

    def required(self, position: int, name: str, kind: type[_Kind], words: str) -> _Kind:
        """A required argument; `words` say what it must be."""
        return self._of_type(self._required(position, name, words), kind, name, words)

    def optional(self, position: int, name: str, kind: type[_Kind], words: str) -> _Kind | None:
        """An argument that may be left out or null, by position or by name; `words` say what it must be."""
        value = self.given(position, name)
        return None if value is None else self._of_type(value, kind, name, words)

    def given(self, position: int, name: str) -> Any:
        """The same, whatever it is."""
        value = self.args[position] if 0 <= position < len(self.args) else None
        return self.kwargs.get(name) if value is None else value

    def _required(self, position: int, name: str, words: str) -> Any:
        if position < len(self.args):
            return self.args[position]
        for known_as in (name, f"{name}_id"):  # the latter is how Crossbar calls ids
            if known_as in self.kwargs:
                return self.kwargs[known_as]
        raise InvalidArgument(f"{self.procedure} needs {words} as argument {position + 1}: {name}.")

    def _of_type(self, value: Any, kind: type[_Kind], name: str, words: str) -> _Kind:
        if type(value) is not kind:
            raise InvalidArgument(f"{self.procedure}: {name} must be {words}.")
        return value


class _Procedure(NamedTuple):
    handler: Handler
    changes: bool
    reads: bool


class Procedures:
    """What the router answers in one realm."""

    def __init__(self, ports: Ports, *, calls: Calls, read_index: ReadIndex) -> None:
        self._calls: Final = calls
        self._read_index: Final = read_index
        self._audit: Final = ports.audit
        self._counters: Final = ports.counters
        self._procedures: Final[dict[str, _Procedure]] = {}

    def add(self, procedure: str, handler: Handler, *, changes: bool = False, reads: bool = False) -> None:
        """Answer `procedure` by `handler` from now on.

        Who `changes` something with it needs a permission that was meant for it: `Permissions.require_meant`. If it
        `reads` the tables, they show all that any client was told before the CALL came.
        """
        assert is_reserved(procedure) and procedure not in self._procedures, f"{procedure!r} is ours, and new"
        self._procedures[procedure] = _Procedure(handler, changes, reads)

    def names(self) -> Sequence[str]:
        """All procedures, in the order in which they were added."""
        return tuple(self._procedures)

    def take(self, pending: PendingCall) -> None:
        """Answer a call for which there is no registration; `call` itself is allowed already."""
        name = pending.call.procedure
        procedure = self._procedures.get(name)
        if procedure is None:
            self._calls.refuse(pending, not_registered(name))
            return
        self._counters.add("meta_calls")
        if pending.more:  # before anything is waited for: further parts would have nowhere to go
            self._counters.add("meta_calls_refused")
            self._calls.refuse(pending, FeatureNotSupported("The router's own procedures take no progressive calls."))
            return
        self._answer(procedure, pending)

    def _answer(self, procedure: _Procedure, pending: PendingCall) -> None:
        name = pending.call.procedure
        try:
            if procedure.changes:
                pending.caller.permissions.require_meant("call", name)
                self._audit.record("changed", {**who(pending.caller), "procedure": name})
            call = MetaCall(self._calls, self._counters, self._read_index, pending)
        except WampError as error:
            self._counters.add("meta_calls_refused")
            self._calls.refuse(pending, error)
        except AwaitingAuthorization as awaiting:
            awaiting.awaited.then(lambda: None if pending.ended else self._answer(procedure, pending))
        else:
            if procedure.reads:
                call.read(procedure.handler, anyway=procedure.changes)
            else:
                call.handle(procedure.handler)
