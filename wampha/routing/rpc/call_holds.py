"""Keep a caller's calls in order while their callee is replaced or migrates (protocol promise P3).

The callee's old node *returns* the calls that it has queued: it reports them to the caller's node as not delivered. If
the caller's next call reached the new callee first, the returned calls would arrive out of order.

So the caller's node *holds* (delays) both new and returned calls until the old node has returned everything. It then
routes them in their original order. Calls to other callees continue meanwhile.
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
    """Ask a node for the index of the last log entry that it has applied.

    The answer arrives after all calls that the node has sent back as undelivered so far.
    """


class HeldCallRouter(Protocol):
    def route_held(self, pending: PendingCall) -> None: ...


@attrs.define(eq=False, repr=False)
class _Hold:
    """The calls of a caller that are delayed to keep their order, and the conditions for routing them."""

    deadline: float
    procedures: set[tuple[str, str]] = attrs.Factory(set)  # (match, URI) of registrations whose calls are held
    callees: set[int] = attrs.Factory(set)  # session ids of callees; calls to them are held
    awaited: dict[Owner, int] = attrs.Factory(dict)  # node that may return calls -> log index that it must reach
    calls: dict[PendingCall, Callee | None] = attrs.Factory(dict)  # call -> the callee that returned it
    router: HeldCallRouter | None = None
    index: int = 0  # the log index that those nodes have reached, and this node must reach too
    until_tick: bool = False  # this node's table is outdated, so an immediate retry is useless

    def is_over(self, applied: int) -> bool:
        return not (self.awaited or self.until_tick) and applied >= self.index


class CallHolds:
    """Delays a local caller's calls while its earlier calls may come back undelivered from a replaced callee.

    This keeps the calls in order. One instance serves all realms.
    """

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
        """Keep calls in order while the `with` block applies log changes that revoke registrations.

        Each local caller with a call forwarded to a revoked callee has its further calls to that procedure or callee
        delayed. The block must revoke this node's own callees; the calls that they give back are delayed too.
        """
        revoked = [change for change in changes if type(change) is RegistrationRemoved and change.reason]
        if not revoked:
            yield
            return
        procedures: dict[tuple[Owner, int], set[tuple[str, str]]] = {}  # callee -> its revoked (match, URI) pairs
        for change in revoked:
            procedures.setdefault((change.owner, change.session), set()).add((change.match, change.procedure))
        for owner in dict.fromkeys(change.owner for change in revoked):
            for pending in self._calls.outgoing(owner):
                assert pending.target is not None, "a forwarded call has a target"
                if found := procedures.get((owner, pending.target.session)):
                    hold = self._hold_of(pending.caller)
                    hold.procedures |= found
                    hold.callees.add(pending.target.session)
                    hold.awaited[owner] = self._ledger.applied
        outer, self._replacing = self._replacing, True
        try:
            yield
        finally:
            self._replacing = outer
        self._ask()
        self._release()

    def applies(self, pending: PendingCall, registration: Registration) -> bool:
        """Return True if the call must be delayed, because earlier calls of its caller may come back undelivered."""
        hold = self.by_caller.get(pending.caller)
        if hold is None:
            return self._replacing
        return (
            self._replacing
            or (registration.match, registration.procedure) in hold.procedures
            or any(callee.session in hold.callees for callee in registration.callees)
        )

    def add(self, pending: PendingCall, registration: Registration, router: HeldCallRouter) -> None:
        """Delay a call that no callee has at the moment, until its caller's earlier calls can no longer come back.

        The caller's delayed calls then go to `router` in their original order, except those that have ended.
        """
        hold = self._hold_of(pending.caller)
        hold.procedures.add((registration.match, registration.procedure))
        hold.callees.update(callee.session for callee in registration.callees)
        hold.calls[pending], pending.target = pending.target, None
        hold.router = router

    def add_until_tick(self, pending: PendingCall, registration: Registration, router: HeldCallRouter) -> None:
        """Delay a call like `add`, but at least until the next tick, so that this node's table can catch up.

        The table still lists a callee whose node has answered that it lacks the registration.
        """
        self.add(pending, registration, router)
        hold, owner = self.by_caller[pending.caller], self._ledger.owner
        hold.until_tick = True
        if len(pending.caller.calls) > 1:  # the other calls may be on their way back too
            hold.awaited = {each.owner: 0 for each in registration.callees if each.owner != owner} | hold.awaited
            self._ask()

    def on_tick(self) -> None:
        """Route the calls that were delayed to keep their order, if they need not wait any longer.

        For the other calls, ask the replaced callees' nodes again how far they have applied the log. The wait for those
        nodes ends after `_HOLD_S`.
        """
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
        """Forget all delayed calls without routing them. Called when the cluster has declared this node dead."""
        self.by_caller.clear()
        self._asking = False

    def _hold_of(self, caller: Session) -> _Hold:
        if caller not in self.by_caller:
            self.by_caller[caller] = _Hold(self._clock.now() + _HOLD_S)
        return self.by_caller[caller]

    def _ask(self) -> None:
        """Ask the nodes that may still send calls back how far they have applied the log.

        Only one request runs at a time. Its answers count only for the callers that are waiting when it starts.
        """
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
        """Stop waiting for the nodes that have applied the log far enough or gave no answer.

        Then route the delayed calls that wait for nothing else.
        """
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
