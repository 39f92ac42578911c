"""Decide whether a caller must pause before its next call opens (protocol rules 126, 248).

The limits belong to the whole node (`caller_pacing.py`, `for_failover.py`). This module applies them to a realm's calls.
"""

from __future__ import annotations

from typing import Final

from wampha.errors import Canceled, RetryLater, Unavailable
from wampha.messages.model import Call
from wampha.names.uri import is_reserved
from wampha.routing.rpc.call_router import CallRouter
from wampha.routing.rpc.calls import KILLNOWAIT
from wampha.routing.rpc.flow.call_bytes import LARGE_CALL_BYTES
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.waiting.queue_policy import QueuePolicy
from wampha.routing.sessions.session import PendingCall, Session


class CallAdmission:
    """Pauses the callers of one realm while their calls would take too much memory."""

    def __init__(self, rpc: CallParts, *, router: CallRouter, queueing: QueuePolicy) -> None:
        self._calls: Final = rpc.calls
        self._delays: Final = rpc.delays
        self._failovers: Final = rpc.failovers
        self._call_bytes: Final = rpc.call_bytes
        self._pacing: Final = rpc.pacing
        self._connections: Final = rpc.full_connections
        self._router: Final = router
        self._queueing: Final = queueing
        self._waits: Final = router.waits

    # ---- the limit of delayed calls

    def has_room_soon(self, caller: Session, procedure: str) -> bool:
        """Return True if a new call would be delayed only briefly, so that the limit pauses its caller (rule 126).

        That is so while a broken link may still resume, and while the calls that have waited are being routed.
        """
        registration = self._router.registration(procedure)
        if registration is None or caller.is_internal:
            return False
        if self._waits.is_failing_over(procedure, registration):
            return self._failovers.may_resume(registration)
        return self._delays.has_calls(caller, procedure)

    # ---- the limits in bytes

    def admit(self, caller: Session, call: Call, timeout_s: float) -> None:
        """Raise RetryLater if the caller must slow down, or Unavailable if it finds no room and cannot wait."""
        if caller.is_internal or is_reserved(call.procedure):
            return
        row = self._router.registration(call.procedure)
        level = 0 if row is None else self._connections.level_for_call(row)
        is_queue_full = row is not None and self._queueing.has_no_place(row)
        try:
            self._pacing.admit(caller, call, timeout_s, level=level, is_queue_full=is_queue_full)
        except (RetryLater, Unavailable):
            fixed = caller.permissions.fixed
            if fixed is not None:  # a forbidden call gets its true refusal, at once
                fixed.require("call", call.procedure, call.options)
            raise

    def charge(self, pending: PendingCall) -> None:
        """Count the bytes of a call that `admit` has let pass."""
        call = pending.call
        if pending.caller.is_internal or is_reserved(call.procedure):
            return
        if len(call.payload.data) > LARGE_CALL_BYTES:
            self._call_bytes.add(pending, self._waits)

    def admit_part(self, pending: PendingCall, part: Call) -> None:
        """Raise RetryLater if a later part must wait for its callee. End the call if the part cannot wait."""
        if pending.target is None:
            return
        try:
            self._pacing.admit_part(pending.caller, part, self._connections.level(pending.target))
        except Unavailable:
            message = "A part of the call was not delivered, because the callee gets calls faster than it reads them."
            self._calls.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._calls.refuse(pending, Canceled(message, {"outcome": "unknown"}))
