"""Stores events by rising ids, and packs the older ones (protocol rule 250).

No reader can tell which events are packed, so nodes may pack differently. But an event has no lasting identity:
compare events with `==`, and refer to them by their ids. No operation depends much on the number of events.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import ClassVar, Final

from wampha.state.disposal import DeferredCleanup
from wampha.state.event_block import Block, low_bits
from wampha.state.stored_event import StoredEvent

BLOCK_EVENTS = 128  # per block; more would make each removal slower, and fewer would take more memory
_SAVED_BYTES: Final = 210  # a packed event takes about this much less than its weight


class BlockList:
    """The base of a history's events and of a realm's queued events. Any change invalidates running iterations."""

    __slots__ = ("_blocks", "_firsts", "_last_id", "size")
    _has_notes: ClassVar[bool] = True  # if not, the blocks' `notes` must stay empty

    def __init__(self) -> None:
        self._blocks: Final[list[Block]] = []  # none is empty, and only the last two can be open
        self._firsts: Final[list[int]] = []  # the id with which each block began; earlier blocks have lower ones
        self._last_id = -1  # the highest id so far, even if that event has left
        self.size = 0  # the number of events; faster than `len`

    def dispose(self, disposal: DeferredCleanup) -> None:
        """Free the events in steps. Call this when the list's owner is freed."""
        for block in self._blocks:
            disposal.add([block])

    # ---- reading

    def __len__(self) -> int:
        return self.size

    @property
    def saved_bytes(self) -> int:
        """An estimate of how much less than their weight the events take. It counts all older ones as packed."""
        return _SAVED_BYTES * max(0, len(self) - 2 * BLOCK_EVENTS)

    def get(self, event_id: int) -> StoredEvent | None:
        if not self._blocks:
            return None
        block = self._blocks[bisect_right(self._firsts, event_id, 1) - 1]
        ids = block.ids
        place = bisect_left(ids, event_id)
        return block[place] if place < len(ids) and ids[place] == event_id else None

    def portions(self) -> list[Block]:
        """Return the events in short sequences, for a scan in steps. Read each sequence within one step.

        Events that leave or come between two steps may or may not appear.
        """
        return self._blocks[:]

    def copied_portions(self) -> list[Block]:
        """Return the events like `portions`, but unaffected by later changes."""
        return [block.copy() for block in self._blocks]

    def copied_after(self, event_id: int) -> Iterator[StoredEvent]:
        """Iterate over the present events above an id, whatever changes meanwhile. Unpack each only when it is read."""
        blocks = self._blocks[self._number_of(event_id) :]
        return chain.from_iterable([block.copy(bisect_right(block.ids, event_id)) for block in blocks])

    def _number_of(self, event_id: int) -> int:
        """Return the number of the block that has an id, or would have it."""
        return bisect_right(self._firsts, event_id, 1) - 1

    def _block_of(self, event_id: int) -> Block:
        return self._blocks[self._number_of(event_id)]

    # ---- adding

    def _put(self, event_id: int, stored: StoredEvent, is_pinned: bool) -> Block:
        """Append an event, whose id must be above `_last_id`. Return its block."""
        block = self._blocks[-1] if self._blocks else None
        if block is None or not block.is_open or len(block.ids) >= BLOCK_EVENTS:
            block = self._begin_block(event_id)
        if is_pinned:
            block.pins |= 1 << len(block.ids)
        block.ids.append(event_id)
        block.objects.append(stored)
        self._last_id = event_id
        self.size += 1
        return block

    def _put_all(
        self, ids: list[int], events: list[StoredEvent], pins: int, notes: list[int], former: BlockList | None
    ) -> None:
        """Append events like `_put`. `pins` has a bit for each, and `notes` a number for each or none at all.

        A node that loads a snapshot passes the same store of its `former` tables, so that equal events are in memory
        once. The new blocks then end where the former ones do.
        """
        if former and ids[0] > former._last_id:  # it has none of these events
            former = None
        start = 0
        while start < len(ids):
            block = self._blocks[-1] if self._blocks else None
            is_full = block is not None and (not block.is_open or len(block) >= BLOCK_EVENTS)
            if (
                block is None
                or is_full
                or (former and former._block_of(block.ids[0]) is not former._block_of(ids[start]))
            ):
                block = self._begin_block(ids[start], former)
            known = len(block)
            end = min(len(ids), start + BLOCK_EVENTS - known)
            if former:
                end = former._end_of_block(ids, start, end)
            block.ids.fromlist(ids[start:end])
            block.objects += events[start:end]
            block.pins |= low_bits(pins >> start, end - start) << known
            block.notes.fromlist(notes[start:end])
            if former and (twin := former._block_of(ids[start])).objects:
                block.reuse_objects(twin, known)
            start = end
        self._last_id = ids[-1]
        self.size += len(ids)

    def _end_of_block(self, ids: list[int], start: int, end: int) -> int:
        """Return the first place in `ids`, up to `end`, that belongs to a later block than the place `start`."""
        following = self._number_of(ids[start]) + 1
        return bisect_left(ids, self._firsts[following], start, end) if following < len(self._firsts) else end

    def _begin_block(self, event_id: int, former: BlockList | None = None) -> Block:
        if len(self._blocks) > 1 and (older := self._blocks[-2]).is_open:
            self._pack(older)
            if former:
                former._block_of(older.ids[0]).borrow_rows(older)
            self._join_small_blocks(len(self._blocks) - 2)
        block = Block(array("q"), [])
        if self._has_notes:
            block.notes = array("q")
        self._blocks.append(block)
        self._firsts.append(event_id)
        return block

    def _pack(self, block: Block) -> None:
        """Close a block. A subclass can extend this to see the events while they are still objects."""
        block.pack()

    # ---- removing

    def remove_all(self, ids: Iterable[int], is_erased: bool = False) -> None:
        """Remove events, which must be in the list."""
        for number, places in self._locate(sorted(ids)):
            self._remove(number, places, is_erased)

    def _locate(self, ids: list[int]) -> Iterator[tuple[int, Sequence[int]]]:
        """Yield (block number, places) for present events with rising ids. The caller may remove them meanwhile."""
        start = 0
        while start < len(ids):
            number = bisect_right(self._firsts, ids[start]) - 1
            block = self._blocks[number]
            end = start + 1
            if end == len(ids) or ids[end] > block.ids[-1]:  # a queue's events are mostly far apart
                yield number, (bisect_left(block.ids, ids[start]),)
            else:
                end = bisect_right(ids, block.ids[-1], end)
                yield number, block.places_of(ids[start:end])
            start = end

    def _remove(self, number: int, places: Sequence[int], is_erased: bool = False) -> None:
        """Remove the events at some rising places of a block. Of erased events, the block keeps no byte."""
        block = self._blocks[number]
        self.size -= len(places)
        if len(places) == len(block.ids):
            del self._blocks[number], self._firsts[number]
            return
        if is_erased:
            block.overwrite(places)
        block.remove(places)
        if 2 * len(block.ids) < BLOCK_EVENTS and not block.is_open:
            self._join_small_blocks(number)

    def _join_small_blocks(self, number: int) -> None:
        """Join a block with a neighbour if together they fill at most half a block. A block takes about 700 bytes."""
        if number and self._join_if_small(number - 1):
            return
        if number + 1 < len(self._blocks):
            self._join_if_small(number)

    def _join_if_small(self, number: int) -> bool:
        """Join a block with the next one if both are closed and small. Return True if so."""
        earlier = self._blocks[number]
        later = self._blocks[number + 1]
        if 2 * (len(earlier.ids) + len(later.ids)) > BLOCK_EVENTS or earlier.is_open or later.is_open:
            return False
        self._blocks[number : number + 2] = [earlier.joined(later)]
        del self._firsts[number + 1]
        return True


def places_between(ids: Sequence[int], low: int, high: int, *, backwards: bool) -> Iterator[int]:
    """Iterate over the places of the rising `ids` that are above `low` and below `high`."""
    places = range(bisect_right(ids, low), bisect_left(ids, high))
    return reversed(places) if backwards else iter(places)
