"""Check the calls from other nodes, and pass them to their local callees (protocol rule 3).

The caller's node has routed each call by its own table, which may be out of date. So this node checks that it has a
lease, that the session still has the registration, and that the replicated table agrees. It reports any other call as
not delivered, and the caller's node may then try another callee.
"""

from __future__ import annotations

from typing import Final

from wampha.errors import (
    Canceled,
    ConcurrencyReached,
    FeatureNotSupported,
    Unavailable,
)
from wampha.messages.options import BINARY
from wampha.messages.relayed import Invoke, InvokeMore
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import PIN, IncomingCall, Running
from wampha.routing.rpc.callee_delivery import CalleeDelivery
from wampha.routing.rpc.invocation_details import details_for_callee
from wampha.routing.rpc.invocations import Invocations
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.rpc.waiting.for_lease import not_delivered
from wampha.state.commands import Incarnation


class IncomingCalls:
    """The receiver of other nodes' calls to this node's callees in one realm."""

    def __init__(
        self,
        ports: Ports,
        rpc: CallParts,
        *,
        realm: str,
        registrations: LocalRegistrations,
        waits: WaitPolicy,
        delivery: CalleeDelivery,
        invocations: Invocations,
    ) -> None:
        self._realm: Final = realm
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._calls: Final = rpc.calls
        self._held: Final = rpc.held
        self._free_slots: Final = rpc.free_slots
        self._registrations: Final = registrations
        self._active: Final = registrations.active
        self._waits: Final = waits
        self._delivery: Final = delivery
        self._invocations: Final = invocations

    def invoke(self, source: Incarnation, invoke: Invoke) -> None:
        """Deliver a call from another node to its local callee (protocol rule 3).

        If this node has no lease or the callee is at its concurrency limit, queue the call where allowed. Otherwise,
        and if the callee is gone, report the call to `source` as not delivered.
        """
        if not self._ledger.serving():
            self._queue_or_decline(source, invoke)
            return
        if self._held.is_busy:
            self._held.release()  # held calls arrived before this one
            if source in self._held.returning:
                self._held.decline(source, invoke)
                return
        local = self._active.get((invoke.registration, invoke.callee))
        if local is None and "progress" not in invoke.details:
            local = self._registrations.unacknowledged(invoke.procedure, invoke.callee)
            local = None if local and self._delivery.is_replaced(local, invoke.registration) else local
        if local is None or not (self._owns(local) or local.retired or local.is_pending()):
            is_away = self._calls.is_closed or self._waits.is_killed_component(invoke.callee)
            self._outbox.forward(source, not_delivered(invoke.call, Unavailable.uri if is_away else ""))
            return
        details = invoke.details
        payload = invoke.payload
        if details or not local.plain:
            if PIN in details and local.session.client.slow:  # its extension can send it later (rule 328)
                self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))
                return
            try:
                details = details_for_callee(details, local, invoke.caller, invoke.procedure)
            except FeatureNotSupported as error:
                self._calls.reply_error(source, invoke.call, error)
                return
            if BINARY in details:
                payload = payload.readable(takes_binary=local.session.features.callee_takes_binary)
        served = IncomingCall(source, invoke.call, invoke.caller, invoke.procedure)
        is_refused = invoke.has_queue and self._refuses(source, invoke, local)
        if not is_refused and self._delivery.deliver(
            local, served, details, payload, registration=invoke.registration, waits=invoke.waits or invoke.has_queue
        ):
            self._calls.add_incoming(served)
            return
        served.end()
        if invoke.has_queue:
            self._free_slots.refusing.add((self._realm, invoke.registration, source))
        self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))

    def _refuses(self, source: Incarnation, invoke: Invoke, local: LocalRegistration) -> bool:
        """Return True if a call must return to its procedure's queue: it has no slot, or follows a refused call."""
        is_full = not invoke.waits and local.slots is not None and local.slots.full
        return is_full or (self._realm, invoke.registration, source) in self._free_slots.refusing

    def _queue_or_decline(self, source: Incarnation, invoke: Invoke) -> None:
        """While this node has no lease, queue a call to a procedure's only callee. Decline any other call.

        A progressive call invocation is never queued, because its later parts would have to be queued too.
        """
        local = self._active.get((invoke.registration, invoke.callee))
        row = local and self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
        if not row or len(row.callees) > 1 or "progress" in invoke.details:
            self._held.decline(source, invoke)
        elif invoke.has_queue and (self._realm, invoke.registration, source) in self._free_slots.refusing:
            # An earlier call was returned, and this one must not take its slot (rule 245).
            self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))
        else:
            self._held.hold(source, invoke, self.invoke)

    def _owns(self, local: LocalRegistration) -> bool:
        """Return True if the replicated table still lists this local callee under its registration id.

        Table rows are immutable, so the search among the callees is skipped while the row is the same object.
        """
        row = self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
        if row is None or row.id != local.id:
            return False
        if row is not local.row:
            if row.callee(self._ledger.incarnation, local.session.id) is None:
                return False
            local.row = row
        return True

    def invoke_more(self, served: IncomingCall, running: Running, part: InvokeMore) -> None:
        """Deliver a later part of another node's call. End the call if this node has no lease (protocol rule 2)."""
        served.add_part()
        if self._ledger.serving():
            if self._held.is_busy:
                self._held.release()  # held calls arrived before this part
            self._invocations.send_part(running, part.more, part.payload)
        else:
            error = Canceled("The callee's node could not deliver a part of the call.", {"outcome": "unknown"})
            self._calls.abort(served, error)
