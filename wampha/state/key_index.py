"""Lists the ids of packed events by the hashes of their keys, in 12 bytes for each. A dictionary would take over 100.

This is a hash table that grows by one bucket at a time (linear hashing), so it never pauses to rebuild itself. Python's
hash differs between processes, so no client can aim at one bucket. No result may depend on the hash, so the caller
compares each hit with the event's key.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress
from struct import Struct
from typing import Final

from wampha.state.stored_event import StoredEvent

BUCKET_KEYS = 64  # on average; a bucket that is due to be split has twice as many
_CROWDED: Final = 4  # times `BUCKET_KEYS`; only a repeated key fills a bucket that much
_ENTRY: Final = Struct("<Iq")  # 32 bits of a key's hash, and the id of its event
_HASH: Final = Struct("<I")
_HASH_MASK: Final = (1 << 32) - 1
_ENTRY_BYTES: Final = _ENTRY.size
_HASH_BYTES: Final = _HASH.size
_HAS_BIT: Final = [bytes(byte >> bit & 1 for byte in range(256)) for bit in range(8)]  # tables for `translate`
_LACKS_BIT: Final = [bytes(1 - each for each in table) for table in _HAS_BIT]


class KeyIndex:
    """A set of entries, each with a key's hash and an id. A key can have several."""

    __slots__ = ("_bucket_count", "_slots", "size")

    def __init__(self) -> None:
        # The low bits of a hash -> its bucket, which has the newest entry last. The length is a power of two.
        # A slot from `_bucket_count` on is not split off yet, so it has the same bucket as its twin in the first half.
        self._slots: Final = [bytearray()]
        self._bucket_count = 1
        self.size = 0  # the number of entries

    def candidates(self, key: bytes) -> Iterable[int]:
        """Iterate over the ids of the entries with a key's hash, newest first."""
        hashed = hash(key) & _HASH_MASK
        bucket = self._slots[hashed % len(self._slots)]
        mark = _HASH.pack(hashed)
        if bucket.find(mark) < 0:
            return ()
        return (_ENTRY.unpack_from(bucket, offset)[1] for offset in _offsets_of(bucket, mark))

    def add(self, key: bytes, event_id: int) -> None:
        hashed = hash(key) & _HASH_MASK
        self._slots[hashed % len(self._slots)].extend(_ENTRY.pack(hashed, event_id))
        self.size += 1

    def add_all(self, events: list[StoredEvent], ids: Sequence[int]) -> list[tuple[bytes, int]]:
        """Call `add` for each event, which must have a key. Skip and return those whose bucket is crowded."""
        while self.size + len(events) > BUCKET_KEYS * self._bucket_count:
            self._add_bucket()
        slots = self._slots
        mask = len(slots) - 1
        crowded_bytes = _CROWDED * BUCKET_KEYS * _ENTRY_BYTES
        pack = _ENTRY.pack
        skipped = []
        for stored, event_id in zip(events, ids, strict=True):
            hashed = hash(stored.key) & _HASH_MASK
            bucket = slots[hashed & mask]
            if len(bucket) < crowded_bytes:
                bucket += pack(hashed, event_id)
            else:
                skipped.append((stored.key, event_id))
        self.size += len(events) - len(skipped)
        return skipped

    def remove(self, key: bytes, event_id: int) -> None:
        """Remove an event's entries, if it has any."""
        hashed = hash(key) & _HASH_MASK
        bucket = self._slots[hashed % len(self._slots)]
        for offset in _offsets_of(bucket, _ENTRY.pack(hashed, event_id)):
            del bucket[offset : offset + _ENTRY_BYTES]
            self.size -= 1

    def remove_if_alone(self, key: bytes, event_id: int) -> bool:
        """Call `remove`, but faster. Return False, and change nothing, if another entry may have the same key."""
        hashed = hash(key) & _HASH_MASK
        bucket = self._slots[hashed % len(self._slots)]
        entry = _ENTRY.pack(hashed, event_id)
        mark = entry[:_HASH_BYTES]
        offset = bucket.find(mark)
        if offset < 0:
            return True
        if offset % _ENTRY_BYTES or not bucket.startswith(entry, offset) or bucket.find(mark, offset + 1) >= 0:
            return False
        del bucket[offset : offset + _ENTRY_BYTES]
        self.size -= 1
        return True

    def _add_bucket(self) -> None:
        """Split the next bucket in turn, by one more bit of the hash."""
        slots = self._slots
        number = self._bucket_count
        if number == len(slots):
            slots *= 2
        half = len(slots) // 2
        byte, bit = divmod(half.bit_length() - 1, 8)
        deciding = slots[number][byte::_ENTRY_BYTES]  # each entry's byte with that bit
        entries = Struct(f"{_ENTRY_BYTES}s" * len(deciding)).unpack(slots[number])
        slots[number - half] = bytearray().join(compress(entries, deciding.translate(_LACKS_BIT[bit])))
        slots[number] = bytearray().join(compress(entries, deciding.translate(_HAS_BIT[bit])))
        self._bucket_count += 1


def _offsets_of(bucket: bytearray, mark: bytes) -> Iterator[int]:
    """Iterate backwards over the offsets of the entries that begin with `mark`. The caller may delete each."""
    offset = bucket.rfind(mark)
    while offset >= 0:
        if not offset % _ENTRY_BYTES:
            yield offset
        offset = bucket.rfind(mark, 0, offset + len(mark) - 1)
