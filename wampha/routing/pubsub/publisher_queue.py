"""Keep a session's publications in order while some of them are being stored (protocol promise P3)."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

import msgspec

from wampha.errors import WampError
from wampha.limits import KIB
from wampha.messages.model import Options, Publish
from wampha.routing.order.messages import weight_of
from wampha.routing.order.pipeline import Step
from wampha.routing.pubsub.receiver_filter import ReceiverFilter
from wampha.routing.sessions.session import Session

_WAITING_BYTES_MAX: Final = 64 * KIB  # queued bytes above which the publisher must wait


class Publication(msgspec.Struct):
    """An authorized PUBLISH that may have to wait until it, or an earlier one of its publisher, is stored."""

    publisher: Session
    publish: Publish
    id: int
    details: Options
    receiver_filter: ReceiverFilter | None
    retained: bool  # it becomes its topic's retained event
    ready: bool = True  # False while it is being stored
    refusal: WampError | None = None  # why it cannot be retained; it is then not delivered
    index: int = 0  # the log entry that stores it, or 0
    size: int = 0  # in bytes, while it is queued


class PublisherQueue:
    __slots__ = ("_bytes", "_full", "_queue", "step")

    def __init__(self) -> None:
        self._queue: Final[deque[Publication]] = deque()
        self._bytes = 0
        self._full = False
        self.step: Step | None = None  # makes the publisher's other messages wait

    def __bool__(self) -> bool:
        return bool(self._queue)

    def append(self, publication: Publication) -> None:
        """Queue a publication. One that is not `ready` blocks all later ones."""
        self._queue.append(publication)
        publish = publication.publish
        publication.size = weight_of(publish.topic, publish.options, publish.payload)
        self._bytes += publication.size

    def ready(self) -> Iterator[Publication]:
        """Remove and yield publications from the front, up to the first one that is not ready."""
        while self._queue and self._queue[0].ready:
            first = self._queue.popleft()
            self._bytes -= first.size
            yield first

    def is_full(self) -> bool:
        """Return True if the queue has exceeded its byte limit, so that the publisher must wait.

        The result then stays True until `has_drained` has returned True.
        """
        self._full = self._full or self._bytes > _WAITING_BYTES_MAX
        return self._full

    def has_drained(self) -> bool:
        """Return True, and clear the full state, if the queue was full and has shrunk to half its byte limit."""
        if self._full and self._bytes <= _WAITING_BYTES_MAX // 2:
            self._full = False
            return True
        return False
