"""Queue the calls for a new callee that has not been sent its REGISTERED yet.

Nodes route to a new callee as soon as their table lists it, but REGISTERED waits for all nodes (protocol rule 22). If
such an *early* call were declined, the caller's next call could overtake it (P3). So it waits here instead.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from wampha.messages.model import Options
from wampha.messages.payload import Payload
from wampha.routing.rpc.call_states import AnyCall

_EARLY_BYTES_MAX: Final = 1024 * 1024  # for one session; the wait normally takes a few milliseconds
_OVERHEAD_BYTES: Final = 700  # approximate memory of a queued call without its payload


class EarlyCall[Local](NamedTuple):
    local: Local
    registration: int  # the id that the caller's node has routed it by; `local` may still get another one
    details: Options
    payload: Payload
    waits: bool  # it may be queued for a concurrency slot


class EarlyCalls[Local]:
    """The calls that wait until one callee has been sent its REGISTERED, oldest first.

    Later calls to the same session's other procedures queue here too, so that they cannot overtake.
    """

    def __init__(self) -> None:
        self.queue: Final[dict[AnyCall, EarlyCall[Local]]] = {}  # oldest first
        self._bytes = 0

    @property
    def full(self) -> bool:
        return self._bytes >= _EARLY_BYTES_MAX

    def enqueue(self, work: AnyCall, call: EarlyCall[Local]) -> None:
        self.queue[work] = call
        self._bytes += _OVERHEAD_BYTES + len(call.payload.data)
        work.queue_in(self)

    def dequeue(self, work: AnyCall) -> EarlyCall[Local]:
        call = self.queue.pop(work)
        self._bytes -= _OVERHEAD_BYTES + len(call.payload.data)
        work.take_back()
        return call
