"""Store the attempts and errors of paused jobs only once, because jobs that fail together mostly have the same."""

from __future__ import annotations

from operator import attrgetter
from typing import Any, Final, NamedTuple

from wampha.extensions.jobs.job import Job
from wampha.extensions.jobs.replaced_runs import StopRun
from wampha.state.disposal import DISPOSAL, DeferredCleanup


class AttemptRecord(NamedTuple):
    """The fields of a `Job` that describe its attempts so far."""

    attempts: int
    losses: int
    error: str
    worker: int
    probes: int
    probe_at: float
    named_run: StopRun | None
    unclaimed_runs: tuple[str, ...]
    is_called: bool
    is_hopeless: bool


_Fields = tuple[Any, ...]  # of an `AttemptRecord`; the garbage collector skips only plain tuples
_recorded_fields: Final = attrgetter(*AttemptRecord._fields)


class AttemptRecords:
    """The different records of a queue's paused jobs, each with a small number."""

    def __init__(self) -> None:
        self._numbers: Final[dict[_Fields, int]] = {}  # record -> number
        self._records: Final[list[_Fields]] = []  # by number
        self._uses: Final[list[int]] = []  # how many jobs have each number
        self._free_numbers: Final[list[int]] = []

    def __del__(self, disposal: DeferredCleanup = DISPOSAL) -> None:  # at exit, the default outlives the module's names
        disposal.add(self._numbers)
        disposal.add(self._records)

    def __len__(self) -> int:
        return len(self._numbers)

    def __getitem__(self, number: int) -> AttemptRecord:
        return AttemptRecord._make(self._records[number])

    def __contains__(self, job: Job) -> bool:
        return _recorded_fields(job) in self._numbers

    def acquire(self, job: Job) -> int:
        """Return the number of a job's record, which stays valid until `release`."""
        record = _recorded_fields(job)
        number = self._numbers.get(record)
        if number is None:
            number = self._numbers[record] = self._unused_number()
            self._records[number] = record
        self._uses[number] += 1
        return number

    def _unused_number(self) -> int:
        if self._free_numbers:
            return self._free_numbers.pop()
        self._records.append(())
        self._uses.append(0)
        return len(self._records) - 1

    def release(self, number: int) -> None:
        self._uses[number] -= 1
        if not self._uses[number]:
            del self._numbers[self._records[number]]
            self._records[number] = ()
            self._free_numbers.append(number)
