"""Store the calls that `for_failover.py` delays, and count their number and size."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

import msgspec

from wampha.limits import Limits
from wampha.messages.payload import Payload
from wampha.routing.runtime.fair_queue import FairQueue, Path
from wampha.routing.sessions.session import IncomingCall, PendingCall

_PART_BYTES: Final = 200  # approximate memory of a later part without its payload


class DelayedTotals:
    """All delayed calls of this node, and the shares that realms, users and sessions have of its limits."""

    def __init__(self, limits: Limits) -> None:
        self.calls: Final[FairQueue[PendingCall]] = FairQueue()
        self.bytes = 0
        self._limits: Final = limits

    def add(self, pending: PendingCall, size: int) -> None:
        self.calls.add(pending, _owner(pending), size=self._share(size))
        self.bytes += size

    def to_displace(self, pending: PendingCall, payload: Payload | None) -> PendingCall | None:
        """Return the call that should make room for a new call, or for the `payload` of a delayed call's part."""
        size = size_of(pending) if payload is None else len(payload.data)
        return self.calls.to_displace(_owner(pending), self._share(size))

    def _share(self, size: int) -> int:
        """Return the sum of a call's shares of both limits, in bytes."""
        return size + self._limits.calls_waiting_bytes_max // self._limits.calls_waiting_max


class DelayedCalls:
    """The delayed calls of one caller. Implements `CallQueue`, so a call that ends is removed at once."""

    __slots__ = ("_totals", "_unsorted", "by_procedure")

    def __init__(self, totals: DelayedTotals) -> None:
        # called URI -> call -> its size; never empty. A plain dict is slow at finding its first key after removals.
        self.by_procedure: Final[dict[str, OrderedDict[PendingCall, int]]] = {}
        self._unsorted: Final[set[str]] = set()  # URIs with a call that was added after a later one
        self._totals: Final = totals

    def enqueue(self, pending: PendingCall) -> None:
        procedure = pending.call.procedure
        calls = self.by_procedure.setdefault(procedure, OrderedDict())
        if calls and next(reversed(calls)).order > pending.order:
            self._unsorted.add(procedure)
        calls[pending] = size = size_of(pending)
        pending.queued_in = self
        self._totals.add(pending, size)

    def dequeue(self, work: PendingCall | IncomingCall) -> None:
        assert isinstance(work, PendingCall), "only the caller's node delays a call"
        procedure = work.call.procedure
        self._totals.calls.remove(work)
        self._totals.bytes -= self.by_procedure[procedure].pop(work)
        work.queued_in = None
        if not self.by_procedure[procedure]:
            del self.by_procedure[procedure]
            self._unsorted.discard(procedure)

    def add_part(self, pending: PendingCall, more: bool, payload: Payload) -> None:
        """Keep a later part of a delayed progressive call."""
        pending.failed_attempts().parts.append((more, payload))
        size = _PART_BYTES + len(payload.data)
        self.by_procedure[pending.call.procedure][pending] += size
        self._totals.calls.grow(pending, size)
        self._totals.bytes += size

    def of(self, procedure: str) -> Iterable[PendingCall]:
        """Return the calls of this URI in the order in which they were made."""
        calls = self.by_procedure[procedure]
        if procedure in self._unsorted:
            self._unsorted.remove(procedure)
            for pending in sorted(calls, key=lambda each: each.order):
                calls.move_to_end(pending)
        return calls


def _owner(pending: PendingCall) -> Path:
    return pending.caller.realm, *pending.owner


def size_of(pending: PendingCall) -> int:
    """Return the size in bytes of the parts of a call that its caller chooses."""
    call = pending.call
    try:
        options = len(msgspec.msgpack.encode(call.options)) if call.options else 0
    except (TypeError, ValueError, OverflowError):  # an unknown option may have any value
        options = len(repr(call.options))
    parts = sum(_PART_BYTES + len(payload.data) for _, payload in pending.refusals.parts) if pending.refusals else 0
    return len(call.procedure) + options + len(call.payload.data) + parts
