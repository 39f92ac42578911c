"""Limit the memory of all message queues of a listener's sessions."""

from __future__ import annotations

from typing import Final, Protocol

from wampha.mqtt.message import Copy
from wampha.mqtt.retained import RetainedBatch

_COPY_BYTES: Final = 100
_MESSAGE_BYTES: Final = 300  # without its topic, properties and payload
_SHRUNK: Final = 0.9  # share of the limit that remains after shrinking, so that the queues are rarely sorted


class Queue(Protocol):
    size: int

    def shrink(self, size: int, limit: str) -> None: ...


class QueueBudget:
    """The sizes of the queues. A message counts in full for each queue, but only once in the total."""

    def __init__(self, bytes_max: int) -> None:
        self._queues: Final[dict[Queue, None]] = {}  # those that are not empty
        self._bytes_max: Final = bytes_max
        self.size = 0

    def add(self, queue: Queue, entry: Copy | RetainedBatch) -> None:
        self._queues[queue] = None
        self._count(queue, entry, 1)

    def remove(self, queue: Queue, entry: Copy | RetainedBatch) -> None:
        self._count(queue, entry, -1)
        if not queue.size:
            del self._queues[queue]

    def _count(self, queue: Queue, entry: Copy | RetainedBatch, sign: int) -> None:
        if isinstance(entry, RetainedBatch):
            own, shared = entry.size, 0
        else:
            message = entry.message
            own, shared = _COPY_BYTES, _MESSAGE_BYTES + message.size
            if not (message.holders and message.holders + sign):  # the first holder comes, or the last one goes
                self.size += sign * shared
            message.holders += sign
        queue.size += sign * (own + shared)
        self.size += sign * own

    def enforce(self) -> None:
        """If the total exceeds the limit, halve the longest queues until there is room again."""
        if self.size <= self._bytes_max:
            return
        target = self._bytes_max * _SHRUNK
        while self.size > target:
            queues = sorted(self._queues, key=lambda queue: queue.size, reverse=True)
            half = queues[0].size // 2
            for queue in queues:
                if self.size <= target or queue.size <= half:
                    break
                queue.shrink(half, "mqtt.queues_bytes_max")
