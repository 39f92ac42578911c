"""Deliver calls to this node's callees in order, although a callee may still wait for its REGISTERED.

Nodes route to a new callee before it has got that message, and an INVOCATION must not precede it (protocol rule 3).
Such *early* calls wait in `waiting/for_registered.py`, and the session's later calls wait behind them. They go on when
the registration is decided, or return to their callers' dealers if it has failed or was replaced (rule 38).

A call that need not wait here goes to `callee_queues.py`, which checks the callee's concurrency limit.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from wampha.messages.model import Options
from wampha.messages.payload import Payload
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_states import AnyCall
from wampha.routing.rpc.callee_queues import CalleeQueues
from wampha.routing.rpc.callee_watch import CalleeWatch
from wampha.routing.rpc.choice.invocation_policy import SPREADING
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.rpc.returned_calls import ReturnedCalls
from wampha.routing.rpc.waiting.for_registered import EarlyCall, EarlyCalls
from wampha.routing.rpc.waiting.free_slots import FreeCallee
from wampha.routing.sessions.session import Session
from wampha.state.apply_registrations import LAST
from wampha.state.tables import Callee, Registration


class CalleeDelivery:
    """The entrance for calls to this node's callees in one realm. It owns the early calls."""

    def __init__(
        self,
        ports: Ports,
        rpc: CallParts,
        *,
        realm: str,
        registrations: LocalRegistrations,
        queues: CalleeQueues,
        returns: ReturnedCalls,
        watch: CalleeWatch,
    ) -> None:
        self.early: Final[dict[Session, EarlyCalls[LocalRegistration]]] = {}  # callee -> its early calls
        self._realm: Final = realm
        self._ledger: Final = ports.ledger
        self._away: Final = rpc.away_callees
        self._free_slots: Final = rpc.free_slots
        self._connections: Final = rpc.flow.connections
        self._reachable: Final = rpc.failovers.reachable
        self._health: Final = rpc.health
        self._registrations: Final = registrations
        self._active: Final = registrations.active
        self._queues: Final = queues
        self._returns: Final = returns
        self._watch: Final = watch

    def deliver(
        self,
        local: LocalRegistration,
        work: AnyCall,
        details: Options,
        payload: Payload,
        *,
        registration: int,
        waits: bool,
    ) -> bool:
        """Send the INVOCATION, or queue it. Return False if the callee can take the call neither now nor later.

        The call is queued while the callee awaits its REGISTERED. At the callee's concurrency limit, it is queued only
        if `waits` is set, the queue has room, and the call is not sent in parts. `registration` is the id that the
        caller's node has routed it by.
        """
        if self.early or not local.id:
            call = EarlyCall(local, registration, details, payload, waits)
            if self._queue_early(local, work, call):
                return True
        return self._queues.send_or_queue(local, work, details, payload, waits)

    def free_slots(self, row: Registration) -> list[FreeCallee]:
        """Return the local callees that should get a queued call now, best first."""
        free = []
        callees: Sequence[Callee] = self._reachable(self._away.present(row)) or row.callees
        if self._connections.levels:
            callees = self._connections.emptiest(row, callees)
        responsive = {callee.session for callee in self._away.responsive(row, callees)}
        for callee in callees:
            local = self._active.get((row.id, callee.session))
            if not (local and local.slots) or local.slots.full or local.slots.queue or local.session in self.early:
                continue
            if callee.session in responsive or self._health.may_be_busy(local.session):
                free.append((callee.session, local.slots, self._queues.queue_max))
        if row.policy in SPREADING:
            free.sort(key=lambda each: -each[1].free)
        return free[::-1] if row.policy == LAST else free

    # ---- calls that wait for their callee's REGISTERED

    def count_early(self, row: Registration, callee: Callee) -> int:
        early = (calls.queue.values() for session, calls in self.early.items() if session.id == callee.session)
        return sum(call.local.key.uri == row.procedure for call in next(early, ()))

    def _queue_early(self, local: LocalRegistration, work: AnyCall, call: EarlyCall[LocalRegistration]) -> bool:
        """Queue the call and return True if it must wait until the callee has been sent a REGISTERED.

        That is so if its own registration is pending, or if earlier calls to the same session are waiting. If the queue
        is full or the call is sent in parts, the waiting calls are rerouted first.
        """
        early = self.early.get(local.session)
        if early is not None and (early.full or "progress" in call.details):  # it cannot wait behind the others
            del self.early[local.session]
            for each in list(early.queue):
                early.dequeue(each)
                self._returns.reroute(each)
        if not (local.is_pending() or local.session in self.early):
            return False
        self.early.setdefault(local.session, EarlyCalls()).enqueue(work, call)
        return True

    def is_replaced(self, local: LocalRegistration, registration: int) -> bool:
        """Return True if the procedure of `local` has a newer registration than the one with this id.

        Ids grow with the log index, but those from a node's time as a standalone node are far higher.
        """
        row = self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
        return row is not None and 0 < row.id - registration < self._ledger.applied

    def return_replaced_calls(self, callee: int) -> None:
        """Reroute the calls of a callee that was replaced before its REGISTERED, before later ones pass (rule 38)."""
        for session, early in [each for each in self.early.items() if each[0].id == callee]:
            for work, call in list(early.queue.items()):
                if call.local.is_pending() and self.is_replaced(call.local, call.registration):
                    early.dequeue(work)
                    self._returns.reroute(work)
            self._deliver_early(session)

    def registration_decided(self, local: LocalRegistration) -> None:
        """Deliver the calls that waited for the callee's REGISTERED, or reroute them if the registration failed.

        Called when the registration is acknowledged or has ended.
        """
        self._deliver_early(local.session)
        if self._active.get((local.id, local.session.id)) is local:
            self._free_slots.offer(local.id)
        self._watch.revise(local)

    def registration_ended(self, local: LocalRegistration) -> None:
        """Reroute the calls that are queued for a registration that has ended.

        INVOCATIONs in a resumable session's outbox are rerouted only if the cluster gave the registration to another
        session or node. After UNREGISTER, for example, the session still gets them.
        """
        self._returns.reroute_waiting(local, NotTaken.ABSENT, recall=local.replaced)
        self.registration_decided(local)

    def _deliver_early(self, session: Session) -> None:
        while (early := self.early.get(session)) is not None:
            work = next(iter(early.queue), None)
            if work is None:
                del self.early[session]
                return
            waited_for = early.queue[work].local
            if waited_for.is_pending() and self._registrations.has(waited_for):
                return
            _, registration, details, payload, waits = early.dequeue(work)
            if self._active.get((registration, session.id)) is not waited_for or not self._ledger.serving():
                self._returns.reroute(work)
            elif not self._queues.send_or_queue(waited_for, work, details, payload, waits):
                self._returns.reroute(work, NotTaken.FULL)
