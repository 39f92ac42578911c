"""Write and read the detail that marks the call of a job (protocol rules 326, 327).

A mark has three strings: the job's name, the run's name, and a ticket. Workers treat them as opaque. The ticket lets
any node continue the job. Later releases may append fields to it.
"""

from __future__ import annotations

from typing import NamedTuple

from wampha.extensions.jobs.job import Job
from wampha.routing.rpc.pinned.named_runs import Mark
from wampha.state.stored_event import Order


class Ticket(NamedTuple):
    """The contents of a mark. Never trust the counts in one that a worker has sent."""

    queue: str
    publication: int
    run: str
    order: Order
    attempts: int
    losses: int
    called_ms: int  # in the cluster's time


def mark_of(queue: str, job: Job, now_ms: int) -> Mark:
    """Return the mark for the job's next call. Its name has the time, because ids start anew when all data is lost."""
    event = job.event
    index, place = job.order
    ticket = f"{index} {place} {job.attempts} {job.losses} {now_ms}"
    return [f"{queue} {event.publication} {event.time_ms}", job.run, ticket]


def ticket_in(mark: Mark) -> Ticket | None:
    """Read a mark. Return None if it is malformed, which one from a worker can be."""
    name, run, ticket = mark
    try:
        queue, publication, _ = name.rsplit(" ", 2)
        index, place, attempts, losses, called_ms = map(int, ticket.split()[:5])
        found = Ticket(queue, int(publication), run, (index, place), attempts, losses, called_ms)
    except ValueError:
        return None
    return found if run else None
