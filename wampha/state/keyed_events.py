"""Finds a history's events by their keys (protocol rules 115, 321). Snapshots omit the indexes.

A key belongs to the publication that last brought it. It leaves with any event of that publication, even if an earlier
event with the same key stays. All releases must agree on this, because it decides which publications are stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress
from typing import Final

from wampha.state.event_block import Block
from wampha.state.key_index import KeyIndex
from wampha.state.sorted_events import SortedEvents
from wampha.state.stored_event import StoredEvent


class KeyedEvents(SortedEvents):
    """A sequence of events with their keys. A key stays in a dictionary until its event's block is packed."""

    __slots__ = ("_index", "_recent_keys")

    def __init__(self) -> None:
        super().__init__()
        # Key -> the publication id of an event in an open block. This overrides `_index`.
        self._recent_keys: Final[dict[bytes, int]] = {}
        # Each entry's event is in the list. A key's newest entry overrides the others. None until it is needed.
        self._index: KeyIndex | None = None

    # ---- reading

    @property
    def key_count(self) -> int:
        """The number of keys. One that several events have brought may count several times."""
        return len(self._recent_keys) + (self._index.size if self._index else 0)

    def publication_with(self, key: bytes) -> int | None:
        """Return the id of the publication that a key belongs to."""
        publication = self._recent_keys.get(key)
        if publication is not None or self._index is None:
            return publication
        for event_id in self._index.candidates(key):
            stored = self.with_id(event_id)
            if stored.key == key:
                return stored.event.publication
        return None

    # ---- changing

    def add_key(self, stored: StoredEvent) -> None:
        """Record the key of the event that was just appended."""
        self._recent_keys[stored.key] = stored.event.publication

    def add_keys(self, events: list[StoredEvent]) -> None:
        """Record the keys of events. Call this before `extend`, which may pack some of them."""
        self._recent_keys.update({stored.key: stored.event.publication for stored in events if stored.key})

    def load_keys(self, events: list[StoredEvent], ids: list[int]) -> None:
        """Record the keys of a snapshot's events that were just appended. Those of a long list skip the dictionary."""
        keys = [stored.key for stored in events]
        if not any(keys):
            return
        if self._blocks[0].is_open:
            self.add_keys(events)
            return
        for block in self._blocks[-2:]:
            self._move_keys(block)
        self._add_to_index(list(compress(events, keys)), list(compress(ids, keys)))

    def remove_key(self, stored: StoredEvent, event_id: int) -> None:
        """Forget an event's key, unless another publication has brought it since. Call this before the event leaves."""
        key = stored.key
        index = self._index
        if index is not None and not index.remove_if_alone(key, event_id):
            if self.publication_with(key) == stored.event.publication:
                self._remove_entries(index, key)
            else:
                index.remove(key, event_id)
        if self._recent_keys.get(key) == stored.event.publication:
            del self._recent_keys[key]

    def remove_keys(self, events: list[StoredEvent], ids: list[int]) -> None:
        """Call `remove_key` for each event that has a key."""
        for stored, event_id in zip(events, ids, strict=True):
            if stored.key:
                self.remove_key(stored, event_id)

    def _pack(self, block: Block) -> None:
        self._move_keys(block)
        super()._pack(block)

    def _move_keys(self, block: Block) -> None:
        """Move the keys of a block's events from the dictionary to the index."""
        recent = self._recent_keys
        if not recent:
            return
        events = []
        ids = []
        for event_id, stored in zip(block.ids, block, strict=True):
            if recent.get(stored.key) == stored.event.publication:
                del recent[stored.key]
                events.append(stored)
                ids.append(event_id)
        self._add_to_index(events, ids)

    def _add_to_index(self, events: list[StoredEvent], ids: Sequence[int]) -> None:
        """Add an entry for each event. Search for a key's earlier entries only in a crowded bucket, as that is slow."""
        index = self._index = self._index or KeyIndex()
        for key, event_id in index.add_all(events, ids):
            self._remove_entries(index, key)
            index.add(key, event_id)

    def _remove_entries(self, index: KeyIndex, key: bytes) -> None:
        for event_id in list(index.candidates(key)):
            if self.with_id(event_id).key == key:
                index.remove(key, event_id)
