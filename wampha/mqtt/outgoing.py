"""Queue a session's messages, and send them as fast as its client reads and acknowledges them (4.3, 4.4, 4.9)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Final, Protocol

from wampha.extension import Host
from wampha.limits import KIB
from wampha.mqtt.channel import Channel
from wampha.mqtt.message import Copy, Message
from wampha.mqtt.queue_budget import QueueBudget
from wampha.mqtt.retained import RetainedBatch
from wampha.mqtt.wire.packets import EXACTLY_ONCE, FAILURE, PACKET_ID_MAX, PUBACK, PUBCOMP, PUBREL, Ack, Reason
from wampha.mqtt.wire.writing import ack
from wampha.routing.rules.slow_policy import SlowPolicy

_PORTION_BYTES: Final = 256 * KIB  # per event-loop iteration
_STEP_BYTES: Final = 1 * KIB  # the least that one queue entry counts towards a portion
_SHRUNK: Final = 7 / 8  # a full queue shrinks to this share of its limit, so that it is rarely searched


class Owner(Protocol):
    """The session that owns a queue."""

    def slow_policy(self) -> SlowPolicy: ...

    def report_dropped(self, count: int, cause: str) -> None: ...

    def overflowed(self) -> None:
        """End the session, because it would lose messages with QoS 1 or 2."""


class Outgoing:
    """The messages that a client has yet to receive or acknowledge. They stay while it is offline, except QoS 0."""

    __slots__ = (
        *("_budget", "_channel", "_host", "_in_flight", "_is_due", "_last_id", "_owner", "_queue"),
        *("holds", "released", "size"),
    )

    def __init__(self, owner: Owner, host: Host, budget: QueueBudget) -> None:
        self._in_flight: dict[int, Copy] = {}  # by packet identifier: sent, and not acknowledged yet
        self.released: dict[int, None] = {}  # the packet identifiers that await PUBCOMP, oldest first
        self._queue: deque[Copy | RetainedBatch] = deque()
        self._owner: Final = owner
        self._host: Final = host
        self._budget: Final = budget
        self._channel: Channel | None = None
        self._last_id = 0
        self._is_due = False  # a call of `send` is scheduled, or waits for an encoder
        self.holds = 0  # unsent SUBACKs, which must precede the queued messages
        self.size = 0  # bytes, queued and in flight

    # ---- the connection

    def attach(self, channel: Channel) -> None:
        """Send to a new connection, first the unacknowledged packets."""
        self._channel = channel
        for packet_id in self.released:
            channel.write(ack(channel.version, PUBREL, packet_id))
        self.send()

    def detach(self) -> None:
        self._channel = None
        self._queue.extendleft(reversed(self._in_flight.values()))
        self._in_flight = {}
        self._keep(lambda entry: entry.qos > 0)

    def clear(self) -> None:
        self.detach()
        self._keep(lambda _: False)
        self.released = {}

    # ---- queueing

    def add(self, message: Message, qos: int, retain: bool, identifiers: tuple[int, ...]) -> None:
        if not qos:
            channel = self._channel
            if channel is None:
                return
            is_free = not (self._queue or self.holds or retain or identifiers or channel.is_slow)
            if is_free and channel.write_plain(message):
                return
        self.append(Copy(message, qos, retain, identifiers))

    def append(self, entry: Copy | RetainedBatch) -> None:
        self._queue.append(entry)
        self._budget.add(self, entry)
        self.send()
        if self.size > (bytes_max := self._host.limits.client_queue_bytes_max):
            self.shrink(int(bytes_max * _SHRUNK), "limits.client_queue_bytes_max")
        self._budget.enforce()

    def shrink(self, size: int, limit: str) -> None:
        """Reduce the queue to `size` bytes. Drop expired messages and QoS 0 first, then follow the realm's policy."""
        now, count, policy = self._host.clock.now(), len(self._queue), self._owner.slow_policy()
        self._keep(lambda entry: not (type(entry) is Copy and _has_expired(entry, now)))
        self._drop(size, lambda entry: not entry.qos, oldest=policy is SlowPolicy.DROP_OLDEST)
        if policy is not SlowPolicy.DISCONNECT:
            self._drop(size, lambda entry: not entry.id, oldest=policy is SlowPolicy.DROP_OLDEST)
        if self.size > size:
            count += len(self._in_flight)
            self.clear()
            self._owner.overflowed()
        cause = f"The client is offline or does not keep up, and its queue has reached {limit}."
        self._owner.report_dropped(count - len(self._queue), cause)

    def _drop(self, size: int, may_drop: Callable[[Copy | RetainedBatch], bool], *, oldest: bool) -> None:
        if not oldest:
            self._queue.reverse()
        self._keep(lambda entry: self.size <= size or not may_drop(entry))
        if not oldest:
            self._queue.reverse()

    def _keep(self, is_wanted: Callable[[Copy | RetainedBatch], bool]) -> None:
        kept: deque[Copy | RetainedBatch] = deque()
        for entry in self._queue:
            if is_wanted(entry):
                kept.append(entry)
            else:
                self._budget.remove(self, entry)
        self._queue = kept

    def recall(self, may_receive: Callable[[str], bool]) -> int:
        """Remove the unsent messages whose URI the session may no longer receive. Return their number."""
        count = len(self._queue)
        self._keep(lambda entry: type(entry) is not Copy or bool(entry.id) or may_receive(entry.message.uri))
        return count - len(self._queue)

    # ---- moving to another session

    def copies(self) -> Iterator[Copy | None]:
        """Iterate over the messages that the offline session has now. None stands for a step without a result."""
        entries = [entry if isinstance(entry, Copy) else entry.rest() for entry in self._queue]
        return (copy for entry in entries for copy in ((entry,) if isinstance(entry, Copy) else entry))

    def prepend(self, copies: list[Copy], released: Iterable[int]) -> None:
        """Put the messages of the client's previous session first. Drop those that this session has got as well."""
        known = {copy.message.publication for copy in copies}
        self._keep(lambda entry: type(entry) is not Copy or entry.message.publication not in known)
        self._queue.extendleft(reversed(copies))
        for copy in copies:
            self._budget.add(self, copy)
        self.released = dict.fromkeys(released)

    # ---- sending

    def send_soon(self) -> None:
        if not self._is_due and self._queue:
            self._is_due = True
            self._host.clock.call_later(0, self._resume)

    def _resume(self) -> None:
        self._is_due = False
        self.send()

    def send(self) -> None:
        """Send queued messages in order, until the client must first read or acknowledge some."""
        channel, queue, room = self._channel, self._queue, _PORTION_BYTES
        while queue and channel is not None and not (self._is_due or self.holds or channel.is_slow):
            entry = queue[0]
            if room <= 0:
                self.send_soon()
            elif isinstance(entry, RetainedBatch):
                room -= _STEP_BYTES
                self._expand(entry)
            elif entry.message.waiting is not None:
                self._is_due = True
                entry.message.waiting.append(self._resume)
            elif entry.qos and len(self._in_flight) + len(self.released) >= channel.in_flight_max:
                return
            else:
                room -= max(_STEP_BYTES, entry.message.size)
                queue.popleft()
                self._write(channel, entry)

    def _expand(self, batch: RetainedBatch) -> None:
        """Put a batch's next message in front of it."""
        if batch.is_done:
            self._budget.remove(self, self._queue.popleft())
        elif (copy := batch.take()) is not None:
            self._queue.appendleft(copy)
            self._budget.add(self, copy)

    def _write(self, channel: Channel, copy: Copy) -> None:
        now, is_repeat = self._host.clock.now(), bool(copy.id)
        if copy.message.payload is not None and not _has_expired(copy, now):
            if copy.qos and not is_repeat:
                copy.id = self._free_id()
            if not channel.write_copy(copy, now, is_repeat=is_repeat):
                self._owner.report_dropped(1, "The message exceeds the client's Maximum Packet Size.")
            elif copy.qos:
                self._in_flight[copy.id] = copy
                return
        self._budget.remove(self, copy)

    def _free_id(self) -> int:
        while True:
            self._last_id = packet_id = self._last_id % PACKET_ID_MAX + 1
            if packet_id not in self._in_flight and packet_id not in self.released:
                return packet_id

    def acknowledge(self, packet: Ack) -> None:
        """Handle a PUBACK, PUBREC or PUBCOMP."""
        channel, copy = self._channel, self._in_flight.get(packet.id)
        if channel is None:
            return
        if packet.kind == PUBCOMP:
            self.released.pop(packet.id, None)
        elif copy is not None and (packet.kind == PUBACK) is (copy.qos != EXACTLY_ONCE):
            del self._in_flight[packet.id]
            self._budget.remove(self, copy)
            if packet.kind != PUBACK and packet.reason < FAILURE:
                self.released[packet.id] = None
                channel.write(ack(channel.version, PUBREL, packet.id))
        elif packet.kind != PUBACK and packet.reason < FAILURE and not (self._queue and self._queue[0].id):
            # Without the last test, PUBREL could precede the repeated PUBLISH, which the client would take as new.
            reason = 0 if packet.id in self.released else Reason.PACKET_ID_NOT_FOUND
            channel.write(ack(channel.version, PUBREL, packet.id, reason))
        self.send()


def _has_expired(copy: Copy, now: float) -> bool:
    """Return True if the message's time is up, unless its delivery has begun (3.3.2.3.3)."""
    expires_at = copy.message.expires_at
    return expires_at is not None and expires_at <= now and not copy.id
