"""Wrong variants of the dispatcher. The simulation must notice each."""

from __future__ import annotations

from functools import cache
from typing import Any

from tests.simulation.outdated.mutants import Mutant
from wampha.extensions.jobs import backlog, endings
from wampha.extensions.jobs.adopted_jobs import AdoptedJobs
from wampha.extensions.jobs.dispatcher import Dispatcher
from wampha.extensions.jobs.extension import JobsExtension
from wampha.extensions.jobs.failed_jobs import FailedJobs
from wampha.extensions.jobs.job import Job
from wampha.extensions.jobs.outcomes import Outcomes
from wampha.routing.rpc.pinned import named_runs
from wampha.state.apply_jobs import job_at
from wampha.state.commands import FAILED_JOBS, Outcome

_decided = Outcomes._decided
_advance_queue = JobsExtension._advance_queue
_hand_over = Dispatcher.hand_over


def _takes_unknown_as_stored(self: Outcomes, *arguments: Any) -> None:
    _decided(self, *arguments[:-1], Outcome.OK)


def _keeps_old_settings(self: JobsExtension, queue: Any, settings: Any, dispatchers: Any) -> None:
    if settings is not None and queue.name in dispatchers:
        settings = dispatchers[queue.name].queue.settings
    _advance_queue(self, queue, settings, dispatchers)


def _forgets_pauses(self: Dispatcher, notes_max: int) -> Any:
    for order in list(self.backlog.paused):
        self.backlog.forget(order)
    return _hand_over(self, notes_max)


def _finishes(self: Dispatcher, ended: Any, _: Any) -> None:
    self._finish(ended)


def _skips_the_event(self: FailedJobs, failed: Any) -> None:
    self._queue.move(failed, FAILED_JOBS)


MUTANTS = {
    "unknown-is-stored": Mutant(Outcomes, "_decided", _takes_unknown_as_stored, ("liveness", "repeated")),
    "deleted-job-is-repeated": Mutant(backlog, "job_at", cache(job_at), ("removed",)),
    "old-settings-stay": Mutant(JobsExtension, "_advance_queue", _keeps_old_settings, ("liveness",)),
    "delay-is-ignored": Mutant(backlog, "delay_in", lambda _: None, ("early",)),
    "later-is-an-error": Mutant(endings, "LATER", "", ("early", "failed early")),
    "error-finishes-the-job": Mutant(Dispatcher, "_count_failure", _finishes, ("lost",)),
    "failure-has-no-event": Mutant(FailedJobs, "add", _skips_the_event, ("unreported",)),
    "stop-forgets-pauses": Mutant(Dispatcher, "hand_over", _forgets_pauses, ("attempts", "early")),
    "paused-job-still-runs": Mutant(Job, "pause", lambda *_: None, ("transition",)),
    "no-node-adopts": Mutant(AdoptedJobs, "_adopt", lambda *_: False, ("repeated", "concurrency", "attempts")),
    "named-runs-are-ignored": Mutant(named_runs, "marks_in", lambda _: [], ("repeated", "failed early")),
}
