"""Hold the calls from other nodes while this node has no lease, the time-limited right to serve clients.

A leader that was paused for half a second has lost its lease when it wakes up, and regains it one round trip later
(protocol rule 16). Without this queue, calls that arrive in between would fail although every callee is connected.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from wampha.errors import Unavailable
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import NOTHING
from wampha.messages.relayed import CallEnd, Invoke, Reply
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import AnyCall, IncomingCall
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.waiting.for_callee_slot import ConcurrencySlots
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Incarnation

Deliver = Callable[[Incarnation, Invoke], None]
CALL_OVERHEAD_BYTES: Final = 700  # approximate memory of a held call without its strings and payload


class HeldCall(NamedTuple):
    invoke: Invoke
    deliver: Deliver
    size: int  # in bytes


class HeldCalls(Part):
    """Calls from other nodes that wait, in order of arrival, until this node holds a lease again."""

    def __init__(self, ports: Ports, calls: Calls) -> None:
        self._calls: Final = calls
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._queue: Final[dict[IncomingCall, HeldCall]] = {}  # oldest first
        self._free_slots: dict[ConcurrencySlots, None] = {}  # slots to hand out as soon as this node serves again
        self.returning: Final[dict[Incarnation, bool]] = {}  # node that may not know of a returned call -> it was asked
        self.is_busy = False  # True if anything may be held, or any node may be in `returning`
        self._bytes = 0
        self._resume_reading: list[Callable[[], None]] = []  # one for each node that was paused by backpressure
        self._deadline: float | None = None  # set by the first held call; all calls are refused after it

    @property
    def has_calls(self) -> bool:
        return bool(self._queue)

    def hold(self, source: Incarnation, invoke: Invoke, deliver: Deliver) -> None:
        """Hold another node's call until this node has a lease again, then pass it to `deliver`.

        Once `call_held_s` has passed since the first call was held, all calls are refused. If the queue exceeds its
        size limit, stop reading from the node that sent this call. The call itself stays held, so the limit can be
        exceeded by one call for each node, and no call is refused because of its size.
        """
        now = self._clock.now()
        size = _size(invoke)
        if self._deadline is None:
            self._deadline = now + self._limits.call_held_s
        if now >= self._deadline or source in self.returning:
            self._refuse(source, invoke)
            return
        self.is_busy = True
        self._counters.add("calls_held")
        self._bytes += size
        served = IncomingCall(source, invoke.call, invoke.caller, invoke.procedure)
        self._queue[served] = HeldCall(invoke, deliver, size)
        served.queue_in(self)
        self._calls.add_incoming(served)
        if self._bytes > self._limits.calls_held_bytes_max:
            self._resume_reading.append(self._outbox.pause_source())

    def queue_slots(self, slots: ConcurrencySlots) -> None:
        """Remember a callee with free concurrency slots, and deliver its queued calls once this node has a lease."""
        self._free_slots[slots] = None
        self.is_busy = True

    def decline(self, source: Incarnation, invoke: Invoke) -> None:
        """Return a call for lack of a lease. The calls on their way from that node must not overtake it (rule 2)."""
        self.returning.setdefault(source, False)
        self.is_busy = True
        self._outbox.forward(source, not_delivered(invoke.call, Unavailable.uri))

    def release(self) -> None:
        """Deliver all held calls. Call this when the node has a lease again, and so may serve clients."""
        waiting = self._take_all()
        slots = self._free_slots
        self._deadline = None
        self._free_slots = {}
        self.is_busy = False
        for each in slots:
            each.hand_out()  # calls that wait for a slot arrived before the held ones
        for served, held in waiting.items():
            held.deliver(served.source, held.invoke)
        self.is_busy |= bool(self.returning)

    def dequeue(self, work: AnyCall) -> None:
        assert isinstance(work, IncomingCall), "only another node's call waits for the lease"
        self._bytes -= self._queue.pop(work).size
        work.take_back()

    def ticked(self) -> None:
        """Deliver the held calls if this node serves again, or refuse them after the deadline.

        The ledger does not report a lease that ends and returns between two of its checks, so this checks again.
        """
        if self._deadline is None and not self._free_slots:
            return
        if self._ledger.serving():
            self.release()
        elif self._deadline is not None and self._clock.now() >= self._deadline:
            self.refuse_all()

    def refuse_all(self) -> None:
        """Empty the queue, and report each call to its caller's node as not delivered."""
        for served, held in self._take_all().items():
            self._refuse(served.source, held.invoke)

    def clear(self) -> None:
        """Forget all held calls without a reply, because the cluster has declared this node dead.

        The callers' nodes end those calls when they learn of that.
        """
        self._take_all()
        self.returning.clear()
        self._free_slots = {}
        self._deadline = None

    def _take_all(self) -> dict[IncomingCall, HeldCall]:
        """End all held calls on this node, and return them. Delivering one treats it as a new arrival."""
        calls = self._queue.copy()
        for served in calls:
            self.dequeue(served)
            self._calls.end_incoming(served)
        paused = self._resume_reading
        self._resume_reading = []
        for resume in paused:
            resume()
        return calls

    def _refuse(self, source: Incarnation, invoke: Invoke) -> None:
        self._counters.add("calls_held_in_vain")
        self.decline(source, invoke)


def _size(invoke: Invoke) -> int:
    size = CALL_OVERHEAD_BYTES + len(invoke.procedure) + len(invoke.payload.data)
    return size + len(msgspec.msgpack.encode(invoke.details)) if invoke.details else size


def not_delivered(call: int, reason: str = "") -> Reply:
    """Build the reply that reports a forwarded call as undelivered, so that the caller's node may reroute it.

    `reason` is an error URI, or empty if this node lacks the registration (protocol rule 3).
    """
    return Reply(call, CallEnd.NOT_DELIVERED, reason, NO_OPTIONS, NOTHING)
