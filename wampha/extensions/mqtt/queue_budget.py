"""Limit the memory of all message queues of a listener's sessions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from operator import attrgetter
from typing import Final, Protocol

from wampha.base.shared_bytes import SHARED_BYTES_MIN, SharedBytes
from wampha.extensions.mqtt.message import Copy, Message
from wampha.extensions.mqtt.retained import RetainedBatch
from wampha.limits import MIB

_COPY_BYTES: Final = 100
_MESSAGE_BYTES: Final = 300  # without its topic, properties and payload
_IDENTIFIER_BYTES: Final = 8
_FREED_BYTES: Final = 2 * MIB  # at once, so that the queues are rarely sorted: about 30 ms
_SPARED_BYTES: Final = 1 * MIB


def size_of(copy: Copy) -> int:
    """Return the bytes that a message adds to its queue."""
    return _COPY_BYTES + _IDENTIFIER_BYTES * len(copy.identifiers) + _MESSAGE_BYTES + copy.message.size


class Queue(Protocol):
    size: int

    @property
    def is_online(self) -> bool: ...

    @property
    def realm(self) -> str: ...

    def shrink(self, size: int, limit: str) -> None: ...


class QueueBudget:
    """The sizes of the queues. A message counts in full for each queue, but only once in the total."""

    def __init__(self, bytes_max: int) -> None:
        self._queues: Final[dict[Queue, None]] = {}  # those that are not empty
        self._payloads: Final = SharedBytes()
        self.bytes_max: Final = bytes_max
        self.size = 0
        self.reserved = 0  # bytes outside `size` and the queues' sizes

    def reserve(self, copy: Copy, reserved_max: int) -> bool:
        """Count a message towards the reserve instead of its queue. Return False if the reserve is full."""
        size = size_of(copy)
        if self.reserved + size > reserved_max:
            return False
        copy.size = 0
        self.reserved += size
        return True

    def add(self, queue: Queue, entry: Copy | RetainedBatch) -> None:
        if not queue.size:
            self._queues[queue] = None
        if isinstance(entry, Copy):
            message = entry.message
            entry.size = size_of(entry)
            if message.holders:
                self.size -= _MESSAGE_BYTES + message.size
            elif message.size >= SHARED_BYTES_MIN:
                self._share_payload(message)
            message.holders += 1
        queue.size += entry.size
        self.size += entry.size

    def remove(self, queue: Queue, entry: Copy | RetainedBatch) -> None:
        if isinstance(entry, Copy):
            if not entry.size:
                self.reserved -= size_of(entry)
                return
            message = entry.message
            message.holders -= 1
            if message.holders:
                self.size += _MESSAGE_BYTES + message.size
            elif message.shared_payload is not None:
                self._release_payload(message, message.shared_payload)
        queue.size -= entry.size
        self.size -= entry.size
        if not queue.size:
            del self._queues[queue]

    def _share_payload(self, message: Message) -> None:
        """Keep and count equal payloads once. Each subscriber has its own message for a retained or stored event."""
        if message.payload is None:
            return
        before = self._payloads.used_bytes
        message.payload = message.shared_payload = self._payloads.equal_copy(message.payload)
        self._payloads.hold(message.payload)
        self.size += self._payloads.used_bytes - before - message.size

    def _release_payload(self, message: Message, payload: bytes) -> None:
        before = self._payloads.used_bytes
        message.shared_payload = None
        self._payloads.release(payload)
        self.size += self._payloads.used_bytes - before + message.size

    def enforce(self) -> None:
        """If the total exceeds the limit, halve the longest queues until there is room again."""
        if self.size <= self.bytes_max:
            return
        target = self.bytes_max - min(self.bytes_max // 10, _FREED_BYTES)
        while self.size > target:
            queues = sorted(self._candidates(), key=attrgetter("size"), reverse=True)
            half = queues[0].size // 2
            for queue in queues:
                if self.size <= target or queue.size <= half:
                    break
                queue.shrink(half, "mqtt.queues_bytes_max")

    def _candidates(self) -> Collection[Queue]:
        """Return the queues to shrink, in the realm that has queued the most.

        Spare the short ones of connected clients, unless those fill half of the limit. Otherwise, a few unacknowledged
        messages would make the longest queue among those of many offline sessions.
        """
        spared = {queue for queue in self._queues if queue.is_online and queue.size <= _SPARED_BYTES}
        if 2 * sum(queue.size for queue in spared) > self.bytes_max:
            spared.clear()
        queues = [queue for queue in self._queues if queue not in spared]
        sizes = Counter[str]()
        for queue in queues:
            sizes[queue.realm] += queue.size
        ((fullest, _),) = sizes.most_common(1)
        return [queue for queue in queues if queue.realm == fullest]
