"""Finds the jobs of a queue in the replicated tables."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import NamedTuple

import msgspec

from wampha.admin.http.server import HttpResponse, text
from wampha.routing.ports import Ledger
from wampha.routing.queries.job_reports import QueueKey
from wampha.routing.runtime.work import Work
from wampha.state.apply_jobs import job_at
from wampha.state.commands import FAILED_JOBS, JOBS
from wampha.state.history import History
from wampha.state.stored_event import StoredEvent

_NO_JOBS = History()


class FoundJob(NamedTuple):
    kind: str  # `JOBS` or `FAILED_JOBS`
    stored: StoredEvent


def jobs_in(ledger: Ledger, queue: QueueKey, kind: str) -> History:
    """Return one of a queue's three histories, which may be empty. Never change it."""
    archive = ledger.tables.kept.of(queue.realm)
    return _NO_JOBS if archive is None else archive.histories.get((kind, queue.name), _NO_JOBS)


def find_job(ledger: Ledger, work: Work, queue: QueueKey, given: str, done: Callable[[FoundJob | None], None]) -> None:
    """Search a queue for the job with the `given` id, in slices. A short search calls `done` before this returns."""
    wanted = int(given) if given.isascii() and given.isdigit() and len(given) < 20 else 0
    work.begin(find_job, _searching(ledger, queue, wanted, done), takes_turns=True)


def _searching(ledger: Ledger, queue: QueueKey, wanted: int, done: Callable[[FoundJob | None], None]) -> Iterator[None]:
    mark = msgspec.msgpack.encode(wanted)
    for kind in (JOBS, FAILED_JOBS):  # in this order, because a job can fail during the search
        for portion in jobs_in(ledger, queue, kind).events.portions():
            for stored in [each for _, each in portion.search(mark) if each.event.publication == wanted]:
                if job_at(jobs_in(ledger, queue, kind), *stored.order) == stored:  # it may have left meanwhile
                    done(FoundJob(kind, stored))
                    return
            yield None
    done(None)


def no_such_job(queue: QueueKey, given: str) -> HttpResponse:
    message = f"The queue {queue.name!r} of realm {queue.realm!r} has no job {given!r}. It may have finished."
    return text(f"{message} See `wampha jobs`.", HTTPStatus.NOT_FOUND)
