"""Find the inboxes that have the events which a snapshot has skipped (protocol rules 106, 223).

The node delivers those events, and a holder must ignore the ones that its inbox has. There may be a million. So each
is noted only when the delivery unpacks it, and forgotten soon after its delivery.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterator
from operator import attrgetter
from typing import Final

import msgspec

from wampha.names.filters import FilterIndex
from wampha.state.inbox_table import Inbox, InboxTable
from wampha.state.stored_event import StoredEvent

Queued = dict[int, tuple[Container[str], int]]  # publication id -> the names of its inboxes, and its serial


class _FormerFilters:
    """The filters of a realm's inboxes and groups when a snapshot was installed. Later changes queue no older event."""

    def __init__(self, table: InboxTable) -> None:
        filters = map(attrgetter("filters"), table.inboxes.values())
        self._filters: Final = dict(zip(table.inboxes, filters, strict=True))  # by the inbox's name
        self._indexes: Final[dict[str, FilterIndex[str, None]]] = {}  # name -> its former filters, if they have changed
        self._inboxes: Final = table.inboxes  # both follow the table's changes
        self._index: Final = table.index

    def targets(self, topic: str) -> _Targets:
        return _Targets(self, topic, self._index.match(topic))

    def has_unchanged(self, name: str) -> bool:
        """Return True if an inbox or group has had the same filters since the snapshot."""
        inbox = self._inboxes.get(name)
        return inbox is not None and inbox.filters is self._filters.get(name)

    def queues(self, name: str, topic: str) -> bool:
        """Return True if an inbox or group had a filter that queues this topic. The first call builds an index."""
        index = self._indexes.get(name)
        if index is None:
            index = self._indexes[name] = FilterIndex()
            for each in self._filters.get(name, ()):
                if each.queues and not each.group:
                    index.add(each.pattern, name, None)
        return bool(index.match(topic))


class _Targets(msgspec.Struct, gc=False):
    """The names of the inboxes and groups that have a skipped event."""

    filters: _FormerFilters
    topic: str
    matching: list[dict[str, Inbox]]  # the members of the table's filters that match the topic

    def __contains__(self, key: object) -> bool:
        name = str(key)
        if self.filters.has_unchanged(name):  # an index for each holder would block a node with many devices
            return any(name in members for members in self.matching)
        return self.filters.queues(name, self.topic)


class Recovery:
    """The skipped events of one realm's inboxes, until this node has delivered them."""

    def __init__(self, table: InboxTable, after: int, queued: Queued) -> None:
        """`after` is the last log index that was not skipped. The events are noted in `queued`."""
        self._noted: Final[deque[StoredEvent]] = deque()  # those in `queued`, in log order
        self._queued: Final = queued
        self._skipped: Final = table.events.copied_since(after)
        self._filters: Final = _FormerFilters(table)

    def events(self) -> Iterator[StoredEvent]:
        """Yield the events for the delivery. The tables may change meanwhile."""
        for serial, stored in self._skipped:
            self._queued[stored.event.publication] = (self._filters.targets(stored.event.topic), serial)
            self._noted.append(stored)
            yield stored

    def forget(self, has_delivered: Callable[[int], bool]) -> None:
        """Remove the delivered events from `queued`. `has_delivered` gets a log index."""
        while self._noted and has_delivered(self._noted[0].index):
            self._queued.pop(self._noted.popleft().event.publication, None)
