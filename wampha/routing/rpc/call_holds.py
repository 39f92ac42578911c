"""Keep a caller's calls in order while their callee is replaced or migrates (protocol promise P3).

The callee's old node returns the calls that it has queued. If the caller's next call reached the new callee first, the
returned calls could not follow it. So the caller's node holds both kinds until the old node has returned everything,
and then routes them in their original order. Calls to other callees continue meanwhile.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, Protocol

import attrs

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Ports
from wampha.routing.rpc.calls import Calls, forget_attempt
from wampha.routing.sessions.session import PendingCall, Session
from wampha.state.changes import RegistrationRemoved
from wampha.state.commands import Owner
from wampha.state.tables import Callee, Registration

_HOLD_S: Final = 2.0  # the longest wait for a node that lags behind; its lease has ended by then


class AppliedIndex(Question, frozen=True, tag="AppliedIndex"):
    """Ask a node for its applied log index. The answer arrives after the calls that the node has returned so far."""


class HeldCallRouter(Protocol):
    def route_held(self, pending: PendingCall) -> None: ...


@attrs.define(eq=False, repr=False)
class _Hold:
    """The held calls of one caller."""

    deadline: float
    procedures: set[tuple[str, str]] = attrs.Factory(set)  # (match, URI) of registrations whose calls are held
    callees: set[int] = attrs.Factory(set)  # ids of sessions whose calls are held
    awaited: dict[Owner, int] = attrs.Factory(dict)  # node that may return calls -> log index that it must reach
    calls: dict[PendingCall, Callee | None] = attrs.Factory(dict)  # -> the callee that returned the call
    router: HeldCallRouter | None = None
    index: int = 0  # the log index that those nodes have reached, and this node must reach too
    until_tick: bool = False  # this node's table is outdated, so an immediate retry is useless

    def is_over(self, applied: int) -> bool:
        return not (self.awaited or self.until_tick) and applied >= self.index


class CallHolds:
    """Holds the calls of this node's sessions that must wait for returned calls. Serves all realms."""

    def __init__(self, ports: Ports, *, calls: Calls, cluster_queries: ClusterQueries) -> None:
        self.by_caller: Final[dict[Session, _Hold]] = {}
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._calls: Final = calls
        self._cluster_queries: Final = cluster_queries
        self._asking = False
        self._replacing = False  # this node's own callees may be returning calls right now
        cluster_queries.answer(AppliedIndex, lambda _: self._ledger.applied, answers=int)

    @contextmanager
    def applying(self, changes: Sequence[Any]) -> Iterator[None]:
        """Start a hold for each caller whose callee these log changes revoke. Revoke local callees inside the block."""
        revoked = [change for change in changes if type(change) is RegistrationRemoved and change.reason]
        if not revoked:
            yield
            return
        by_callee = {(change.owner, change.session): change for change in revoked}
        for owner in dict.fromkeys(change.owner for change in revoked):
            for pending in self._calls.outgoing(owner):
                assert pending.target is not None, "a forwarded call has a target"
                if (change := by_callee.get((owner, pending.target.session))) is not None:
                    hold = self._hold_of(pending.caller)
                    hold.procedures.add((change.match, change.procedure))
                    hold.callees.add(change.session)
                    hold.awaited[owner] = self._ledger.applied
        outer, self._replacing = self._replacing, True
        try:
            yield
        finally:
            self._replacing = outer
        self._ask()
        self._release()

    def applies(self, pending: PendingCall, registration: Registration) -> bool:
        """Return True if the call must wait, because earlier calls of its caller may still be returned."""
        hold = self.by_caller.get(pending.caller)
        if hold is None:
            return self._replacing
        return (
            self._replacing
            or (registration.match, registration.procedure) in hold.procedures
            or any(callee.session in hold.callees for callee in registration.callees)
        )

    def add(self, pending: PendingCall, registration: Registration, router: HeldCallRouter) -> None:
        """Hold a call that no callee has, and later pass it to `router`, unless it has ended."""
        hold = self._hold_of(pending.caller)
        hold.procedures.add((registration.match, registration.procedure))
        hold.callees.update(callee.session for callee in registration.callees)
        hold.calls[pending], pending.target = pending.target, None
        hold.router = router

    def add_until_tick(self, pending: PendingCall, registration: Registration, router: HeldCallRouter) -> None:
        """Hold a call at least until the next tick, because the table lists a callee that its node reported absent."""
        self.add(pending, registration, router)
        hold, owner = self.by_caller[pending.caller], self._ledger.owner
        hold.until_tick = True
        if len(pending.caller.calls) > 1:  # the other calls may be on their way back too
            hold.awaited.update((callee.owner, 0) for callee in registration.callees if callee.owner != owner)
            self._ask()

    def on_tick(self) -> None:
        """Route the calls whose wait is over, and ask again the nodes that lag behind."""
        if not self.by_caller:
            return
        now = self._clock.now()
        for hold in self.by_caller.values():
            hold.until_tick = False
            if now >= hold.deadline:
                hold.awaited.clear()
                hold.index = 0
        self._release()
        self._ask()

    def clear(self) -> None:
        """Forget all holds, because this incarnation has ended."""
        self.by_caller.clear()
        self._asking = False

    def _hold_of(self, caller: Session) -> _Hold:
        if caller not in self.by_caller:
            self.by_caller[caller] = _Hold(self._clock.now() + _HOLD_S)
        return self.by_caller[caller]

    def _ask(self) -> None:
        """Ask all awaited nodes in one request. Its answers count only for the holds that exist now."""
        if self._asking:
            return
        holds = [hold for hold in self.by_caller.values() if hold.awaited]
        nodes = dict.fromkeys(owner for hold in holds for owner in hold.awaited)
        if not nodes:
            return
        self._asking = True
        try:
            self._cluster_queries.ask(AppliedIndex(), partial(self._answered, holds, nodes), nodes=nodes)
        except Unavailable:
            self._asking = False

    def _answered(self, holds: list[_Hold], nodes: Iterable[Owner], result: QueryResult) -> None:
        """Stop waiting for the nodes that have caught up, and for those that gave no answer."""
        self._asking = False
        for hold in holds:
            for owner in hold.awaited.keys() & nodes:
                index = result.answers.get(owner, hold.awaited[owner])
                if index >= hold.awaited[owner]:
                    hold.index = max(hold.index, index)
                    del hold.awaited[owner]
        self._release()

    def _release(self) -> None:
        if self._replacing or not self._ledger.serving():
            return
        over = [caller for caller, hold in self.by_caller.items() if hold.is_over(self._ledger.applied)]
        for hold in [self.by_caller.pop(caller) for caller in over]:
            calls = sorted(hold.calls, key=lambda pending: pending.order)
            for pending in reversed(calls):
                forget_attempt(pending, hold.calls[pending])
            for pending in calls:
                if hold.router is not None and not pending.ended:
                    hold.router.route_held(pending)
