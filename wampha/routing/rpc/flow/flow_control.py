"""Decide whether a caller must pause before its next call opens (protocol rules 246-249).

`caller_pacing.py` applies the limits, by the counts of `call_bytes.py` and `full_connections.py`.
"""

from __future__ import annotations

from typing import Final

from wampha.errors import Canceled, RetryLater, Unavailable
from wampha.messages.model import Call
from wampha.names.uri import is_reserved
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries
from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.flow.call_bytes import CallBytes, is_large
from wampha.routing.rpc.flow.caller_pacing import CallerPacing
from wampha.routing.rpc.flow.full_connections import FullConnections
from wampha.routing.rpc.flow.stream_pacing import StreamPacing
from wampha.routing.rpc.flow.transfers import Transfers
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.rpc.waiting.queue_policy import QueuePolicy
from wampha.routing.runtime.life_cycle import Group
from wampha.routing.sessions.session import Session
from wampha.state.tables import Registration


class FlowControl(Group):
    """Pauses the callers and streams of all realms while their calls or results would take too much memory."""

    def __init__(self, ports: Ports, queries: ClusterQueries, calls: Calls, away: AwayCallees) -> None:
        self.connections: Final = FullConnections(ports, away)
        self.call_bytes: Final = CallBytes(ports, queries, calls)
        self._transfers: Final = Transfers(ports.clock)
        self._pacing: Final = CallerPacing(ports, self.call_bytes, self._transfers, self.connections)
        self.streams: Final = StreamPacing(ports, queries, calls)
        self._calls: Final = calls

    def admit(
        self, caller: Session, call: Call, timeout_s: float, row: Registration | None, queueing: QueuePolicy
    ) -> None:
        """Raise RetryLater if the caller must slow down, or Unavailable if it finds no room and cannot wait.

        `row` is the registration that matches the call.
        """
        if caller.is_internal or is_reserved(call.procedure):
            return
        level = 0 if row is None else self.connections.level_for_call(row)
        try:
            self._pacing.admit(caller, call, timeout_s, row, level=level, queueing=queueing)
        except (RetryLater, Unavailable):
            fixed = caller.permissions.fixed
            if fixed is not None:  # a forbidden call gets its true refusal, at once
                fixed.require("call", call.procedure, call.options)
            raise

    def charge(self, pending: PendingCall, row: Registration | None, waits: WaitPolicy) -> None:
        """Count the bytes of a call that `admit` has let pass."""
        call = pending.call
        if pending.caller.is_internal or is_reserved(call.procedure):
            return
        is_full = row is not None and self.connections.level_for_call(row) > 0
        if is_large(call):
            self.call_bytes.add(pending, self._transfers.add(pending, row, is_full=is_full), waits)
        elif is_full:
            pending.add_charge(self._transfers.add(pending, row, is_full=True))

    def admit_part(self, pending: PendingCall, part: Call) -> None:
        """Raise RetryLater if a later part must wait for its callee. End the call if the part cannot wait."""
        if pending.target is None:
            return
        try:
            self._pacing.admit_part(pending.caller, part, pending.target)
        except Unavailable:
            message = "A part of the call was not delivered, because the callee gets calls faster than it reads them."
            self._calls.abort(pending, Canceled(message, {"outcome": "unknown"}))
