"""Route the calls of one realm: the caller's side, with CALL and CANCEL, and RESULT or ERROR to the caller.

The replicated registration table lists the callees. `registrations.py` handles REGISTER and UNREGISTER, and
`invocations.py` handles the callee's side of a call. `Dealer._route_or_wait` shows where a call can wait.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from wampha.errors import (
    Canceled,
    ConcurrencyReached,
    FeatureNotSupported,
    ProtocolViolation,
    RetryLater,
    TimedOut,
    Unavailable,
    WampError,
)
from wampha.messages.model import NO_OPTIONS, Call, Cancel, Error, Options
from wampha.messages.options import BINARY
from wampha.messages.payload import Payload
from wampha.messages.relayed import PROGRESS, RESULT, CallEnd, Invoke, InvokeMore, Reply
from wampha.names.uri import EXACT, is_reserved
from wampha.routing.ports import Ports
from wampha.routing.replies import payload_options
from wampha.routing.rpc.call_bytes import FREED, LARGE_CALL_BYTES
from wampha.routing.rpc.callee_choice import CalleeChoice
from wampha.routing.rpc.calls import KILLNOWAIT, canceled_by_caller, forget_attempt
from wampha.routing.rpc.delayed_calls import DelayedCalls
from wampha.routing.rpc.invocation_details import details_for_callee
from wampha.routing.rpc.invocation_policy import has_limits
from wampha.routing.rpc.invocations import Callees
from wampha.routing.rpc.job_calls import JOB, job_call_error
from wampha.routing.rpc.meta_procedures import Procedures
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.queue_policy import QueuePolicy
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.rpc.waiting import WaitPolicy
from wampha.routing.rules.permissions import PLAIN
from wampha.routing.sessions.call_attempts import NotTaken, candidates
from wampha.routing.sessions.call_timeouts import MILLISECOND_S
from wampha.routing.sessions.details import call_details
from wampha.routing.sessions.entitlement import may_serve
from wampha.routing.sessions.realm_scope import RealmScope
from wampha.routing.sessions.session import Departure, PendingCall, Session
from wampha.state.commands import Incarnation
from wampha.state.tables import Callee, Registration


class Dealer:
    """Routes the calls that this node's sessions make in one realm."""

    def __init__(
        self,
        ports: Ports,
        scope: RealmScope,
        rpc: CallParts,
        *,
        registrations: LocalRegistrations,
        procedures: Procedures,
    ) -> None:
        """Create the realm's dealer. `procedures` are the router's own, such as the meta API.

        `rules.call_queue_max` limits the calls that wait for each callee at its concurrency limit.

        `rules.timeout_unit_s` is the unit of a call's `timeout` option. With None, the caller's library determines the
        unit, which is a millisecond in the specification.
        """
        rules = scope.rules
        self._realm: Final = rules.name
        self._uris: Final = scope.uris
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._calls: Final = rpc.calls
        self.delays: Final = rpc.delays
        self._delaying: Final = rpc.delays.by_caller
        self.failovers: Final = rpc.failovers
        self._outages: Final = rpc.failovers.outages
        self.waits: Final = WaitPolicy(ports, realm=rules.name, failovers=rpc.failovers, rules=rules.procedures)
        self._away: Final = rpc.away_callees
        self._call_bytes: Final = rpc.call_bytes
        self._pacing: Final = rpc.pacing
        self._connections: Final = rpc.full_connections
        self._full_callees: Final = rpc.full_connections.levels
        self._procedures: Final = procedures
        self._payload_checks: Final = scope.payload_checks
        self.timeout_unit_s = rules.timeout_unit_s
        self._active: Final = registrations.active
        self._queues: Final = rpc.queues
        self.choice: Final = CalleeChoice(ports, realm=rules.name, away=rpc.away_callees, waits=self.waits)
        self.callees: Final = Callees(ports, scope, rpc, registrations=registrations, dealer=self)
        self._queueing: Final = QueuePolicy(
            ports, rpc, registrations=registrations, callees=self.callees, waits=self.waits
        )
        self.has_one_queue, self.is_full = self._queueing.has_one_queue, self._queueing.is_full
        self.unused_slots: Final = self._queueing.unused
        self._send: Final = self.callees.send
        self._early: Final = self.callees.early

    def leave(self, session: Session) -> None:
        """End the calls that an ended session made, and fail those that it was serving.

        A call that it served is rerouted instead if it is repeatable.
        """
        self._away.discard(session)
        self._calls.caller_left(session)
        self.callees.leave(session)

    # ---- CALL

    def call(self, caller: Session, call: Call) -> None:
        """Handle CALL: authorize it and route it to a callee on any node, or to one of the router's own procedures."""
        if call.request in caller.calls or call.request in caller.unfinished:
            self._continue(caller, call)
            return
        procedure = call.procedure
        options = call.options
        details = NO_OPTIONS
        self._uris.check(procedure)
        if self._delaying and self.delays.is_full and self._has_room_soon(caller, procedure):
            raise self.delays.pause()
        is_paced = self._full_callees or len(call.payload.data) > LARGE_CALL_BYTES
        if is_paced:
            self._admit(caller, call)
        verdict = caller.permissions.require("call", procedure, options)
        if options or verdict is not PLAIN:
            details = call_details(caller, options, verdict)
            if verdict.checks and not is_reserved(procedure):
                payload = self._payload_checks.checked(
                    call, caller, verdict, (procedure, "call", options), call.payload
                )
                call = Call(call.request, options, procedure, payload)
        if len(caller.calls) >= caller.bounds.calls:
            self._counters.add("session_bounds_reached")
            raise Unavailable(
                f"Too many pending calls: this session is limited to {caller.bounds.calls}. Try again later."
            )
        if caller.departure is not None and _is_too_late(caller, caller.departure, procedure):
            raise Unavailable(
                "This node is being stopped or drained; the call was not delivered. Repeat it after reconnecting."
            )
        pending = self._calls.open(caller, call, details)
        if is_paced:
            self._charge(pending)
        if options and options.get("timeout"):
            self._calls.set_timeout(pending, self.timeout_s(caller, call))
        elif self.waits.rules.has_timeouts and (timeout_s := self.waits.rules.timeout_s(procedure)):
            self._calls.set_timeout(pending, timeout_s)
        if not (self._delaying and self._delay(pending)):
            self._route(pending)

    def send_job(self, pending: PendingCall, row: Registration, worker: Callee) -> None:
        """Send a job's call to the worker that the dispatcher has chosen. End it with ERROR if that is impossible."""
        self.choice.note_sent(pending, row, worker)
        pending.target = worker
        pending.attempts = 1
        pending.registration = row.id
        if worker.owner != self._ledger.owner:
            reason = self._invoke_remote(pending, row, worker, waits=False)
        elif (local := self._active.get((row.id, worker.session))) is not None and local.session.client.slow:
            reason = NotTaken.FULL
        else:
            reason = self._invoke_local(pending, local, waits=False)
        pending.call = replace(pending.call, payload=FREED)  # the dispatcher repeats a job from the stored event
        if reason is not None:
            self._job_declined(pending, reason)

    def _job_declined(self, pending: PendingCall, reason: NotTaken) -> None:
        self._calls.end_attempt(pending)
        is_repeatable = pending.target is not None and pending.target.repeatable
        self._calls.refuse(pending, job_call_error(reason, is_repeatable=is_repeatable))

    # ---- the bytes of calls (`caller_pacing.py`)

    def _admit(self, caller: Session, call: Call) -> None:
        """Raise RetryLater if the caller must slow down, or Unavailable if it has waited too long for room."""
        if caller.is_internal or is_reserved(call.procedure):
            return
        if call.options.get("timeout"):
            timeout_s = self.timeout_s(caller, call)
        else:
            timeout_s = self.waits.rules.timeout_s(call.procedure) or math.inf
        try:
            self._pacing.admit(caller, call, self._fullest_candidate(call.procedure), timeout_s)
        except RetryLater:
            fixed = caller.permissions.fixed
            if fixed is not None:  # a forbidden call need not wait for its refusal
                fixed.require("call", call.procedure, call.options)
            raise

    def _fullest_candidate(self, procedure: str) -> Callee | None:
        row = self.registration(procedure) if self._full_callees else None
        return None if row is None else self._connections.fullest_candidate(row)

    def _charge(self, pending: PendingCall) -> None:
        """Count the bytes of a call that `_admit` has let pass."""
        call = pending.call
        if pending.caller.is_internal or is_reserved(call.procedure):
            return
        if len(call.payload.data) > LARGE_CALL_BYTES:
            self._call_bytes.add(pending, self.waits)
        callee = self._fullest_candidate(call.procedure)
        if callee is not None:
            self._pacing.note_sent(pending.caller, call, callee)

    def _admit_part(self, pending: PendingCall, part: Call) -> None:
        """Raise RetryLater if a later part must wait for its callee. End the call if it has waited too long."""
        if pending.target is None:
            return
        try:
            self._pacing.admit_part(pending.caller, part, pending.target)
        except Unavailable:
            message = "A part of the call was not delivered, because the callee gets calls faster than it reads them."
            self._calls.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._calls.refuse(pending, Canceled(message, {"outcome": "unknown"}))

    # ---- delayed calls (`call_delays.py`)

    def is_failing_over(self, procedure: str) -> bool:
        """Return True if calls of this URI must wait for a callee now."""
        return self.waits.is_failing_over(procedure, self.registration(procedure))

    def available(self, procedure: str) -> set[int]:
        """Return the indexes of this URI's callees that are connected and reachable."""
        registration = self.registration(procedure)
        present = () if registration is None else self._away.present(registration)
        return {callee.index for callee in self.failovers.reachable(present)}

    def _has_room_soon(self, caller: Session, procedure: str) -> bool:
        """Return True if a new call would be delayed only briefly, so that the limit pauses its caller (rule 126).

        That is so while a broken link may still resume, and while the calls that have waited are being routed.
        """
        registration = self.registration(procedure)
        if registration is None or caller.is_internal:
            return False
        if self.waits.is_failing_over(procedure, registration):
            return self.failovers.may_resume(registration)
        return self.delays.has_calls(caller, procedure)

    def route_delayed(self, pending: PendingCall) -> None:
        """Route a call that was delayed, with its later parts. End it if it has waited in vain, or is now forbidden."""
        registration = self.registration(pending.call.procedure)
        if not self._ledger.serving():
            self._add_delayed(pending, registration)
            return
        if self._wait(pending, registration):  # it comes from a queue whose callees fail over
            return
        error = self.waits.refusal(pending, registration)
        if error is not None:
            self._calls.refuse(pending, error)
            return
        if not self._delay(pending):  # an earlier call may have been delayed again
            self._route(pending)
        if pending.refusals is not None and pending.refusals.parts and pending.queued_in is None:
            parts = pending.refusals.parts[:]
            pending.refusals.parts.clear()
            for more, payload in parts:
                if not pending.ended:
                    self._send_part(pending, more, payload)

    def _delay(self, pending: PendingCall) -> bool:
        """Delay the call and return True if earlier calls of its caller are delayed, or may come back undelivered.

        This keeps the caller's calls in order. Return False if the call can be routed now.
        """
        registration = self.registration(pending.call.procedure)
        if pending.has_begun() or not self.delays.applies(pending, registration):
            return False
        if not self._wait(pending, registration):
            self._add_delayed(pending, registration)
        return True

    def _wait(self, pending: PendingCall, registration: Registration | None) -> bool:
        """Return True if the call's procedure is failing over. Then delay the call, or refuse it if too many wait."""
        if not self.waits.must_wait(pending, registration):
            return False
        if self._send_nested(pending, registration):
            return True
        if not pending.attempts and not self.delays.make_room(pending, self):  # other calls are already in memory
            self._calls.refuse(pending, self.waits.overflow(pending))
        else:
            self.waits.begin(pending, registration)
            self._add_delayed(pending, registration)
        return True

    def _send_nested(self, pending: PendingCall, registration: Registration | None) -> bool:
        """Send a draining callee's new call to its own removed registration. Return False if it has none with room.

        Otherwise a handler would wait for the successor, which waits for that handler (rule 122).
        """
        caller = pending.caller
        is_nested = bool(caller.invocations) and not pending.attempts
        row = self.callees.vacated_row(caller, pending.call.procedure) if is_nested else None
        if row is None or (callee := row.callee(self._ledger.owner, caller.id)) is None:
            return False
        is_best_match = registration is None or (row.match == EXACT and registration.match != EXACT)
        return is_best_match and self._attempt(pending, row, callee, waits=True)

    def _add_delayed(self, pending: PendingCall, registration: Registration | None) -> None:
        if not pending.attempts:  # from now on, later calls may overtake it
            pending.attempts = 1
            pending.caller.last_calls = pending.caller.last_calls or {}
        elif pending.target is not None:  # it was returned, and may try that callee again
            pending.failed_attempts().forget(NotTaken.ABSENT, (pending.target,))
        self.delays.add(pending, registration, self)

    # ---- a shared procedure's queue (`call_queues.py`)

    def _queue_or_send(self, pending: PendingCall, row: Registration, callees: Sequence[Callee]) -> bool:
        """Send the call to a callee that seems free, or queue it behind the earlier calls (rule 243).

        Return False if the call cannot take just any free slot.
        """
        attempts = pending.failed_attempts()
        queue = self._queues.by_registration.get(row.id)
        policy = self._queueing
        if not _may_wait(pending):
            if queue is None or len(queue.calls) < len(row.callees):
                return False
            attempts.mark_rest_full(row.callees)  # the queued calls need all callees first
            self._calls.refuse(pending, self.waits.error(pending))
        elif not policy.takes_any_slot(pending, row):
            return False
        elif policy.make_room(pending, row):
            usable = () if queue else self.choice.healthy(pending, row, attempts.queueable(callees))
            free = [callee for callee in usable if not policy.is_full(row, callee)]
            undecided = policy.undecided_node(pending, row) if free and len(row.callees) > 1 else None
            if free and undecided is None:
                return self._attempt(pending, row, self.choice.choose(pending, row, free), has_queue=True)
            pending.target = None
            self._queues.add(pending, row, self, policy.awaited_nodes(row, undecided))
        else:
            policy.refuse(pending, row)
        return True

    def route_queued(
        self, pending: PendingCall, row: Registration, callee: Callee, *, waits: bool, has_queue: bool
    ) -> None:
        """Send a queued call to `callee`. `Invoke` explains the last two arguments."""
        if self._outages and self._wait(pending, row):
            return
        if (error := self.waits.refusal(pending, row)) is not None:
            self._calls.refuse(pending, error)
        elif has_queue and self.delays.has_earlier_calls(pending) and self._delay(pending):
            return
        elif not self._attempt(pending, row, callee, waits=waits, has_queue=has_queue):
            self._route(pending)

    # ---- details of CALL

    def refused(self, caller: Session, call: Call) -> None:
        """If the refused CALL starts a progressive call invocation, ignore its later parts when they arrive."""
        if call.options.get("progress") is True:
            self._calls.drop_later_parts(caller, call.request)

    def timeout_s(self, caller: Session, call: Call) -> float:
        """Return the call's `timeout` option in seconds. The call must have that option."""
        count: int = call.options["timeout"]
        return count * (self.timeout_unit_s or (1.0 if caller.features.caller_counts_seconds else MILLISECOND_S))

    def shorten_timeout(self, caller: Session, call: Call, waited_s: float) -> None:
        """Deduct from a call's timeout the time that it has waited for earlier requests of its session."""
        pending = caller.calls.get(call.request)
        if pending is not None and pending.call.options is call.options and pending.timeout is not None:
            self._calls.set_timeout(pending, pending.timeout.seconds, waited_s)

    def time_out_unsent(self, caller: Session, call: Call) -> None:
        """Send ERROR for a call whose timeout has expired while it waited for earlier requests of its session."""
        self._calls.time_out_unsent(caller, call, self.timeout_s(caller, call))
        self.refused(caller, call)

    def callee_nodes(self, caller: Session, call: Call) -> Iterable[Incarnation]:
        """Return the node whose full send queue would make this CALL wait, or no node.

        A later part of a progressive call depends on its callee's node. A new call waits only if the queues for all of
        its callees' nodes are full.
        """
        pending = caller.calls.get(call.request)
        if pending is not None:
            return () if pending.target is None else (pending.target.owner,)
        if call.request in caller.unfinished:
            return ()
        self._uris.check(call.procedure)
        registration = self.registration(call.procedure)
        owners = [] if registration is None else [callee.owner for callee in registration.callees]
        return owners[:1] if all(owner in self._outbox.behind for owner in owners) else ()

    def _continue(self, caller: Session, call: Call) -> None:
        """Forward a later part of a progressive call, or drop it if the call has ended.

        The first part's options apply, except `progress`. Raises ProtocolViolation if the pending call expects no part.
        """
        pending = caller.calls.get(call.request)
        more = call.options.get("progress") is True
        if self._full_callees and pending is not None and pending.more:
            self._admit_part(pending, call)
        if pending is None or pending.ended or pending.call.procedure != call.procedure:
            self._counters.add("late_parts")
            if not more:
                caller.unfinished.pop(call.request, None)
        elif not pending.more:
            raise ProtocolViolation(f"CALL uses request id {call.request}, which belongs to a pending call.")
        else:
            pending.more = more
            pending.parts += 1
            payload = call.payload
            if BINARY in call.options and BINARY not in pending.details:  # the callee does not expect a binary payload
                payload = payload.readable(takes_binary=False)
            self._send_part(pending, more, payload)

    def _send_part(self, pending: PendingCall, more: bool, payload: Payload) -> None:
        if pending.callee is not None:
            self.callees.send_part(pending, more, payload)
            return
        if isinstance(pending.queued_in, DelayedCalls):
            self._delay_part(pending, pending.queued_in, more, payload)
            return
        assert pending.target is not None, "a pending call has a target"
        if not self._outbox.forward(pending.target.owner, InvokeMore(pending.number, more, payload)):
            message = "A part of the call could not be sent to the callee's node."
            self._calls.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._calls.refuse(pending, Canceled(message, {"outcome": "unknown"}))

    def _delay_part(self, pending: PendingCall, delayed: DelayedCalls, more: bool, payload: Payload) -> None:
        if self.delays.make_room(pending, self, payload):
            delayed.add_part(pending, more, payload)
        else:
            delayed.dequeue(pending)
            self._calls.refuse(pending, self.waits.overflow(pending))

    def registration(self, procedure: str) -> Registration | None:
        """Return the best match for a call (advanced profile, "Calls matching multiple registrations")."""
        rows = self._ledger.tables.registrations.get(self._realm)
        if rows is None:
            return None
        exact = rows.get(EXACT, procedure)
        if exact is not None or is_reserved(procedure):  # patterns never match the router's own procedures
            return exact
        matches = rows.match(procedure)
        return matches[0] if matches else None

    def _route(self, pending: PendingCall) -> None:
        """Send the call to a callee that has not declined it yet, or to a router procedure. Else end it with ERROR."""
        registration = self.registration(pending.call.procedure)
        if registration is not None:
            callees = registration.callees
            target = callees[0]
            if len(callees) > 1 or pending.refusals is not None or target.concurrency:
                self._route_or_wait(pending, registration)
                return
            local = self._active.get((registration.id, target.session))
            if local is not None and local.is_direct and pending.caller.last_calls is None:
                pending.target = target
                pending.attempts = 1
                pending.registration = registration.id
                reason = self._invoke_local(pending, local, waits=False)
            elif (self._outages or registration.match != EXACT) and self._wait(pending, registration):
                return
            else:
                reason = self._try_callee(pending, registration, target, waits=False)
            if reason is None:
                return
            pending.failed_attempts().add(target, reason)
            forget_attempt(pending, target)
            if self._retry_later(pending):
                return
        elif self._wait(pending, None):
            return
        elif pending.refusals is None:
            self._procedures.take(pending)
            return
        self._give_up(pending, registration)

    def _give_up(self, pending: PendingCall, registration: Registration | None) -> None:
        """End a call that no callee took with ERROR, unless it can wait for a callee that fails over."""
        if self._wait(pending, registration):
            return
        if self.waits.strands(pending):
            self.delays.strand(pending, self)
        else:
            self._calls.refuse(pending, self.waits.error(pending))

    def _route_or_wait(self, pending: PendingCall, registration: Registration) -> None:
        """Lead a call to a callee. `_route` takes a shortcut for a first attempt at a single callee without a limit.

        A call can wait in these places, in this order. The first four are on the caller's node.

        1. Behind earlier calls of its caller that are delayed or may come back (`_delay`, before this method).
        2. For a callee that fails over or restarts (`_wait`).
        3. In a shared procedure's queue, for any free slot (`_queue_or_send`).
        4. If no callee took it, for a newer table or a further callee (`_retry_later`, `_give_up`).
        5. For the lease of the callee's node (`Callees.invoke`).
        6. For that callee's REGISTERED, for its slot if no other callee can take the call (`Callees.deliver`), and for
           its connection if its session is resumable.

        A call that comes back from the callee's node starts again at the top (`declined`).
        """
        if (self._outages or registration.match != EXACT) and self._wait(pending, registration):
            return
        if not (registration.callees[0].concurrency or pending.refusals or self._outages or self._full_callees):
            usual = self.choice.take_usual(pending, registration)
            if usual is not None and self._attempt_counted(pending, registration, usual, False):
                return
        present = self._away.present(registration)
        listed: Sequence[Callee] = registration.callees
        avoids = self._outages and (self.waits.is_on(pending) or pending.caller.is_internal)
        if avoids and (reachable := self.failovers.reachable(listed)):
            listed = reachable
            present = self.failovers.reachable(present)
        if pending.refusals is not None and self.waits.may_wait(pending):  # these callees' outage has ended
            pending.refusals.forget(NotTaken.SUSPENDED, self.failovers.reachable(present))
        if self._full_callees:
            present = self._connections.emptiest(registration, present)
        if self.has_one_queue(registration) and self._queue_or_send(pending, registration, present or listed):
            return
        if not self._search(pending, registration, present, listed):
            self._give_up(pending, registration)

    def _search(
        self, pending: PendingCall, registration: Registration, present: Sequence[Callee], listed: Sequence[Callee]
    ) -> bool:
        """Try the `present` callees, healthy ones first, and then all `listed`. Return False if none takes the call."""
        if pending.refusals is None and present and not has_limits(present):  # no callee can be full
            healthy = self.choice.healthy(pending, registration, present)
            if self._attempt(pending, registration, self.choice.choose(pending, registration, healthy)):
                return True
        full = partial(self.is_full, registration)
        queues = self.callees.queue_max > 0 or self.waits.has_failed_over(pending.call.procedure, registration)
        while pending.attempts < self._limits.call_attempts_max:
            usable = present if pending.refusals is None else pending.refusals.queueable(present)
            callees = present if usable else listed
            healthy = self.choice.healthy(pending, registration, callees)
            free, waits = candidates(healthy, pending.refusals, full=full, queues=queues)
            if not free:
                free, waits = candidates(callees, pending.refusals, full=full, queues=queues)
            if not free:
                if self._retry_later(pending):
                    return True
                pending.failed_attempts().mark_rest_full(callees)
                return False
            waits = waits or self.has_one_queue(registration)  # if it came back, queued calls would overtake it
            if self._attempt(pending, registration, self.choice.choose(pending, registration, free), waits=waits):
                return True
        self._counters.add("call_attempts_reached")
        return False

    def _attempt(
        self, pending: PendingCall, row: Registration, callee: Callee, *, waits: bool = False, has_queue: bool = False
    ) -> bool:
        """Try one callee as `_try_callee` does. Return False if it did not take the call, and record the reason."""
        if pending.refusals is not None:
            pending.refusals.has_queue = has_queue
        self.choice.note_sent(pending, row, callee)
        return self._attempt_counted(pending, row, callee, waits)

    def _attempt_counted(self, pending: PendingCall, row: Registration, callee: Callee, waits: bool) -> bool:
        reason = self._try_callee(pending, row, callee, waits)
        if reason is None:
            return True
        self._calls.end_attempt(pending)
        pending.failed_attempts().add(callee, reason)
        forget_attempt(pending, callee)
        return False

    def _retry_later(self, pending: PendingCall, *, returned: bool = False) -> bool:
        """Delay the call for a retry and return True if this node's registration table is outdated.

        The table is outdated if it lists a callee whose node has answered that it lacks the registration. `returned`
        means that this answer has just arrived. In that case, return False if there are other callees and this node
        serves, so that the call tries those first. A call that is sent in parts is never delayed.

        A callee that has left this node counts only if it may restart, or if a pattern can then take the call.
        """
        registration = self.registration(pending.call.procedure)
        if registration is None or not _may_wait(pending):
            return False
        if returned and registration.callees != (pending.target,) and self._ledger.serving():
            return False
        listed = [
            callee
            for callee in registration.callees
            if returned
            or callee.owner != self._ledger.owner
            or self.waits.is_killed_component(callee.session)
            or self._has_successor(registration, callee, pending)
        ]
        if not pending.failed_attempts().forget(NotTaken.ABSENT, listed):
            return False
        if self.waits.may_wait(pending) and any(self.waits.is_killed_component(each.session) for each in listed):
            pending.attempts = 1  # the announcement can take more ticks than a call has attempts
        self.delays.add_until_tick(pending, registration, self)
        return True

    def _has_successor(self, registration: Registration, callee: Callee, pending: PendingCall) -> bool:
        """Return True if this local callee has left, and the call waits or goes to a pattern once the table says so."""
        procedure = pending.call.procedure
        session = callee.session
        if (registration.id, session) in self._active or self.callees.unacknowledged(procedure, session):
            return False
        matches = self._ledger.tables.registrations[self._realm].match(procedure)
        return len(matches) > 1 or self.waits.awaits_restart(pending)

    def _try_callee(
        self, pending: PendingCall, registration: Registration, target: Callee, waits: bool
    ) -> NotTaken | None:
        """Send the call to callee `target` or to its node. Return why it did not take the call, or else None.

        None means that the call was sent, queued or ended with ERROR. With `waits`, a callee at its concurrency limit
        may queue the call.
        """
        if not self._calls.record_attempt(pending, target, registration):
            return NotTaken.OVERTAKEN
        pending.target = target
        pending.attempts += 1
        if waits:
            pending.failed_attempts().may_wait = True
        if target.owner == self._ledger.owner:
            local = self._active.get((registration.id, target.session))
            if local is None and _may_wait(pending):
                local = self.callees.unacknowledged(pending.call.procedure, target.session)
            pending.registration = registration.id
            if pending.attempts > 1 and local is not None and not _may_take_rerouted(local, pending):
                return NotTaken.ABSENT
            return self._invoke_local(pending, local, waits)
        return self._invoke_remote(pending, registration, target, waits)

    def _invoke_local(self, pending: PendingCall, local: LocalRegistration | None, waits: bool) -> NotTaken | None:
        if local is None:
            return NotTaken.ABSENT
        details = pending.details
        payload = pending.call.payload
        if details or not local.plain:
            try:
                details = details_for_callee(details, local, pending.caller.originator, pending.call.procedure)
            except FeatureNotSupported as error:
                self._calls.refuse(pending, error)
                return None
            if BINARY in details:
                payload = payload.readable(takes_binary=local.session.features.callee_takes_binary)
        if local.slots is None and local.id and not self._early:
            self._send(local, pending, details, payload)
            return None
        if self.callees.deliver(local, pending, details, payload, waits=waits):
            return None
        return NotTaken.QUEUE_FULL if waits else NotTaken.FULL

    def _invoke_remote(
        self, pending: PendingCall, registration: Registration, target: Callee, waits: bool
    ) -> NotTaken | None:
        if target.owner in self._outbox.behind:
            return NotTaken.BEHIND
        call = pending.call
        caller = pending.caller
        number = self._calls.add_outgoing(pending, target.owner)
        invoke = Invoke(
            number,
            self._realm,
            registration.id,
            call.procedure,
            target.session,
            caller.originator,
            pending.details,
            call.payload,
            waits,
            pending.refusals is not None and pending.refusals.has_queue,
        )
        if self._outbox.forward(target.owner, invoke):
            return None
        self._calls.pop_outgoing(target.owner, number)
        return NotTaken.UNREACHABLE

    # ---- answers and rerouting

    def replied(self, pending: PendingCall, reply: Reply) -> None:
        """Handle the reply from a callee's node: a result, an error, or a call that the callee did not take."""
        answer = reply.answer
        if answer is RESULT:
            if reply.options:
                self.result(pending, reply.options, reply.payload)
            else:
                self._calls.result(pending, NO_OPTIONS, reply.payload)
        elif answer is PROGRESS:
            self.progress(pending, reply.options, reply.payload)
        elif answer is CallEnd.ERROR:
            self.error(pending, reply.options, reply.error, reply.payload)
        elif (
            answer is CallEnd.NOT_DELIVERED
            and reply.error == ConcurrencyReached.uri
            and pending.failed_attempts().has_queue
        ):
            self._requeue(pending)
        elif answer is CallEnd.NOT_DELIVERED:
            self.declined(pending, _not_delivered(reply.error, pending.failed_attempts().may_wait))
        else:
            self.declined(pending, NotTaken.UNAVAILABLE if answer is CallEnd.UNAVAILABLE else NotTaken.LOST)

    def declined(self, pending: PendingCall, reason: NotTaken) -> None:
        """Reroute a call that its callee declined or lost (P6). End it with ERROR if it cannot be rerouted.

        A lost call is rerouted only if the configuration declares its procedure repeatable, or its callee registered
        with the option `_repeatable`. A call is not rerouted after the caller has canceled it, received a progressive
        result or sent a second part.
        """
        if JOB in pending.details:
            self._job_declined(pending, reason)
            return
        assert pending.target is not None, "a declined call has a target"
        if pending.interrupted:
            self._calls.refuse(pending, canceled_by_caller())
            return
        self._calls.end_attempt(pending)
        if reason is NotTaken.FULL and self.callees.queue_max and pending.target.owner in self._outages:
            reason = NotTaken.SUSPENDED  # the callee can queue it after the outage
        if reason < NotTaken.BEHIND:
            forget_attempt(pending, pending.target)
            self.waits.note_returned(pending, pending.target, reason)
        has_payload = pending.call.payload is not FREED  # a reload may have made the procedure repeatable since
        if reason is NotTaken.LOST and has_payload and self.waits.repeats(pending):
            reason = NotTaken.ABSENT  # only the link may have failed, so the same callee may get the call again
        elif reason is NotTaken.LOST and (not pending.target.repeatable or pending.failed_attempts().losses):
            self._calls.refuse(pending, self.waits.lost(pending))
            return
        refusals = pending.failed_attempts()
        refusals.add(pending.target, reason)
        serving = self._ledger.serving()
        registration = self.registration(pending.call.procedure)
        if self._wait(pending, registration) or self._delay(pending):
            return
        if reason is NotTaken.ABSENT and self._retry_later(pending, returned=True):
            return
        if serving and not pending.has_begun():
            self._counters.add("calls_rerouted")
            self._route(pending)
        elif not serving and (self.waits.may_wait(pending) or (refusals.losses and not pending.has_begun())):
            self._add_delayed(pending, registration)
        elif serving or refusals.invoked:
            self._calls.refuse(pending, refusals.error(pending.call.procedure))
        else:
            self._calls.refuse(
                pending, Unavailable("This node is temporarily unavailable; no callee got the call. Try again.")
            )

    def _requeue(self, pending: PendingCall) -> None:
        """Put a call that a full callee has refused into its procedure's queue, or reroute it if there is none now."""
        callee = pending.target
        row = self.registration(pending.call.procedure)
        assert callee is not None, "a refused call has a target"
        self._calls.end_attempt(pending)
        forget_attempt(pending, callee)
        if pending.interrupted or row is None or not self.has_one_queue(row):
            self.declined(pending, NotTaken.FULL)
        else:
            pending.failed_attempts().stop_waiting()
            self._queues.add(pending, row, self, self._queueing.awaited_nodes(row, callee.owner))

    def cancel(self, caller: Session, cancel: Cancel) -> None:
        """Handle CANCEL. Ignore it if the call has ended, because CANCEL and the answer may cross."""
        pending = caller.calls.get(cancel.request)
        if pending is not None and cancel.options.get("x_reason") == TimedOut.uri:
            self._calls.time_out_at_caller(pending)
        elif pending is not None:
            self._calls.cancel(pending, cancel.options.get("mode", KILLNOWAIT))

    def undelivered(self, caller: Session, error: Error) -> None:
        """End a call with `error` because one of its parts or progressive results could not be delivered."""
        pending = caller.calls.get(error.request)
        if pending is not None:
            self._calls.abandon(pending, KILLNOWAIT, error.error)
            self._calls.error(pending, error.details, error.error, error.payload)

    def result(self, pending: PendingCall, options: Options, payload: Payload) -> None:
        """Send the final result to the caller, or an ERROR if the caller does not support its passthru mode."""
        if options.get("ppt_scheme") and not _takes_passthru(pending):
            self._calls.refuse(pending, _caller_lacks_passthru())
        else:
            details = payload_options(options)
            self._calls.result(pending, details, _readable(pending, details, payload) if details else payload)

    def progress(self, pending: PendingCall, options: Options, payload: Payload) -> None:
        """Send a progressive result to the caller, or end the call if the caller does not support its passthru mode."""
        if options.get("ppt_scheme") and not _takes_passthru(pending):
            error = _caller_lacks_passthru()
            self._calls.abandon(pending, KILLNOWAIT, error.uri)
            self._calls.refuse(pending, error)
        else:
            details = payload_options(options)
            self._calls.progress(pending, details, _readable(pending, details, payload) if details else payload)

    def error(self, pending: PendingCall, details: Options, error: str, payload: Payload) -> None:
        self._calls.error(pending, payload_options(details), error, _readable(pending, details, payload))


def _is_too_late(caller: Session, departure: Departure, procedure: str) -> bool:
    """Return True if a departing session may no longer make this call."""
    return departure.refuses_calls and not (caller.invocations or is_reserved(procedure))


def _may_wait(pending: PendingCall) -> bool:
    """Return True if the call may be retried or queued: it is not a progressive call invocation (sent in parts).

    The later parts of such a call would have to be kept too, without a memory limit.
    """
    return not pending.more and pending.parts == 1


def _may_take_rerouted(local: LocalRegistration, pending: PendingCall) -> bool:
    """Return True unless the caller itself has registered this callee after the call, or the callee may not serve it.

    A reload that revoked the previous callee's permission may have revoked this callee's too.
    """
    is_later = local.session is pending.caller and pending.order <= local.earlier_calls
    return (not is_later or pending.failed_attempts().has_waited) and may_serve(local.session, pending.call.procedure)


def _not_delivered(reason: str, may_wait: bool) -> NotTaken:
    """Convert the error URI of another node's NOT_DELIVERED reply to a `NotTaken` reason.

    `may_wait` is True if the callee was allowed to queue the call. A concurrency error then means a full queue.
    """
    if reason == ConcurrencyReached.uri:
        return NotTaken.QUEUE_FULL if may_wait else NotTaken.FULL
    return NotTaken.SUSPENDED if reason == Unavailable.uri else NotTaken.ABSENT


def _readable(pending: PendingCall, details: Options, payload: Payload) -> Payload:
    """Return the callee's payload. A binary one becomes the only argument if the caller lacks support for it."""
    if BINARY not in details:
        return payload
    return payload.readable(takes_binary=pending.caller.features.caller_takes_binary)


def _takes_passthru(pending: PendingCall) -> bool:
    """Return True if the caller may get a passthru result.

    That is so if it announced payload passthru mode, uses it in this call, or its realm assumes that it supports it.
    """
    return pending.caller.features.caller_takes_passthru or "ppt_scheme" in pending.call.options


def _caller_lacks_passthru() -> WampError:
    return FeatureNotSupported("The callee answered in payload passthru mode, which the caller did not announce.")
