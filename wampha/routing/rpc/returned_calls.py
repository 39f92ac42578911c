"""Return to their callers' dealers the calls that a local callee has not received, or has lost.

The two cases must stay apart. A call that was never sent may go to any other callee. A lost call may have run, so its
outcome is unknown. Only the caller's node decides what follows, because it knows the call's earlier attempts.

A call from this node returns through the `Dealer`, and another node's call in a `Reply` (protocol rule 3).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final, Protocol

from wampha.errors import (
    ConcurrencyReached,
    Unavailable,
)
from wampha.messages.headers import Header
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import NOTHING
from wampha.messages.relayed import ABRUPT, CallEnd, Reply
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_states import PIN, AnyCall, IncomingCall, PendingCall, Running
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration
from wampha.routing.rpc.waiting.for_lease import not_delivered
from wampha.routing.runtime.work import Steps, Task
from wampha.routing.sessions.session import Session

LOST_AT_ONCE: Final = 1000  # calls of one callee; reporting them takes about 20 ms

# The URI with which a node reports each reason for returning a call.
_REASONS: Final = {
    NotTaken.ABSENT: "",
    NotTaken.SUSPENDED: Unavailable.uri,
    NotTaken.FULL: ConcurrencyReached.uri,
    NotTaken.QUEUE_FULL: ConcurrencyReached.uri,
}


class LocalDealer(Protocol):
    """The `Dealer` methods that take back the calls from this node's sessions."""

    def declined(self, pending: PendingCall, reason: NotTaken) -> None: ...

    def callee_left(self, pending: PendingCall, *, is_abrupt: bool) -> None: ...


class _LostCalls:
    """The calls of one callee that are `Lost`, oldest first."""

    def __init__(self) -> None:
        self._calls: Final = OrderedDict[AnyCall, None]()  # a dict finds its first key slowly after many removals

    def add(self, work: AnyCall) -> None:
        self._calls[work] = None
        work.lose_in(self)

    def dequeue(self, work: AnyCall) -> None:
        del self._calls[work]
        work.take_back()

    def first(self) -> AnyCall | None:
        return next(iter(self._calls), None)


class ReturnedCalls:
    """The way back from this node's callees in one realm, for calls without an answer."""

    def __init__(self, ports: Ports, rpc: CallParts, dealer: LocalDealer) -> None:
        self._outbox: Final = ports.outbox
        self._work: Final = ports.work
        self._calls: Final = rpc.calls
        self._dealer = dealer

    def release(self) -> None:
        """Break the reference cycle with the dealer. Called when the realm is dropped."""
        del self._dealer

    # ---- calls that the callee has not received

    def reroute(self, work: AnyCall, reason: NotTaken = NotTaken.ABSENT) -> None:
        """Return a call that its callee never received to the caller's dealer, which may try another callee."""
        if isinstance(work, IncomingCall):
            self._calls.end_incoming(work)
            self._outbox.forward(work.source, not_delivered(work.number, _REASONS[reason]))
        else:
            self._dealer.declined(work, reason)

    def reroute_unsent(self, session: Session, unsent: Iterable[int]) -> None:
        """Reroute calls whose INVOCATIONs were never sent to the session. `unsent` has their request ids."""
        for request in unsent:
            session.slots.pop(request, None)  # the registration ends too, so no other call gets the slot
            running: Running | None = session.invocations.get(request)
            if running is not None:
                self.reroute(running.stop())

    def reroute_waiting(self, local: LocalRegistration, reason: NotTaken, *, recall: bool) -> None:
        """Reroute, in their original order, the calls that wait for a concurrency slot of this registration.

        With `recall`, also reroute its INVOCATIONs that a resumable session's outbox has not sent yet.
        """
        session = local.session
        slots = local.slots
        queued = [] if slots is None else list(slots.queue)
        if slots is not None:
            for work in queued:
                slots.dequeue(work)
        unsent = []
        if recall:
            for running in self._recall(local):
                unsent.append(running.stop())
                session.release_slot(running.request)
        for work in (*unsent, *queued):
            self.reroute(work, reason)

    @staticmethod
    def _recall(local: LocalRegistration) -> list[Running]:
        """Remove a registration's queued INVOCATIONs from a resumable session's outbox, and return their calls."""
        session = local.session
        recalled = list[Running]()

        def unwanted(header: Header) -> bool:
            running: Running | None = session.invocations.get(header.request)
            if running is None or header.id != local.id or "progress" in running.details:
                return False
            recalled.append(running)
            return True

        if session.resumable and session.invocations:
            session.client.recall(unwanted)
        return sorted(recalled, key=lambda running: running.request)

    # ---- calls that may have run

    def lose_calls(self, session: Session, *, is_abrupt: bool) -> None:
        """Report all calls that the session is serving as lost, without interrupting them.

        The session has none afterwards, but very many are reported in steps (rule 624).
        """
        calls: list[Running] = list(session.invocations.values())
        at_once = [running.stop() for running in calls[:LOST_AT_ONCE]]
        later = _LostCalls()
        for running in calls[LOST_AT_ONCE:]:
            if PIN in running.details or "progress" in running.details:  # further messages expect these to run
                at_once.append(running.stop())
            else:
                later.add(running.stop())
        for work in at_once:
            self._report_lost(work, is_abrupt=is_abrupt)
        if later.first():
            self._work.run_later(ReturnedCalls, Task(self._reporting(later, is_abrupt=is_abrupt), needs_lease=False))

    def _reporting(self, lost: _LostCalls, *, is_abrupt: bool) -> Steps:
        while work := lost.first():
            lost.dequeue(work)
            self._report_lost(work, is_abrupt=is_abrupt)
            yield None

    def _report_lost(self, work: AnyCall, *, is_abrupt: bool) -> None:
        if isinstance(work, IncomingCall):
            cause = ABRUPT if is_abrupt else ""
            self._calls.end_incoming(work)
            self._outbox.forward(work.source, Reply(work.number, CallEnd.LOST, cause, NO_OPTIONS, NOTHING))
        else:
            self._dealer.callee_left(work, is_abrupt=is_abrupt)
