"""Holds consecutive stored events, as objects or packed into the bytes that a snapshot has for them."""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import accumulate, compress, repeat
from operator import add
from typing import Final, NamedTuple, cast

import msgspec

from wampha.state.disposal import DISPOSAL
from wampha.state.stored_event import OVERHEAD_BYTES, Order, StoredEvent, order_of, weights

PACKED_BYTES_MAX = OVERHEAD_BYTES + 1024  # the weight of an event; packing a heavier one would save little
_REMAINS_BYTES: Final = 2000  # a block copies its rows if removed ones take this much, plus a fifth of the others
_MARK_HEAD_BYTES: Final = 10  # up to an id's end; ruling that out is up to three times as fast as with the topic
_SCANNED_BYTES: Final = 400  # of an average row; in longer ones, it is faster to search only the beginning of each
_ROW_HEAD_BYTES: Final = 19  # at most this many precede the `KeptEvent` in a row
_NO_NUMBERS: Final = array("q")  # all blocks share it, so it must stay empty

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(StoredEvent).decode


class Period(NamedTuple):
    """The times from one to another, including both, in ms since 1970."""

    first_ms: float = -math.inf
    last_ms: float = math.inf

    def overlaps(self, other: Period) -> bool:
        return self.first_ms <= other.last_ms and other.first_ms <= self.last_ms


ALWAYS: Final = Period()


def pins_of(events: list[StoredEvent], sizes: list[int], shared: Collection[Order]) -> int:
    """Return the `Block.pins` of events with these weights. Another store has those at the `shared` places too."""
    pins = 0
    if shared or max(sizes) > PACKED_BYTES_MAX:
        for place, order in enumerate(map(order_of, events)):
            if order in shared or sizes[place] > PACKED_BYTES_MAX:
                pins |= 1 << place
    return pins


def low_bits(bits: int, count: int) -> int:
    return bits & ((1 << count) - 1)


class Block(msgspec.Struct, eq=False, gc=False):
    """A short sequence of events with rising ids. Reading a packed event builds a new, equal object.

    A block is *open* until `pack`, and only an open one can grow. A *row* is a packed event's bytes.
    """

    # Each of these five sequences has one item for each event, or is empty in the case that its comment names.
    ids: array[int]
    objects: list[StoredEvent | None]  # None for a packed event; empty if packing has left no object
    notes: array[int] = _NO_NUMBERS  # the owner's numbers; empty without any
    starts: array[int] = _NO_NUMBERS  # of the rows; may be empty without rows
    lengths: array[int] = _NO_NUMBERS  # 0 for an object; empty like `starts`

    data: bytes = b""  # the rows, and remains of removed ones; copies of the block share it
    used: int = 0  # the sum of `lengths`
    is_open: bool = True
    is_lent: bool = False  # a copy shares the sequences, so replace them before a change; only in a closed block
    # Bit n is set if the event at place n will stay an object, because it is heavy or another store has it too.
    pins: int = 0  # always 0 in a closed block
    period: Period = ALWAYS  # includes the times of all events, which need not rise; `pack` narrows it

    # ---- reading

    def __len__(self) -> int:
        return len(self.ids)

    def __getitem__(self, place: int) -> StoredEvent:
        if self.objects and (stored := self.objects[place]) is not None:
            return stored
        start = self.starts[place]
        return _decode(self.data[start : start + self.lengths[place]])

    def __iter__(self) -> Iterator[StoredEvent]:
        if not self.used:
            return iter(cast("list[StoredEvent]", self.objects))
        if not self.objects:
            return map(_decode, self._rows())
        return map(self.__getitem__, range(len(self.ids)))

    def place_of(self, event_id: int) -> int | None:
        place = bisect_left(self.ids, event_id)
        return place if place < len(self.ids) and self.ids[place] == event_id else None

    def places_of(self, ids: list[int]) -> Sequence[int]:
        """Return the places of some of the block's ids, which must rise."""
        own = self.ids
        first = bisect_left(own, ids[0])
        end = first + len(ids)
        if own[end - 1] == ids[-1]:
            return range(first, end)
        return [bisect_left(own, event_id) for event_id in ids]

    def _has_bytes(self, mark: bytes) -> bool:
        """Return True if a row may contain `mark`."""
        return self.used > 0 and self.data.find(mark[:_MARK_HEAD_BYTES]) >= 0 and mark in self.data

    def may_have(self, publication: int, mark: bytes) -> bool:
        """Return False if no event has a publication id. `mark` is the beginning of such an event's `KeptEvent`."""
        events = [stored.event for stored in self.objects if stored is not None]  # two short loops are faster than one
        if publication in [event.publication for event in events]:
            return True
        if self.used <= _SCANNED_BYTES * len(self.ids):
            return self._has_bytes(mark)
        ends = map(add, self.starts, repeat(_ROW_HEAD_BYTES + len(mark)))
        return max(map(self.data.find, repeat(mark), self.starts, ends)) >= 0

    def search(self, mark: bytes) -> list[tuple[int, StoredEvent]]:
        """Return the ids and events of all objects, and of the rows that contain `mark`. Decode no other row."""
        if not self._has_bytes(mark):
            if not self.objects:
                return []
            return list(compress(zip(self.ids, cast("list[StoredEvent]", self.objects), strict=False), self.objects))
        places = [place for place, row in enumerate(self._rows()) if not row or mark in row]
        return [(self.ids[place], self[place]) for place in places]

    def may_have_event_in(self, period: Period) -> bool:
        """Return False if no event has a time in `period`. Decode no row."""
        return period.overlaps(self._period_of_objects() if self.is_open else self.period)

    def _period_of_objects(self) -> Period:
        """Return the period of an open block's events."""
        times = [stored.event.time_ms for stored in cast("list[StoredEvent]", self.objects)]
        return Period(min(times), max(times))

    def heaviest_object(self) -> int:
        """Return the highest weight among the events that are not packed, or 0."""
        return max(weights(filter(None, self.objects)), default=0)

    def encodable(self) -> Iterable[object]:
        """Return the events for a MessagePack encoder, which gives the same bytes for packed ones as for objects."""
        if not self.used:
            return self.objects
        rows = map(msgspec.Raw, self._rows())
        if not self.objects:
            return rows
        return (stored or row for stored, row in zip(self.objects, rows, strict=True))

    def copy(self, start: int = 0, end: int | None = None) -> Block:
        """Return some or all events for reading, without their pins and notes. No later change affects the copy."""
        if not self.is_open and start == 0 and end is None:
            return self._lend()
        places = slice(start, end)
        lengths = self.lengths[places]
        used = self.used if len(lengths) == len(self.lengths) else sum(lengths)
        starts = self.starts[places]
        return Block(self.ids[places], self.objects[places], starts=starts, lengths=lengths, data=self.data, used=used)

    def _lend(self) -> Block:
        """Return a copy that shares the sequences. A snapshot begins with a copy of all blocks, in one step."""
        self.is_lent = True
        return Block(self.ids, self.objects, starts=self.starts, lengths=self.lengths, data=self.data, used=self.used)

    def _end_lending(self) -> None:
        self.is_lent = False
        self.ids = self.ids[:]
        self.objects = self.objects[:]
        self.starts = self.starts[:]
        self.lengths = self.lengths[:]

    def _rows(self) -> list[bytes]:
        """Return the rows, with b"" for an object. The result is empty if `starts` is."""
        data = self.data
        return [data[start : start + length] for start, length in zip(self.starts, self.lengths, strict=True)]

    # ---- packing

    def pack(self) -> None:
        """Close an open block, and pack its events that have no pin."""
        self.is_open = False
        self.period = self._period_of_objects()
        self.ids = self.ids[:]  # a copy has no room for growth
        if not self.pins:
            self._set_rows(list(map(_encode, self.objects)))
            self.objects = []
            return
        self.objects = self.objects[:]
        rows = [b""] * len(self.ids)
        for place, stored in enumerate(self.objects):
            if not self._has_pin(place):
                rows[place] = _encode(stored)
                self.objects[place] = None
        self.pins = 0
        if any(rows):
            self._set_rows(rows)

    def _has_pin(self, place: int) -> bool:
        return bool(self.pins >> place & 1)

    def _set_rows(self, rows: list[bytes]) -> None:
        lengths = list(map(len, rows))
        self.lengths = array("I", lengths)
        self.starts = array("I", list(accumulate(lengths, initial=0))[:-1])
        self.data = b"".join(rows)
        self.used = len(self.data)

    def joined(self, later: Block) -> Block:
        """Return one block with the events of two closed ones, which stay as they are."""
        block = Block(self.ids + later.ids, [], self.notes + later.notes, is_open=False)
        block.period = Period(min(*self.period, *later.period), max(*self.period, *later.period))
        rows: list[bytes] = []
        for part in (self, later):
            rows += part._rows() if part.used else [b""] * len(part)
            if self.objects or later.objects:
                block.objects += part.objects or [None] * len(part)
        if any(rows):
            block._set_rows(rows)
        return block

    # ---- removing

    def remove(self, places: Sequence[int]) -> None:
        """Remove the events at these places, which must rise. Some events must stay."""
        if self.is_lent:
            self._end_lending()
        if len(places) > 1 and places[-1] - places[0] < len(places):
            self._remove_range(places[0], places[-1] + 1)
        else:
            for place in reversed(places):
                self._remove_one(place)
        if len(self.data) - self.used > _REMAINS_BYTES + self.used // 5:
            self._set_rows(self._rows())

    def _remove_one(self, place: int) -> None:
        """Do the work of `_remove_range` for one event, in half the time."""
        del self.ids[place]
        if self.objects:
            del self.objects[place]
        if self.notes:
            del self.notes[place]
        if self.lengths:
            self.used -= self.lengths.pop(place)
            del self.starts[place]
        if self.pins:
            self._remove_pins(place, place + 1)

    def _remove_range(self, start: int, end: int) -> None:
        places = slice(start, end)
        self.used -= sum(self.lengths[places])
        del self.ids[places], self.objects[places], self.notes[places], self.starts[places], self.lengths[places]
        self._remove_pins(start, end)

    def _remove_pins(self, start: int, end: int) -> None:
        later = self.pins >> end
        self.pins = low_bits(self.pins, start) | (later << start)

    def overwrite(self, places: Iterable[int]) -> None:
        """Replace the rows at these places with zeros, so that nothing of them remains. Call `remove` next."""
        if self.data:
            data = bytearray(self.data)
            for place in places:
                start = self.starts[place]
                data[start : start + self.lengths[place]] = bytes(self.lengths[place])
            self.data = bytes(data)

    # ---- sharing (protocol rule 250)

    def share(self, events: Iterable[tuple[int, StoredEvent]]) -> list[StoredEvent]:
        """Keep some events as objects from now on, and return those objects.

        `events` are another store's, with their ids. Each replaces an equal packed event, if there is one.
        """
        objects = []
        used = self.used
        for event_id, stored in events:
            place = self.place_of(event_id)
            if place is not None and self[place] == stored:
                if self.is_open:
                    self.pins |= 1 << place
                elif self.lengths and self.lengths[place]:
                    self._unpack(place, stored)
                objects.append(self[place])
        if self.used < used:
            self._set_rows(self._rows() if self.used else [])
            DISPOSAL.count_freed(used - self.used)
        return objects

    def _unpack(self, place: int, stored: StoredEvent) -> None:
        if self.is_lent:
            self._end_lending()
        self.objects = self.objects or [None] * len(self.ids)
        self.objects[place] = stored
        self.used -= self.lengths[place]
        self.lengths[place] = 0

    def reuse_objects(self, former: Block, start: int) -> None:
        """Replace an open block's events from the place `start` on with the equal objects of a `former` block."""
        for place in range(start, len(self.ids)):
            twin = former.place_of(self.ids[place])
            if twin is not None and former.objects[twin] == self.objects[place]:
                self.objects[place] = former.objects[twin]
                if not former.is_open or former._has_pin(twin):
                    self.pins |= 1 << place

    def borrow_rows(self, new: Block) -> None:
        """Free this block's bytes if a `new` block has most of its rows. The other events become objects."""
        if self.data == new.data:
            self.data = new.data
            return
        starts = dict(zip(new._rows(), new.starts, strict=True))
        rows = self._rows()
        outdated = [place for place, row in enumerate(rows) if row and row not in starts]
        if self.used and 2 * len(outdated) < len(rows):
            for place in outdated:
                self._unpack(place, self[place])
            self.starts = array("I", [starts.get(row, 0) for row in rows])
            self.data = new.data
