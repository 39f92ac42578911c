"""Finds a history's events by their keys, in 12 bytes for each. A dictionary would take over 100. Snapshots omit it.

This is a hash table that grows by one bucket at a time (linear hashing), so it never pauses to rebuild itself. Python's
hash differs between processes, so no client can aim at one bucket. No result depends on the hash, because each hit is
compared with the event's key.
"""

from __future__ import annotations

import re
from itertools import compress
from struct import Struct
from typing import Final

from wampha.state.sorted_events import SortedEvents
from wampha.state.stored_event import StoredEvent

BUCKET_KEYS = 64  # on average
_ENTRY: Final = Struct("<Iq")  # 32 bits of a key's hash, and the id of its event
_HASH: Final = Struct("<I")
_HASH_MASK: Final = (1 << 32) - 1
_ENTRY_BYTES: Final = _ENTRY.size
_HASH_BYTES: Final = _HASH.size
_ENTRIES: Final = re.compile(b".{%d}" % _ENTRY_BYTES, re.DOTALL)
_HAS_BIT: Final = [bytes(byte >> bit & 1 for byte in range(256)) for bit in range(8)]  # tables for `translate`
_LACKS_BIT: Final = [bytes(1 - each for each in table) for table in _HAS_BIT]


class KeyIndex:
    """A mapping from a key to the publication id of the event that last brought it."""

    __slots__ = ("_bucket_count", "_events", "_slots", "size")

    def __init__(self, events: SortedEvents) -> None:
        self._events: Final = events  # has the event of each entry
        # The low bits of a hash -> its bucket, which has one entry for each key. The length is a power of two.
        # A slot from `_bucket_count` on is not split off yet, so it has the same bucket as its twin in the first half.
        self._slots: Final = [bytearray()]
        self._bucket_count = 1
        self.size = 0

    def __contains__(self, key: bytes) -> bool:
        return self.get(key) is not None

    def get(self, key: bytes) -> int | None:
        _, _, stored = self._find(key)
        return None if stored is None else stored.event.publication

    def add(self, key: bytes, event_id: int) -> None:
        bucket, offset, earlier = self._find(key)
        entry = _ENTRY.pack(hash(key) & _HASH_MASK, event_id)
        if earlier is not None:
            bucket[offset : offset + _ENTRY_BYTES] = entry
            return
        bucket += entry
        self.size += 1
        if self.size > BUCKET_KEYS * self._bucket_count:
            self._add_bucket()

    def add_all(self, events: list[StoredEvent], ids: list[int]) -> None:
        """Call `add` for each event with a key, in half the time."""
        while self.size + len(events) > BUCKET_KEYS * self._bucket_count:
            self._add_bucket()
        slots = self._slots
        mask = len(slots) - 1
        for stored, event_id in zip(events, ids, strict=True):
            if key := stored.key:
                hashed = hash(key) & _HASH_MASK
                entry = _ENTRY.pack(hashed, event_id)
                bucket = slots[hashed & mask]
                if bucket.find(entry[:_HASH_BYTES]) < 0:
                    bucket += entry
                    self.size += 1
                else:
                    self.add(key, event_id)

    def remove(self, stored: StoredEvent, event_id: int) -> None:
        """Remove an event's key, unless another publication has brought it since. Call this before the event leaves."""
        hashed = hash(stored.key) & _HASH_MASK
        bucket = self._slots[hashed % len(self._slots)]
        offset = bucket.find(_ENTRY.pack(hashed, event_id))
        if offset < 0 or offset % _ENTRY_BYTES:
            _, offset, later = self._find(stored.key)
            if later is None or later.event.publication != stored.event.publication:
                return
        del bucket[offset : offset + _ENTRY_BYTES]
        self.size -= 1

    def _find(self, key: bytes) -> tuple[bytearray, int, StoredEvent | None]:
        """Return a key's bucket, the offset of its entry, and its event or else None."""
        hashed = hash(key) & _HASH_MASK
        bucket = self._slots[hashed % len(self._slots)]
        mark = _HASH.pack(hashed)
        offset = bucket.find(mark)
        while offset >= 0:
            if not offset % _ENTRY_BYTES:
                stored = self._events.with_id(_ENTRY.unpack_from(bucket, offset)[1])
                if stored.key == key:
                    return bucket, offset, stored
            offset = bucket.find(mark, offset + 1)
        return bucket, offset, None

    def _add_bucket(self) -> None:
        """Split the next bucket in turn, by one more bit of the hash."""
        slots = self._slots
        number = self._bucket_count
        if number == len(slots):
            slots *= 2
        half = len(slots) // 2
        byte, bit = divmod(half.bit_length() - 1, 8)
        entries = _ENTRIES.findall(slots[number])
        deciding = slots[number][byte::_ENTRY_BYTES]  # each entry's byte with that bit
        slots[number - half] = bytearray().join(compress(entries, deciding.translate(_LACKS_BIT[bit])))
        slots[number] = bytearray().join(compress(entries, deciding.translate(_HAS_BIT[bit])))
        self._bucket_count += 1
