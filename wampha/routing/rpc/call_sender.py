"""Hand a call to one chosen callee, on this node or over the link to its node.

`call_router.py` chooses the callee, and decides what follows if the callee does not take the call.
"""

from __future__ import annotations

from typing import Final

from wampha.errors import Canceled, FeatureNotSupported
from wampha.messages.options import BINARY
from wampha.messages.payload import Payload
from wampha.messages.relayed import Invoke, InvokeMore
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_order import forget_attempt, is_overtaken, record_attempt
from wampha.routing.rpc.call_states import Forwarded, PendingCall, Running
from wampha.routing.rpc.callee_parts import CalleeParts
from wampha.routing.rpc.choice.callee_choice import CalleeChoice
from wampha.routing.rpc.invocation_details import details_for_callee
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.sessions.entitlement import may_serve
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
        callees: CalleeParts,
        choice: CalleeChoice,
    ) -> None:
        self._realm: Final = realm
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._calls: Final = rpc.calls
        self._pinned: Final = rpc.pinned
        self._registrations: Final = registrations
        self._active: Final = registrations.active
        self._choice: Final = choice
        self._invocations: Final = callees.invocations
        self._delivery: Final = callees.delivery
        self._early: Final = callees.delivery.early

    def attempt(
        self, pending: PendingCall, row: Registration, callee: Callee, *, waits: bool = False, has_queue: bool = False
    ) -> bool:
        """Try one callee as `try_callee` does. Return False if it did not take the call, and record the reason."""
        if pending.history is not None:
            pending.history.use_procedure_queue(has_queue)
        self._choice.note_sent(pending, row, callee)
        return self.attempt_counted(pending, row, callee, waits)

    def attempt_counted(self, pending: PendingCall, row: Registration, callee: Callee, waits: bool) -> bool:
        """Do the rest of `attempt` for a call that `CalleeChoice` has already counted as sent."""
        reason = self.try_callee(pending, row, callee, waits)
        if reason is None:
            return True
        self.note_not_taken(pending, callee, reason)
        return False

    @staticmethod
    def note_not_taken(pending: PendingCall, callee: Callee, reason: NotTaken) -> None:
        """Undo an attempt that has failed at once, and record the reason."""
        pending.withdraw_tally()
        pending.ensure_history().add(callee, reason)
        if reason is not NotTaken.OVERTAKEN:  # such an attempt was never recorded
            forget_attempt(pending, callee)

    def try_callee(
        self, pending: PendingCall, registration: Registration, target: Callee, waits: bool
    ) -> NotTaken | None:
        """Send the call to callee `target` or to its node. Return why it did not take the call, or else None.

        None means that the call was sent, queued or ended with ERROR. With `waits`, a callee at its concurrency limit
        may queue the call.
        """
        is_retry = not pending.is_new
        if is_retry and is_overtaken(pending, registration, (target,)):
            return NotTaken.OVERTAKEN
        preceded_by = record_attempt(pending, target, registration, self._calls.opened)
        pending.begin_attempt(target, preceded_by)
        if waits or is_retry:
            pending.ensure_history().use_callee_queue(waits)
        if target.owner == self._ledger.incarnation:
            local = self._active.get((registration.id, target.session))
            if local is None and pending.has_one_part():
                local = self._registrations.unacknowledged(pending.call.procedure, target.session)
            if is_retry and local is not None and not _may_take_rerouted(local, pending):
                return NotTaken.ABSENT
            return self.invoke_local(pending, registration, local, waits)
        return self._invoke_remote(pending, registration, target, waits)

    def invoke_local(
        self, pending: PendingCall, row: Registration, local: LocalRegistration | None, waits: bool
    ) -> NotTaken | None:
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
            self._invocations.send(local, pending, details, payload)
            return None
        if self._delivery.deliver(local, pending, details, payload, registration=row.id, waits=waits):
            return None
        return NotTaken.QUEUE_FULL if waits else NotTaken.FULL

    def _invoke_remote(
        self, pending: PendingCall, registration: Registration, target: Callee, waits: bool
    ) -> NotTaken | None:
        if target.owner in self._outbox.behind:
            return NotTaken.BEHIND
        call = pending.call
        caller = pending.caller
        number = self._calls.add_outgoing(pending, target)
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
            pending.history is not None and pending.history.has_queue,
        )
        if self._outbox.forward(target.owner, invoke):
            return None
        self._calls.pop_outgoing(target.owner, number)
        return NotTaken.UNREACHABLE

    def send_part(self, pending: PendingCall, more: bool, payload: Payload) -> None:
        """Send a later part of a progressive call to the callee that got the first part."""
        state = pending.state
        if isinstance(state, Running):
            self._invocations.send_part(state, more, payload)
            return
        assert isinstance(state, Forwarded), "a progressive call is never queued for its callee"
        if not self._outbox.forward(state.node, InvokeMore(state.number, more, payload)):
            message = "A part of the call could not be sent to the callee's node."
            self._calls.abort(pending, Canceled(message, {"outcome": "unknown"}))

    def send_pinned(self, pending: PendingCall, row: Registration, callee: Callee) -> None:
        """Send a pinned call to the callee that its extension has chosen. End it with ERROR if that is impossible."""
        self._choice.note_sent(pending, row, callee)
        pending.begin_attempt(callee)
        if callee.owner != self._ledger.incarnation:
            reason = self._invoke_remote(pending, row, callee, waits=False)
        elif (local := self._active.get((row.id, callee.session))) is not None and local.session.client.slow:
            reason = NotTaken.FULL
        else:
            reason = self.invoke_local(pending, row, local, waits=False)
        pending.free_payload()
        if reason is not None:
            self._pinned.declined(pending, reason)


def _may_take_rerouted(local: LocalRegistration, pending: PendingCall) -> bool:
    """Return True unless the caller itself has registered this callee after the call, or the callee may not serve it.

    A reload that revoked the previous callee's permission may have revoked this callee's too.
    """
    is_later = local.session is pending.caller and pending.order <= local.earlier_calls
    return (not is_later or pending.ensure_history().has_waited) and may_serve(local.session, pending.call.procedure)
