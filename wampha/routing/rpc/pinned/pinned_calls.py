"""Let an extension time out, give up and adopt its pinned calls (protocol rules 324, 326).

`InternalSession.open_pinned` creates such a call, and `Dealer.send_pinned` sends it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final, Protocol

from wampha.errors import Canceled, TimedOut, Unavailable, WampError
from wampha.messages.model import Call
from wampha.messages.relayed import CancelInvoke
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_states import PIN, Forwarded, IncomingCall, PendingCall, Running
from wampha.routing.rpc.calls import KILL, SKIP, Calls, free_overdue_slot
from wampha.routing.rpc.pinned.named_runs import Mark
from wampha.routing.sessions.session import Session
from wampha.state.commands import Incarnation

_PINNED_RESULTS_MAX: Final = 5000  # more than the results that a node sends until it learns of their receiver's death


class PinnedErrors(Protocol):
    """The errors with which an extension wants its pinned calls to end. Operators see them among the failed calls."""

    def not_taken(self) -> Unavailable:
        """Return the error for a call that never ran. It does not count as a failure."""

    def callee_lost(self, *, is_repeatable: bool) -> WampError:
        """Return the error for a lost callee. `is_repeatable` is that callee's option `_repeatable`."""

    def link_broken(self) -> WampError: ...


class Heir(Protocol):
    def inherit(self, source: Incarnation) -> None:
        """Adopt the calls of a node that has died or restarted. The dealer then interrupts the remaining ones."""


class PinnedCalls:
    """The pinned calls of all realms whose caller or callee is on this node."""

    _errors: PinnedErrors  # without `attach`, this node makes no pinned call

    def __init__(self, ports: Ports, calls: Calls) -> None:
        self._results: Final[deque[tuple[Incarnation, str, Mark]]] = deque(maxlen=_PINNED_RESULTS_MAX)  # with the realm
        self._calls: Final = calls
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._outbox: Final = ports.outbox
        self._heir: Heir | None = None

    # ---- for the extension, on the caller's node

    def attach(self, errors: PinnedErrors, heir: Heir) -> None:
        """Set the extension that makes pinned calls. There can be only one, because a mark does not name its owner."""
        self._errors = errors
        self._heir = heir

    def time_out(self, pending: PendingCall, error: TimedOut) -> None:
        """Interrupt an overdue call. If it takes a slot, it keeps that and stays open. Else it ends with `error`."""
        self._counters.add("calls_timed_out")
        pending.expire_tally(self._clock)
        if _takes_slot(pending):
            self._calls.kill(pending, error.uri)
        else:
            self._calls.abort(pending, error)

    def free_slot(self, pending: PendingCall) -> None:
        """Free the slot of a call that `time_out` has left open, but still accept its result."""
        state = pending.state
        if isinstance(state, Running):
            free_overdue_slot(state)
        elif isinstance(state, Forwarded):
            self._calls.unload(state)
            self._outbox.forward(state.node, CancelInvoke(state.number, TimedOut.uri, KILL))

    def abort(self, pending: PendingCall, error: WampError) -> None:
        self._calls.abort(pending, error)

    def forget(self, pending: PendingCall) -> None:
        """End a call without an answer or an INTERRUPT, because its callee's node has adopted it."""
        self._calls.abandon(pending, SKIP, Canceled.uri)
        pending.withdraw_tally()
        self._calls.end_canceled(pending)

    # ---- for the extension, on the callee's node

    def adoptable(self, source: Incarnation) -> dict[int, Running]:
        """Return the pinned calls from node `source` that run here and are not overdue, by their numbers."""
        found = {}
        for served in self._calls.incoming(source):
            if isinstance(served.state, Running) and PIN in served.state.details and not served.interrupted:
                found[served.number] = served.state
        return found

    def adopt(self, running: Running, caller: Session, call: Call) -> PendingCall:
        """Make a local session the caller of another node's running call. The callee notices nothing."""
        served = running.work
        assert isinstance(served, IncomingCall), "only another node's call can be adopted"
        pending = self._calls.open(caller, call, running.details)
        running.transfer(pending)
        self._calls.end_incoming(served)
        return pending

    def results_for(self, source: Incarnation) -> Iterator[tuple[str, Mark]]:
        """Yield the realm and mark of each recent result that went to node `source`, which may have missed it."""
        return ((realm, mark) for node, realm, mark in self._results if node == source)

    # ---- for the dealer

    def declined(self, pending: PendingCall, reason: NotTaken) -> None:
        """Send ERROR for a call that its callee has not taken, or has lost."""
        pending.withdraw_tally()
        if reason is NotTaken.LOST:
            is_repeatable = pending.target is not None and pending.target.repeatable
            self._calls.refuse(pending, self._errors.callee_lost(is_repeatable=is_repeatable))
        else:
            self._calls.refuse(pending, self._errors.not_taken())

    def link_broke(self, pending: PendingCall) -> None:
        """Send ERROR for a call that the dealer has abandoned, because the link to its callee's node stays broken."""
        self._calls.refuse(pending, self._errors.link_broken())

    def note_result(self, source: Incarnation, running: Running) -> None:
        self._results.append((source, running.callee.realm, running.details[PIN]))

    def note_overdue(self, source: Incarnation, cancel: CancelInvoke) -> bool:
        """Handle the message of another node's `time_out` or `free_slot`. Return False if it is another cancellation.

        Unlike an ordinary call, this one stays open even if its callee cannot be interrupted.
        """
        served = self._calls.find_incoming(source, cancel.call)
        running = None if served is None else served.state
        if cancel.mode != KILL or not isinstance(running, Running) or PIN not in running.details:
            return False
        if running.work.interrupted:  # this is the second message
            free_overdue_slot(running)
        self._calls.kill(running.work, cancel.reason)
        running.work.note_interrupted()
        return True

    def node_died(self, source: Incarnation) -> None:
        if self._heir is not None:
            self._heir.inherit(source)


def _takes_slot(pending: PendingCall) -> bool:
    state = pending.state
    if isinstance(state, Running):
        return state.request in state.callee.slots
    return isinstance(state, Forwarded) and state.slot_of is not None
