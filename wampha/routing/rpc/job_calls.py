"""Defines how the dealer recognizes the call of a queue's job, and how it ends one (protocol rules 324, 326, 327).

The dispatcher chooses each job's worker and repeats the call itself. So the dealer never queues or reroutes it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from wampha.errors import Canceled, Unavailable, WampError
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.sessions.session import BaseCall, Session

JOB: Final = "x_job"  # in INVOCATION.Details; the router forwards no such option of a client's CALL
JOB_RUNS: Final = "_job_runs"  # in REGISTER.Options: the values of `JOB` that the worker still knows
MARKS_MAX: Final = 2000  # per REGISTER
_MARK_CHARACTERS_MAX: Final = 500

Mark = Sequence[str]  # the value of `JOB`; `jobs/marks.py` defines its three strings


class WorkerCutOff(WampError):
    """A job's worker cannot be reached, or is lost and has declared its calls repeatable. It may have got the call."""

    uri = "wampha.job.cut_off"


def job_call_error(reason: NotTaken, *, is_repeatable: bool = False) -> WampError:
    """Return the error that ends a job's call which its worker has not taken, or has lost."""
    if reason is not NotTaken.LOST:
        return Unavailable("The worker did not take the job.")
    if is_repeatable:
        return WorkerCutOff("The worker's session ended while it ran the job.")
    return Canceled("The worker's session ended while it ran the job.", {"outcome": "unknown"})


def free_overdue_slot(work: BaseCall) -> None:
    """Free the slot of a job's interrupted call, unless its worker could not use it.

    A worker without `call_canceling` does not know of the timeout. A package of release 0.11.0 keeps one slot for the
    job until its handler ends, so another job would wait there, and use up its attempts.
    """
    worker = work.callee
    if worker is None or not worker.features.callee_cancels:
        return
    keeps_one_slot = worker.joins_runs and not worker.features.callee_stops_runs
    if not keeps_one_slot or _slots_of(worker, work.invocation_details[JOB]) > 1:
        worker.release_slot(work.invocation)


def _slots_of(worker: Session, mark: Mark) -> int:
    """Count the worker's slots that the calls of one job take."""
    details = (work.invocation_details for work in worker.invocations.values() if work.invocation in worker.slots)
    return sum(1 for each in details if JOB in each and each[JOB][0] == mark[0])


def marks_in(option: Any) -> list[Mark]:
    """Return the well-formed entries of a `JOB_RUNS` option. Release 0.10.0 accepted any value, so none is an error."""
    if type(option) is not list:
        return []
    return [entry for entry in option[:MARKS_MAX] if _is_mark(entry)]


def _is_mark(entry: Any) -> bool:
    if type(entry) is not list or len(entry) != 3:
        return False
    return all(type(each) is str for each in entry) and sum(map(len, entry)) <= _MARK_CHARACTERS_MAX
