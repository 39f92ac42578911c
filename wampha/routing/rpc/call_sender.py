"""Hand a call to one chosen callee, on this node or over the link to its node.

`call_router.py` chooses the callee, and decides what follows if the callee does not take the call.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from wampha.errors import Canceled, FeatureNotSupported
from wampha.messages.options import BINARY
from wampha.messages.payload import Payload
from wampha.messages.relayed import Invoke, InvokeMore
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.calls import KILLNOWAIT, forget_attempt
from wampha.routing.rpc.choice.callee_choice import CalleeChoice
from wampha.routing.rpc.flow.call_bytes import FREED
from wampha.routing.rpc.invocation_details import details_for_callee
from wampha.routing.rpc.invocations import Callees
from wampha.routing.rpc.job_calls import job_call_error
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.sessions.entitlement import may_serve
from wampha.routing.sessions.session import PendingCall
from wampha.state.tables import Callee, Registration


class CallSender:
    """Sends the calls of this node's sessions in one realm, and records each attempt."""

    def __init__(
        self,
        ports: Ports,
        rpc: CallParts,
        *,
        realm: str,
        registrations: LocalRegistrations,
        callees: Callees,
        choice: CalleeChoice,
    ) -> None:
        self._realm: Final = realm
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._calls: Final = rpc.calls
        self._active: Final = registrations.active
        self._choice: Final = choice
        self._callees: Final = callees
        self._send: Final = callees.send
        self._early: Final = callees.early

    def attempt(
        self, pending: PendingCall, row: Registration, callee: Callee, *, waits: bool = False, has_queue: bool = False
    ) -> bool:
        """Try one callee as `try_callee` does. Return False if it did not take the call, and record the reason."""
        if pending.refusals is not None:
            pending.refusals.has_queue = has_queue
        self._choice.note_sent(pending, row, callee)
        return self.attempt_counted(pending, row, callee, waits)

    def attempt_counted(self, pending: PendingCall, row: Registration, callee: Callee, waits: bool) -> bool:
        """Do the rest of `attempt` for a call that `CalleeChoice` has already counted as sent."""
        reason = self.try_callee(pending, row, callee, waits)
        if reason is None:
            return True
        self._calls.end_attempt(pending)
        pending.failed_attempts().add(callee, reason)
        forget_attempt(pending, callee)
        return False

    def try_callee(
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
        if target.owner == self._ledger.incarnation:
            local = self._active.get((registration.id, target.session))
            if local is None and has_one_part(pending):
                local = self._callees.unacknowledged(pending.call.procedure, target.session)
            pending.registration = registration.id
            if pending.attempts > 1 and local is not None and not _may_take_rerouted(local, pending):
                return NotTaken.ABSENT
            return self.invoke_local(pending, local, waits)
        return self._invoke_remote(pending, registration, target, waits)

    def invoke_local(self, pending: PendingCall, local: LocalRegistration | None, waits: bool) -> NotTaken | None:
        """Deliver the call to a callee of this node. The caller of this method has recorded the attempt."""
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
        if self._callees.deliver(local, pending, details, payload, waits=waits):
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

    def send_part(self, pending: PendingCall, more: bool, payload: Payload) -> None:
        """Send a later part of a progressive call to the callee that got the first part."""
        if pending.callee is not None:
            self._callees.send_part(pending, more, payload)
            return
        assert pending.target is not None, "a pending call has a target"
        if not self._outbox.forward(pending.target.owner, InvokeMore(pending.number, more, payload)):
            message = "A part of the call could not be sent to the callee's node."
            self._calls.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._calls.refuse(pending, Canceled(message, {"outcome": "unknown"}))

    # ---- jobs, whose worker the dispatcher chooses (`job_calls.py`)

    def send_job(self, pending: PendingCall, row: Registration, worker: Callee) -> None:
        """Send a job's call to the worker that the dispatcher has chosen. End it with ERROR if that is impossible."""
        self._choice.note_sent(pending, row, worker)
        pending.target = worker
        pending.attempts = 1
        pending.registration = row.id
        if worker.owner != self._ledger.incarnation:
            reason = self._invoke_remote(pending, row, worker, waits=False)
        elif (local := self._active.get((row.id, worker.session))) is not None and local.session.client.slow:
            reason = NotTaken.FULL
        else:
            reason = self.invoke_local(pending, local, waits=False)
        pending.call = replace(pending.call, payload=FREED)  # the dispatcher repeats a job from the stored event
        if reason is not None:
            self.end_job_call(pending, reason)

    def end_job_call(self, pending: PendingCall, reason: NotTaken) -> None:
        """Send ERROR for a job's call that its worker has not taken, or has lost."""
        self._calls.end_attempt(pending)
        is_repeatable = pending.target is not None and pending.target.repeatable
        self._calls.refuse(pending, job_call_error(reason, is_repeatable=is_repeatable))


def has_one_part(pending: PendingCall) -> bool:
    """Return True unless the call is a progressive call invocation, which is never retried or queued.

    The later parts of such a call would have to be kept too, without a memory limit.
    """
    return not pending.more and pending.parts == 1


def _may_take_rerouted(local: LocalRegistration, pending: PendingCall) -> bool:
    """Return True unless the caller itself has registered this callee after the call, or the callee may not serve it.

    A reload that revoked the previous callee's permission may have revoked this callee's too.
    """
    is_later = local.session is pending.caller and pending.order <= local.earlier_calls
    return (not is_later or pending.failed_attempts().has_waited) and may_serve(local.session, pending.call.procedure)
