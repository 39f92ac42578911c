"""Keep a small entry for each job that waits for its next attempt (protocol rule 323).

While a provider is down, all jobs of a queue can be paused. The memory guard has reserved nothing for that.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain, islice
from struct import Struct
from typing import Final, NamedTuple

from wampha.extensions.jobs.attempt_records import AttemptRecord, AttemptRecords
from wampha.extensions.jobs.job import SUSPECT_LOSSES, Job
from wampha.extensions.jobs.sorted_list import SortedList
from wampha.state.commands import KeptEvent
from wampha.state.disposal import DISPOSAL, DeferredCleanup
from wampha.state.stored_event import Order

# An entry packs `next_at`, `due_ms`, the job's key and its record's number. An object with these would be twice as big.
_ENTRY: Final = Struct("<dqQI")
_next_at_and_key: Final = Struct("<d8xQ4x").unpack
_due_ms_and_key: Final = Struct("<8xqQ4x").unpack
_PLACE_BITS: Final = 24  # more places than any log entry has, even with the testaments of a whole node
_NOTE_BYTES: Final = 160  # of memory that a note without an error adds to a stored job


class PausedJob(NamedTuple):
    """An unpacked entry: a paused `Job` without its event, which is in the table."""

    order: Order
    due_ms: int
    next_at: float
    record: AttemptRecord

    def restore(self, event: KeptEvent) -> Job:
        job = Job(self.order, event, self.due_ms, next_at=self.next_at, **self.record._asdict())
        job.pause(job.probe_at)
        return job


class PausedJobs:
    """The paused jobs of a queue. Each entry is in one dict, in `_by_due_time`, and in one of the `kinds`."""

    def __init__(self) -> None:
        self._unnoted: Final[dict[int, bytes]] = {}  # key -> entry of a job that this node has called, oldest first
        self._noted: Final[dict[int, bytes]] = {}  # key -> entry of a job whose state is in the table
        self._records: Final = AttemptRecords()
        self._by_due_time: Final[SortedList[bytes]] = SortedList(_due_ms_and_key)
        self._ordinary: Final[SortedList[bytes]] = SortedList(_next_at_and_key)
        self._suspects: Final[SortedList[bytes]] = SortedList(_next_at_and_key)
        self._probed: Final[SortedList[bytes]] = SortedList(partial(_probe_at_and_key, self._records))  # all are due
        self.kinds: Final = (self._probed, self._suspects, self._ordinary)  # in the order of their turns
        self.note_bytes = 0  # of memory that the missing notes will take

    def __del__(self, disposal: DeferredCleanup = DISPOSAL) -> None:  # at exit, the default outlives the module's names
        disposal.add(self._unnoted)
        disposal.add(self._noted)

    # ---- reading

    def __len__(self) -> int:
        return len(self._unnoted) + len(self._noted)

    def __iter__(self) -> Iterator[Order]:
        return map(_order_of, chain(self._noted, self._unnoted))

    def __contains__(self, order: Order) -> bool:
        return self._entry_at(order) is not None

    @property
    def missing_notes(self) -> int:
        return len(self._unnoted)

    @property
    def record_count(self) -> int:
        return len(self._records)

    def has_record_like(self, job: Job) -> bool:
        """Return True if the job can share its attempts and its error with a paused job."""
        return job in self._records

    def without_note(self, count: int) -> list[Order]:
        return [_order_of(key) for key in islice(self._unnoted, count)]

    def get(self, order: Order) -> PausedJob | None:
        return self._unpack(self._entry_at(order))

    def first_due(self, kind: SortedList[bytes], now: float) -> Order | None:
        """Return the place of the next job of one of the `kinds`, if its pause has ended."""
        entry = kind.first()
        if entry is None:
            return None
        next_at, key = _next_at_and_key(entry)
        return _order_of(key) if next_at <= now else None

    def oldest(self) -> PausedJob | None:
        """Return the job with the lowest `due_ms`."""
        return self._unpack(self._by_due_time.first())

    def after(self, job: PausedJob) -> PausedJob | None:
        """Return the next job by `due_ms`. The given one may have left."""
        return self._unpack(self._by_due_time.after((job.due_ms, _key_of(job.order))))

    def _entry_at(self, order: Order) -> bytes | None:
        if not (self._unnoted or self._noted):  # the usual case, in which each new job is looked up
            return None
        key = _key_of(order)
        return self._unnoted.get(key) or self._noted.get(key)

    def _unpack(self, entry: bytes | None) -> PausedJob | None:
        if entry is None:
            return None
        next_at, due_ms, key, number = _ENTRY.unpack(entry)
        return PausedJob(_order_of(key), due_ms, next_at, self._records[number])

    # ---- changing

    def put(self, job: Job) -> None:
        """Add the entry of a job, or update it."""
        if (former := self._entry_at(job.order)) is not None:
            self._unlist(former)
        key = _key_of(job.order)
        number = self._records.acquire(job)
        entry = _ENTRY.pack(job.next_at, job.due_ms, key, number)
        entries = self._unnoted if job.is_called else self._noted
        entries[key] = entry
        self._by_due_time.add(entry)
        record = self._records[number]
        self._kind_of(record).add(entry)
        self.note_bytes += _missing_note_bytes(record)

    def discard(self, order: Order) -> None:
        if (entry := self._entry_at(order)) is not None:
            key = _key_of(order)
            self._unnoted.pop(key, None)
            self._noted.pop(key, None)
            self._unlist(entry)

    def _unlist(self, entry: bytes) -> None:
        _, _, _, number = _ENTRY.unpack(entry)
        self._by_due_time.remove(entry)
        record = self._records[number]
        self._kind_of(record).remove(entry)
        self.note_bytes -= _missing_note_bytes(record)
        self._records.release(number)

    def _kind_of(self, record: AttemptRecord) -> SortedList[bytes]:
        if record.probe_at:
            return self._probed
        return self._suspects if record.losses >= SUSPECT_LOSSES else self._ordinary


def _missing_note_bytes(record: AttemptRecord) -> int:
    return _NOTE_BYTES + len(record.error.encode()) if record.is_called else 0


def _probe_at_and_key(records: AttemptRecords, entry: bytes) -> tuple[float, int]:
    _, _, key, number = _ENTRY.unpack(entry)
    return records[number].probe_at, key


def _key_of(order: Order) -> int:
    """Return a job's place as one number, which takes half the memory of a tuple."""
    index, place = order
    return index << _PLACE_BITS | place


def _order_of(key: int) -> Order:
    return divmod(key, 1 << _PLACE_BITS)
