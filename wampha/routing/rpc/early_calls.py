"""Queue the calls that reach a callee before its REGISTERED does.

Nodes route to a new callee as soon as their table lists it, but REGISTERED waits for all nodes (protocol rule 22). A
call that was declined in between could not be delivered after its caller's next call (P3), so it waits here.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from wampha.messages.model import Options
from wampha.messages.payload import Payload
from wampha.routing.rpc.registrations import Offer
from wampha.routing.sessions.session import IncomingCall, PendingCall

_EARLY_BYTES_MAX: Final = 1024 * 1024  # for one session; the wait normally takes a few milliseconds
_OVERHEAD_BYTES: Final = 700  # approximate memory of a queued call without its payload


class EarlyCall(NamedTuple):
    offer: Offer
    details: Options
    payload: Payload
    waits: bool  # it may be queued for a concurrency slot


class EarlyCalls:
    """One session's early calls, and the later calls for its other procedures, which must not overtake them."""

    def __init__(self) -> None:
        self.queue: Final[dict[PendingCall | IncomingCall, EarlyCall]] = {}  # oldest first
        self._bytes = 0

    @property
    def full(self) -> bool:
        return self._bytes >= _EARLY_BYTES_MAX

    def enqueue(self, work: PendingCall | IncomingCall, call: EarlyCall) -> None:
        self.queue[work] = call
        self._bytes += _OVERHEAD_BYTES + len(call.payload.data)
        work.queued_in = self

    def dequeue(self, work: PendingCall | IncomingCall) -> EarlyCall:
        call = self.queue.pop(work)
        self._bytes -= _OVERHEAD_BYTES + len(call.payload.data)
        work.queued_in = None
        return call
