"""Track every call from its CALL to the one RESULT or ERROR that ends it.

The caller's node keeps a `PendingCall`. The callee's node keeps the call under its INVOCATION id: the same object if
both sessions are on this node, otherwise an `IncomingCall`. Only the caller's node answers the caller and applies the
call's timeout.
"""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, TypeVar

from msgspec.structs import replace

from wampha.errors import Canceled, TimedOut, Unavailable, WampError
from wampha.messages.model import NO_OPTIONS, Call, Error, Interrupt, Options, Result
from wampha.messages.payload import Payload
from wampha.messages.relayed import CallEnd, CancelInvoke, Reply
from wampha.metrics import MEASURES
from wampha.routing.ports import Client, Ports
from wampha.routing.replies import BY_ROUTER, CALL, error_payload, refusal
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_timeouts import Timeouts
from wampha.routing.rpc.job_calls import JOB, Mark, free_overdue_slot
from wampha.routing.rpc.outcomes import CallOutcomes, CallWatcher
from wampha.routing.rpc.waiting.for_lease import HeldCalls
from wampha.routing.runtime.empty import NO_ITEMS
from wampha.routing.sessions.session import BaseCall, IncomingCall, LastCalls, PendingCall, Session
from wampha.state.commands import Incarnation
from wampha.state.tables import Callee, Registration

# CANCEL.Options.mode (advanced profile, "Call Canceling")
SKIP: Final = "skip"
KILL: Final = "kill"
KILLNOWAIT: Final = "killnowait"
_ANY_CALLEE: Final = 0  # not a valid session id; its entry in `Session.last_calls` applies to all callees
_DURATIONS_S: Final = MEASURES["call_duration_seconds"].bounds
_SENT_LISTS_MAX: Final = 10_000  # of a caller that is never idle; those of former callees go first
_FINISHED_JOBS_MAX: Final = 5000  # more than the results that a node sends until it learns of a dispatcher's death
_NEVER: Final = (0, None)  # sorts before every call
_Call = TypeVar("_Call", bound=BaseCall)
_UNKNOWN: Final = {"outcome": "unknown"}  # the callee may have done all, some or none of the work


class Calls:
    """The pending calls of all realms whose caller or callee is on this node."""

    def __init__(self, ports: Ports) -> None:
        self._timeouts: Final[Timeouts[PendingCall]] = Timeouts(clock=ports.clock, expired=self._timed_out)
        self._counters: Final = ports.counters
        self._counts: Final = ports.counters.values
        self._durations: Final = ports.counters.distributions["call_duration_seconds"]
        self._outbox: Final = ports.outbox
        self._clock: Final = ports.clock
        self._outgoing: Final[dict[Incarnation, dict[int, PendingCall]]] = {}  # callee's node -> number -> call
        self._loads: Final[dict[int, int]] = {}  # index of a remote callee -> pending calls from this node
        self._incoming: Final[dict[Incarnation, dict[int, IncomingCall]]] = {}  # caller's node -> number -> call
        # unlinked node -> number of the first call that never left
        self._unsent_from: Final[dict[Incarnation, float]] = {}
        self.held: Final = HeldCalls(ports)
        self.outcomes: Final = CallOutcomes(ports)
        self.watchers: tuple[CallWatcher, ...] = ()  # only while an operator looks at the procedures, or traces
        # Node, realm, job.
        self.finished_jobs: Final[deque[tuple[Incarnation, str, Mark]]] = deque(maxlen=_FINISHED_JOBS_MAX)
        # Gets a dead node before its calls are dropped.
        self.keep_job_calls: Callable[[Incarnation], None] | None = None
        self.is_closed = False  # this node stops, and has ended its sessions
        self._number = 0  # number of the last forwarded call; never reused
        self._opened = 0  # number of calls so far

    def watch(self, watcher: CallWatcher, is_watching: bool) -> None:
        self.watchers = (*(each for each in self.watchers if each is not watcher), *([watcher] if is_watching else ()))

    # ---- the caller's side

    def open(self, caller: Session, call: Call, details: Options) -> PendingCall:
        """Create and store a pending call. The caller must have no other pending call with its request id."""
        self._opened += 1
        pending = caller.calls[call.request] = PendingCall(
            caller, call, details, self._opened, self._counters.turn_began
        )
        self._counts["calls"] += 1
        if details:
            pending.more = "progress" in details
            if caller.is_internal:  # the router always discloses itself
                self.set_apart(pending)
        return pending

    def set_apart(self, pending: PendingCall) -> None:
        """Take a new call out of the application's figures, because the router makes or answers it."""
        if pending.began == self._counters.turn_began:  # later, a scrape could have seen the higher count
            pending.began = None
            self._counts["calls"] -= 1

    def record_attempt(self, pending: PendingCall, callee: Callee, row: Registration) -> bool:
        """Record that the call goes to `callee`, and return True, unless that would break the order of calls (P3).

        Return False if a later call of the same caller may already have reached that callee. A call that is
        repeated or has waited for a failover may go there all the same (protocol rules 124, 125).

        A call can be overtaken only when it is rerouted. That may happen if it goes to another node, or to a callee
        that may decline it. `Session.last_calls` stays None until the caller makes such a call.
        """
        if pending.attempts and is_overtaken(pending, row, (callee,)):
            pending.preceded_by = (pending.order, callee.owner)  # there is nothing for `forget_attempt` to undo
            pending.failed_attempts().sent_in = None
            return False
        if callee.concurrency:
            _record_sent(pending, callee, row)
        last_calls = pending.caller.last_calls
        if last_calls is None:
            last_calls = pending.caller.last_calls = {}
        # A call on its first attempt is the caller's latest, so no other call can have overtaken it.
        elif pending.attempts and _overtaken(pending, callee, last_calls):
            pending.preceded_by = (pending.order, callee.owner)
            return True
        elif len(last_calls) > pending.caller.bounds.calls:
            last_calls.clear()
            last_calls[_ANY_CALLEE] = (self._opened - 1, None)
            pending.preceded_by = None
        else:
            pending.preceded_by = last_calls.get(callee.session)
        last_calls[callee.session] = (pending.order, callee.owner)
        return True

    def set_timeout(self, pending: PendingCall, seconds: float, waited_s: float = 0.0) -> None:
        """Set the time that the call may wait for its first result, and between progressive results.

        `waited_s` is the time that the call has already waited.
        """
        if pending.timeout is not None:
            self._timeouts.end(pending.timeout)
        pending.timeout = self._timeouts.start(pending, seconds, waited_s)

    def time_out_unsent(self, caller: Session, call: Call, seconds: float) -> None:
        """Send ERROR for a call whose timeout has expired while it waited for earlier requests of its session."""
        self._counters.add("calls_timed_out")
        self.refuse(self.open(caller, call, NO_OPTIONS), TimedOut(_timeout_message(call, seconds), _UNKNOWN))

    def progress(self, pending: PendingCall, details: Options, payload: Payload) -> None:
        """Send a progressive RESULT to the caller and restart the call's timeout."""
        if pending.timeout is not None:
            self._timeouts.restart(pending.timeout)
        pending.failed_attempts().begun = True
        pending.caller.client.send(Result(pending.call.request, {**details, "progress": True}, payload))

    def result(self, pending: PendingCall, details: Options, payload: Payload) -> None:
        """End the call and send the final RESULT to the caller."""
        self._end(pending, "")
        pending.caller.client.send(Result(pending.call.request, details, payload))

    def error(self, pending: PendingCall, details: Options, error: str, payload: Payload) -> None:
        """End the call and send the callee's ERROR to the caller."""
        self._fail(pending, error, None)
        pending.caller.client.send(Error(CALL, pending.call.request, details, error, payload))

    def refuse(self, pending: PendingCall, error: WampError) -> None:
        """End the call and send the router's own ERROR to the caller."""
        self._fail(pending, error.uri, error)
        message = refusal(CALL, pending.call.request, error)
        pending.caller.client.send(replace(message, details=BY_ROUTER) if pending.caller.is_internal else message)

    def _fail(self, pending: PendingCall, uri: str, error: WampError | None) -> None:
        """End a call with the error `uri`, and count it as a failure, unless it only confirms the caller's CANCEL."""
        if pending.interrupted and uri == Canceled.uri:
            self._end_canceled(pending)
            return
        self._end(pending, uri if error is None else None)
        if self.outcomes.add_failed(pending, uri, error):
            for watcher in self.watchers:
                watcher.call_failed(pending)

    def _end_canceled(self, pending: PendingCall, error: WampError | None = None) -> None:
        """End a call that its caller has canceled or left. Send `error` to the caller, if there is one."""
        self._end(pending, None)
        self.outcomes.add_canceled(pending)
        if error is not None:
            pending.caller.client.send(refusal(CALL, pending.call.request, error))

    def end_attempt(self, pending: PendingCall) -> None:
        """Stop counting a call as running at a callee that did not take it."""
        if pending.running is not None:
            pending.running.record.withdraw(pending.running)
            pending.running = None

    def _end(self, pending: PendingCall, answer: str | None) -> None:
        assert not pending.ended, "a CALL ends exactly once"
        pending.ended = True
        caller = pending.caller
        del caller.calls[pending.call.request]
        if caller.last_calls is not None and not caller.calls:
            caller.last_calls = None  # no call is left that could be overtaken
            caller.sent_calls = NO_ITEMS
        if pending.timeout is not None:
            self._timeouts.end(pending.timeout)
            pending.timeout = None
        if pending.running is not None:
            pending.running.record.end(pending.running, answer, caller.authid, self._clock.now())
            pending.running = None
        if pending.charge is not None:
            pending.charge.settle(pending)
        if pending.step is not None:
            pending.step.finish()
        if pending.more:
            self.drop_later_parts(pending.caller, pending.call.request)
        if pending.began is None:
            return
        duration_s = self._counters.turn_began - pending.began
        self._durations.counts[bisect_left(_DURATIONS_S, duration_s)] += 1  # `add`, inlined for speed
        self._durations.sum += duration_s
        if self.watchers:
            for watcher in self.watchers:
                watcher.call_ended(pending, duration_s, answer)

    def drop_later_parts(self, caller: Session, request: int) -> None:
        """Remember to ignore further CALL messages of a progressive call invocation that ended before its last part.

        The caller may send more parts until it gets the answer (advanced profile, "Continuations on Completed Calls").
        """
        unfinished = caller.unfinished = caller.unfinished or {}
        if len(unfinished) >= caller.bounds.calls:
            del unfinished[next(iter(unfinished))]
        unfinished[request] = None

    def add_outgoing(self, pending: PendingCall, peer: Incarnation) -> int:
        """Record a call that will be forwarded to node `peer`. Return the number that its replies will carry."""
        self._number += 1
        pending.number = self._number
        self._outgoing.setdefault(peer, {})[self._number] = pending
        target = pending.target
        if target is not None and target.concurrency:
            self._loads[target.index] = self._loads.get(target.index, 0) + 1
        return self._number

    def outgoing(self, peer: Incarnation) -> Iterable[PendingCall]:
        """Return the pending calls that were forwarded to node `peer`."""
        return self._outgoing.get(peer, {}).values()

    def load(self, callee: Callee) -> int:
        """Count this node's pending calls to a remote callee. Return 0 if the callee has no concurrency limit."""
        return self._loads.get(callee.index, 0)

    def pop_outgoing(self, source: Incarnation, number: int) -> PendingCall | None:
        """Remove and return the call that was forwarded to node `source` under this number.

        If the call has already ended, count a late answer in the metrics and return None.
        """
        pending = self._outgoing.get(source, {}).pop(number, None)
        if pending is None:
            self._counters.add("late_yields")
        else:
            self._unload(pending)
        return pending

    def _unload(self, pending: PendingCall) -> None:
        target = pending.target
        if target is None or not target.concurrency:
            return
        self._loads[target.index] -= 1
        if not self._loads[target.index]:
            del self._loads[target.index]

    def find_outgoing(self, source: Incarnation, number: int) -> PendingCall | None:
        """Return the call that was forwarded to node `source` under this number, and keep it pending.

        If the call has already ended, count a late answer in the metrics and return None.
        """
        pending = self._outgoing.get(source, {}).get(number)
        if pending is None:
            self._counters.add("late_yields")
        return pending

    def abandon(self, pending: PendingCall, mode: str, reason: str) -> None:
        """Stop waiting for the callee and drop its later answers. This sends nothing to the caller.

        In mode `killnowait`, a callee that supports canceling gets INTERRUPT with `reason`. A call that is still queued
        is removed from its queue.
        """
        if pending.callee is not None:
            self._drop(pending, mode, reason)
        elif pending.queued_in is not None:
            pending.queued_in.dequeue(pending)
        elif pending.target is not None:
            peer = pending.target.owner
            if self._outgoing.get(peer, {}).pop(pending.number, None) is not None:
                self._unload(pending)
                self._outbox.forward(peer, CancelInvoke(pending.number, reason, mode))

    def cancel(self, pending: PendingCall, mode: str) -> None:
        """Handle CANCEL: send ERROR to the caller at once or, in mode `kill`, wait for the interrupted callee.

        Except in mode `kill`, send no ERROR to a client library that forgets the calls that it cancels
        (`ClientFeatures.caller_forgets`).
        """
        self._counters.add("calls_canceled")
        if mode != KILL or not self._kill(pending):
            self.abandon(pending, mode, Canceled.uri)
            is_silent = mode != KILL and pending.caller.features.caller_forgets
            self._end_canceled(pending, None if is_silent else canceled_by_caller())

    def time_out_job(self, pending: PendingCall) -> None:
        """Interrupt a job's overdue call. A worker with `concurrency` keeps the call and its slot."""
        self._counters.add("calls_timed_out")
        if pending.running is not None:
            pending.running.record.end(pending.running, None, pending.caller.authid, self._clock.now())
            pending.running = None
        if pending.callee is not None:
            is_kept = pending.invocation in pending.callee.slots
        else:
            is_kept = pending.queued_in is None and pending.target is not None and pending.target.concurrency > 0
        if is_kept:
            self._kill(pending, TimedOut.uri)
        else:
            self.abandon_job(pending)

    def free_job_slot(self, pending: PendingCall) -> None:
        """Free the slot of an overdue job, but still accept its result (protocol rule 324)."""
        if pending.callee is not None:
            free_overdue_slot(pending)
        elif pending.target is not None:
            self._unload(pending)
            pending.target = replace(pending.target, concurrency=0)  # so its end does not lower the load again
            self._outbox.forward(pending.target.owner, CancelInvoke(pending.number, TimedOut.uri, KILL))

    def abandon_job(self, pending: PendingCall) -> None:
        """End a job's overdue call with ERROR."""
        self.abandon(pending, KILLNOWAIT, TimedOut.uri)
        self.refuse(pending, TimedOut("The job gave no result within its queue's `timeout_s`.", _UNKNOWN))

    def forget_job(self, pending: PendingCall) -> None:
        """End a job's call without an answer or an INTERRUPT, because its worker's node has taken it over."""
        self.abandon(pending, SKIP, Canceled.uri)
        self.end_attempt(pending)
        self._end_canceled(pending)

    def _kill(self, pending: PendingCall, reason: str = Canceled.uri) -> bool:
        """Ask the callee to stop the call. Return True if the caller should wait for the callee's answer."""
        if pending.callee is not None:
            return self._interrupt(pending, KILL, reason)
        if pending.target is None or pending.interrupted or pending.queued_in is not None:
            return pending.interrupted
        cancel = CancelInvoke(pending.number, reason, KILL)
        pending.interrupted = self._outbox.forward(pending.target.owner, cancel)
        return pending.interrupted

    def caller_dismissed(self, session: Session) -> None:
        """Send the session an ERROR for each pending call that it made, and interrupt their callees.

        Call this before the router closes the session, or moves it to another node.
        """
        for pending in _latest_first(session.calls):
            is_unsent = pending.queued_in and pending.target is None and not pending.failed_attempts().invoked
            self.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._end_canceled(pending, _dismissed_unsent() if is_unsent else _dismissed())

    def caller_left(self, session: Session) -> None:
        """End the calls that a closed session made, without ERROR ("Caller Leaving During an RPC Invocation")."""
        for pending in _latest_first(session.calls):
            self.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._end_canceled(pending)

    def time_out_at_caller(self, pending: PendingCall) -> None:
        """Handle a CANCEL with which a client package reports that the call's own timeout has expired."""
        self._counters.add("calls_timed_out")
        self.abandon(pending, KILLNOWAIT, TimedOut.uri)
        self.refuse(pending, TimedOut("The call timed out: no result within the caller's timeout.", _UNKNOWN))

    def _timed_out(self, pending: PendingCall) -> None:
        assert pending.timeout is not None, "only a call with a timeout can time out"
        self._counters.add("calls_timed_out")
        self.abandon(pending, KILLNOWAIT, TimedOut.uri)
        self.refuse(pending, TimedOut(_timeout_message(pending.call, pending.timeout.seconds), _UNKNOWN))

    # ---- the callee's side

    def add_invocation(
        self, callee: Session, work: PendingCall | IncomingCall, registration: int, details: Options
    ) -> int:
        """Assign the call to `callee`, and return the request id for its INVOCATION."""
        work.invocation = callee.invoked = request = callee.invoked + 1
        work.callee = callee
        work.registration = registration
        work.invocation_details = details
        callee.invocations[request] = work
        return request

    def add_incoming(self, served: IncomingCall) -> None:
        self._incoming.setdefault(served.source, {})[served.number] = served

    def pop_invocation(self, callee: Session, invocation: int) -> PendingCall | IncomingCall | None:
        """Remove and return the call that a YIELD or ERROR answers. Return None if the callee has no such call.

        After a reconnect, a client library may answer an INVOCATION of its previous session. That violates the
        protocol, but is tolerated: some clients never reconnect after an ABORT.
        """
        work = callee.invocations.pop(invocation, None)
        if work is None:
            return self.find_invocation(callee, invocation)
        work.callee = None  # `release`, inlined for speed
        if isinstance(work, IncomingCall):
            self._incoming.get(work.source, {}).pop(work.number, None)
        return work

    def find_invocation(self, callee: Session, invocation: int) -> PendingCall | IncomingCall | None:
        """Return the callee's call with this INVOCATION id, and keep it pending. If none, count a late answer."""
        work = callee.invocations.get(invocation)
        if work is None:
            self._counters.add("late_yields")
        return work

    def release(self, work: PendingCall | IncomingCall) -> None:
        """Detach a call from its local callee, and forget the call if it came from another node. Send nothing."""
        work.callee = None
        if isinstance(work, IncomingCall):
            self._incoming.get(work.source, {}).pop(work.number, None)

    def find_incoming(self, source: Incarnation, number: int) -> IncomingCall | None:
        return self._incoming.get(source, {}).get(number)

    def incoming_jobs(self, source: Incarnation) -> list[IncomingCall]:
        """Return the calls of jobs from node `source` that local workers are running."""
        calls = self._incoming.get(source, {}).values()
        return [each for each in calls if each.callee is not None and JOB in each.invocation_details]

    def adopt(self, served: IncomingCall, caller: Session, call: Call) -> PendingCall:
        """Make a local session the caller of another node's running call. The callee notices nothing."""
        callee = served.callee
        assert callee is not None, "only a running call can be adopted"
        self.release(served)
        pending = callee.invocations[served.invocation] = self.open(caller, call, served.invocation_details)
        pending.callee = callee
        pending.invocation = served.invocation
        pending.invocation_details = served.invocation_details
        pending.registration = served.registration
        pending.parts = pending.attempts = 1
        return pending

    def cancel_incoming(self, source: Incarnation, cancel: CancelInvoke) -> None:
        """Cancel a call that node `source` forwarded to a callee here.

        In mode `kill`, interrupt the callee and let its answer end the call. If the callee cannot be interrupted or has
        not got the call yet, send ERROR to `source` at once. The other modes send no reply.
        """
        served = self.find_incoming(source, cancel.call)
        if served is None:
            if self.held.discard(source, cancel.call) and cancel.mode == KILL:
                self.reply_error(source, cancel.call, canceled_by_caller())
            return
        if cancel.mode == KILL and served.queued_in is None:
            if served.interrupted and JOB in served.invocation_details:  # from `free_job_slot`
                free_overdue_slot(served)
            if self._interrupt(served, KILL, cancel.reason):
                return
            if JOB in served.invocation_details:  # a job's late result still counts
                served.interrupted = True
                return
        self.abandon_incoming(served, cancel.mode, cancel.reason)
        if cancel.mode == KILL:
            self.reply_error(served.source, served.number, canceled_by_caller())

    def abandon_incoming(self, served: IncomingCall, mode: str, reason: str) -> None:
        """Forget another node's call and drop its answer. In mode `killnowait`, interrupt the callee with `reason`."""
        del self._incoming[served.source][served.number]
        self._stop(served, mode, reason)

    def _stop(self, work: PendingCall | IncomingCall, mode: str, reason: str) -> None:
        if work.queued_in is not None:
            work.queued_in.dequeue(work)
        else:
            self._drop(work, mode, reason)

    def reply_error(self, source: Incarnation, number: int, error: WampError) -> None:
        """End a call from node `source` by sending the router's own ERROR to that node."""
        self._outbox.forward(source, Reply(number, CallEnd.ERROR, error.uri, NO_OPTIONS, error_payload(error)))

    def _drop(self, work: BaseCall, mode: str, reason: str) -> None:
        callee = work.callee
        assert callee is not None, "only a call that has a callee can be dropped"
        is_overdue_job = work.interrupted and JOB in work.invocation_details  # it needs no second INTERRUPT
        if is_overdue_job:
            free_overdue_slot(work)
        interrupted = mode != SKIP and not is_overdue_job and self._interrupt(work, KILLNOWAIT, reason)
        del callee.invocations[work.invocation]
        work.callee = None
        if interrupted:  # a callee that was not interrupted keeps working, and keeps its slot until it answers
            callee.release_slot(work.invocation)

    def interrupt(self, work: BaseCall, reason: str) -> None:
        """Send INTERRUPT in mode `killnowait` to the call's callee, if the callee supports canceling."""
        self._interrupt(work, KILLNOWAIT, reason)

    def _interrupt(self, work: BaseCall, mode: str, reason: str) -> bool:
        """Send INTERRUPT, in mode `kill` at most once. Return False if the callee does not support canceling."""
        assert work.callee is not None, "only a call that has a callee can be interrupted"
        if not work.callee.features.callee_cancels:
            return False
        if mode != KILL or not work.interrupted:
            work.interrupted = True
            work.callee.client.send(Interrupt(work.invocation, {"mode": mode, "reason": reason}))
        return True

    # ---- other nodes

    def cancel_outgoing(self, peer: Incarnation) -> None:
        """Ask node `peer` to cancel all calls forwarded to it, because its link has lost messages.

        Some of those calls may have reached that node, or may still reach it.
        """
        for number in self._outgoing.get(peer, ()):
            self._outbox.forward(peer, CancelInvoke(number, Canceled.uri, KILLNOWAIT))

    def link_changed(self, peer: Incarnation, is_up: bool, unsent_from: int | None) -> None:
        """Note which forwarded calls cannot have reached a node, until its link resumes (protocol rule 121)."""
        if is_up:
            self._unsent_from.pop(peer, None)
        elif unsent_from is not None and self._outgoing.get(peer):
            self._unsent_from[peer] = unsent_from

    def node_lost(self, peer: Incarnation) -> list[tuple[PendingCall, NotTaken]]:
        """Drop the calls from a lost node, interrupting their callees. Remove and return the calls forwarded to it.

        Each has the reason LOST, or UNREACHABLE if it never left this node.
        """
        sent = list(self._outgoing.pop(peer, {}).values())
        unsent_from = self._unsent_from.pop(peer, math.inf)
        for pending in sent:
            self._unload(pending)
        for each in _latest_first(self._incoming.pop(peer, {})):
            self._stop(each, KILLNOWAIT, Canceled.uri)
        self.held.discard_from(peer)
        return [(each, NotTaken.LOST if each.number < unsent_from else NotTaken.UNREACHABLE) for each in sent]

    def nodes(self) -> list[Incarnation]:
        """Return the nodes that have or had calls to or from this node. A node may appear repeatedly."""
        return [*self._outgoing, *self._incoming, *self.held.source_nodes()]

    def clear(self, callers: Iterable[Session]) -> dict[Session, Callable[[], None]]:
        """End all calls without sending anything, because the cluster has declared this node dead.

        `callers` are the node's sessions. Return, for each one that had pending calls, a function that sends their
        ERRORs.
        """
        self._outgoing.clear()
        self._unsent_from.clear()
        for calls in self._incoming.values():
            for served in calls.values():
                self._stop(served, SKIP, Canceled.uri)
        self._incoming.clear()
        self.held.clear()
        self._loads.clear()
        answers: dict[Session, Callable[[], None]] = {}
        for caller in callers:
            if caller.calls:
                answers[caller] = partial(_send_dismissed, caller.client, list(caller.calls))
            for pending in list(caller.calls.values()):
                if pending.callee is not None or pending.queued_in is not None:
                    self._stop(pending, SKIP, Canceled.uri)
                self._end_canceled(pending)
        return answers


def _record_sent(pending: PendingCall, callee: Callee, row: Registration) -> None:
    """Add a call to `Session.sent_calls`. A list keeps as many calls as can still come back, and one earlier call."""
    lists = pending.caller.sent_calls = pending.caller.sent_calls or {}
    sent = lists[callee.session, row.procedure] = lists.pop((callee.session, row.procedure), [0])
    insort(sent, pending.order)
    del sent[: -len(pending.caller.calls) - 1]
    pending.failed_attempts().sent_in = sent
    if len(lists) > _SENT_LISTS_MAX:
        del lists[next(iter(lists))]


def forget_attempt(pending: PendingCall, callee: Callee) -> None:
    """Undo `Calls.record_attempt` for a call that `callee` never got, so that it blocks no earlier call.

    If later calls to that callee are still undecided, leave a note under (callee, call), in case they return too.
    """
    if pending.refusals is not None and (sent := pending.refusals.sent_in):
        pending.refusals.sent_in = None
        if callee.concurrency and pending.order > sent[0]:
            del sent[bisect_left(sent, pending.order)]
    last_calls = pending.caller.last_calls
    before = pending.preceded_by or _NEVER
    if last_calls is None or not before[0] < pending.order <= (latest := last_calls.get(callee.session, _NEVER)[0]):
        return
    while (callee.session, before[0]) in last_calls:
        before = last_calls.pop((callee.session, before[0]))
    last_calls[callee.session if latest == pending.order else (callee.session, pending.order)] = before


def is_overtaken(pending: PendingCall, row: Registration, callees: Iterable[Callee]) -> bool:
    """Return True if any of `callees` must not get the call, because it may have later calls of the same caller.

    Calls of a callee's other registrations may pass a call that is queued for a slot.
    """
    caller = pending.caller
    attempts = pending.failed_attempts()
    if not pending.attempts:
        return False
    for callee in callees:
        is_late = caller.sent_calls.get((callee.session, row.procedure), (0,))[-1] > pending.order
        if attempts.queued_at is None or not callee.concurrency:
            is_late = _overtaken(pending, callee, caller.last_calls or {})
        if is_late and not attempts.may_follow_later_calls(callee):
            return True
    return False


def _overtaken(pending: PendingCall, callee: Callee, last_calls: LastCalls) -> bool:
    """Return True if a later call of the same caller has gone to `callee`, or may have."""
    latest, home = last_calls.get(callee.session, _NEVER)
    before = pending.target
    moved = before is not None and (before.session, before.owner) == (callee.session, home) and home != callee.owner
    if moved and not pending.failed_attempts().invoked:
        latest = 0  # later calls that went to the callee's previous node will be rerouted too
    return max(latest, last_calls.get(_ANY_CALLEE, _NEVER)[0]) > pending.order


def _timeout_message(call: Call, seconds: float) -> str:
    """Build the timeout message. It names the unit, because the caller may have meant another one."""
    count = call.options.get("timeout")
    if not count:
        return f"The call timed out: no result within {seconds:g} s, the `timeout_s` in the realm's `procedures`."
    short, long = ("s", "seconds") if seconds == count else ("ms", "milliseconds")
    return (
        f"The call timed out: no result within {count} {short}. The router read its `timeout` option as {long}; "
        "the realm's `call_timeout_unit` sets this unit."
    )


def _dismissed() -> Canceled:
    return Canceled("The router ended the caller's session, or moved it to another node.", _UNKNOWN)


def _dismissed_unsent() -> Unavailable:
    return Unavailable(
        "The router ended the caller's session, or moved it to another node; the call was not delivered. Repeat it."
    )


def _send_dismissed(client: Client, requests: list[int]) -> None:
    for request in requests:
        client.send(refusal(CALL, request, _dismissed()))


def _latest_first(calls: dict[int, _Call]) -> list[_Call]:
    """Return the calls newest first, so that ending one does not deliver a queued call that is about to end too."""
    return list(reversed(calls.values()))


def canceled_by_caller() -> Canceled:
    return Canceled("The caller canceled the call.", _UNKNOWN)
