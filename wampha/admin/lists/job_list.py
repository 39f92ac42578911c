"""Lists the job queues and their jobs. The tables have the jobs, and each queue's dispatcher has their states.

GET /jobs [?search=TEXT] [&realm=NAME] [&state=STATE]
GET /job?realm=NAME&queue=NAME&job=ID                   one job with its arguments; it needs a login
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from itertools import islice
from typing import Any, Final

import attrs

from wampha.admin.http.payloads import payload_json
from wampha.admin.http.server import HttpRequest, Respond, Routes, json, text
from wampha.admin.job_queues import FULL, UNKNOWN, JobQueues, Queue
from wampha.admin.job_search import FoundJob, find_job, jobs_in, no_such_job
from wampha.admin.lists.job_readers import JobReader
from wampha.admin.lists.largest_users import largest_users
from wampha.admin.lists.searches import Wanted, truncate
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.names.workers import nodes_in
from wampha.routing.ports import Ledger
from wampha.routing.queries.job_reports import (
    FAILED,
    ROWS_MAX,
    UNFINISHED,
    JobOf,
    JobReport,
    JobsOf,
    QueueKey,
    QueueReport,
)
from wampha.routing.router import Router
from wampha.routing.storage.retention import details_of, payload_of
from wampha.routing.storage.store_users import StoreId
from wampha.state.apply_jobs import ERROR, job_at
from wampha.state.commands import FAILED_JOBS, JOBS, KeptEvent
from wampha.state.stored_event import FIRST, LAST, StoredEvent

_STATES: Final = (*UNFINISHED, FAILED)
_UNKNOWN_STATE: Final = "unknown"  # of an unfinished job whose dispatcher gave no report
_ARGUMENTS_HIDDEN: Final = (
    "The arguments are hidden. To see them, an operator needs a role that may subscribe to the job's topic."
)

_Json = dict[str, Any]
_Reports = Mapping[QueueKey, QueueReport]


@attrs.define(eq=False, repr=False)
class JobList:
    _ledger: Ledger
    _router: Router
    _queues: JobQueues
    _shared_answers: SharedAnswers

    def routes(self, *, private: bool) -> Routes:
        """Return the HTTP routes. Unless they are `private`, they show nothing that can quote a payload."""
        listing = {"/jobs": {"GET": partial(self._on_list, private)}}
        return {**listing, "/job": {"GET": self._on_job}} if private else listing

    # ---- the list

    def _on_list(self, private: bool, request: HttpRequest, respond: Respond) -> None:
        get = request.query.get
        if (state := get("state", "")) not in ("", *_STATES):
            respond(text(f"state must be one of {', '.join(_STATES)}.", HTTPStatus.BAD_REQUEST))
            return
        states = tuple(each for each in UNFINISHED if state in ("", each))
        search = JobsOf(frozenset(), get("search", "").casefold(), get("realm", ""), states)
        reader = JobReader(private, request.operator)
        key = ("/jobs", (search, state, reader, self._ledger.applied))  # any change of a job outdates the cache
        build = partial(self._build, search, reader, state in ("", FAILED))
        self._shared_answers.ask(key, build, respond, request.lifetime)

    def _build(
        self, search: JobsOf, reader: JobReader, with_failed: bool, _: Wanted, callback: Callable[[_Json], None]
    ) -> None:
        def is_listed(store: StoreId) -> bool:
            return store.kind == JOBS and search.matches(QueueKey(store.realm, store.name))

        def steps() -> Iterator[None]:
            largest = yield from largest_users(self._ledger, self._router.store_users, is_listed)
            self._list(search, reader, with_failed, lambda found: callback({**found, "largest": largest}))

        self._router.work.begin(self, steps(), takes_turns=True)

    def _list(self, search: JobsOf, reader: JobReader, with_failed: bool, callback: Callable[[_Json], None]) -> None:
        def on_reports(reports: _Reports, missing: Sequence[str]) -> None:
            found = self._matching(search, reports)  # the tables may have changed meanwhile
            shown = found[:ROWS_MAX]
            is_complete = all(queue.key in reports for queue in shown if queue.waiting)
            callback(
                {
                    "count": len(found),
                    "jobs": [self._queue_row(queue, reports.get(queue.key)) for queue in shown],
                    "unfinished": self._unfinished(shown, reports, reader) if search.states else [],
                    "failed": self._failed(shown, reader) if with_failed else [],
                    "missing": [] if is_complete else sorted(nodes_in(missing)),
                }
            )

        found = self._matching(search, {})
        if any(queue.waiting for queue in found):
            keys = frozenset(queue.key for queue in found[:ROWS_MAX])
            self._router.job_reports.ask_for_queues(
                JobsOf(keys, search.search, search.realm, search.states), on_reports
            )
        else:
            on_reports({}, ())

    def _matching(self, search: JobsOf, reports: _Reports) -> list[Queue]:
        """Return the matching queues. Those with a problem come first, so that large ones cannot hide them."""
        found = (queue for queue in self._queues.queues() if search.matches(queue.key))
        return sorted(found, key=lambda each: (not self._problem(each, reports.get(each.key)), -each.bytes, each.key))

    def _problem(self, queue: Queue, report: QueueReport | None) -> str:
        """Return the kind of the queue's gravest problem, or an empty string. Failed jobs have their own column."""
        if report is not None and report.problem:
            return report.problem
        return next((kind for kind in self._queues.problems_of(queue) if kind in (UNKNOWN, FULL)), "")

    def _queue_row(self, queue: Queue, report: QueueReport | None) -> _Json:
        if report is None and not queue.waiting:
            report = QueueReport(queue.key, running=0, repeating=0, delayed=0, oldest_due_ms=None, problem="")
        names = ("running", "repeating", "delayed", "oldest_due_ms")
        figures = {name: None if report is None else getattr(report, name) for name in names}
        return {**queue._asdict(), **figures, "problem": self._problem(queue, report)}

    def _unfinished(self, queues: Sequence[Queue], reports: _Reports, reader: JobReader) -> list[_Json]:
        """Return the reported jobs, and the oldest ones of each queue without a report."""
        rows = []
        share = max(1, ROWS_MAX // max(1, sum(1 for queue in queues if queue.waiting)))
        for queue in queues:
            jobs = jobs_in(self._ledger, queue.key, JOBS)
            if queue.key not in reports:
                rows += [self._row(queue.key, each.event, None, reader) for each in islice(jobs.events, share)]
                continue
            for report in reports[queue.key].jobs:
                stored = job_at(jobs, *report.order)
                if stored is not None and stored.event.publication == report.id:
                    rows.append(self._row(queue.key, stored.event, report, reader))
        states = (*UNFINISHED, _UNKNOWN_STATE)
        return sorted(rows, key=lambda row: (states.index(row["state"]), row["time_ms"]))

    def _failed(self, queues: Sequence[Queue], reader: JobReader) -> list[_Json]:
        """Return the newest failed jobs. Each queue's newest one is among them, whatever the others have."""
        ranked = ((at > 0, stored, each.key) for each in queues for at, stored in enumerate(self._newest_failed(each)))
        chosen = sorted(ranked, key=lambda each: (each[0], -each[1].index))[:ROWS_MAX]
        chosen.sort(key=lambda each: each[1].order, reverse=True)
        return [self._failed_row(key, stored.event, reader) for _, stored, key in chosen]

    def _newest_failed(self, queue: Queue) -> Iterator[StoredEvent]:
        events = jobs_in(self._ledger, queue.key, FAILED_JOBS).events
        return islice(events.between(FIRST, LAST, backwards=True), ROWS_MAX)

    # ---- one job

    def _on_job(self, request: HttpRequest, respond: Respond) -> None:
        realm, name, given = (request.query.get(key, "") for key in ("realm", "queue", "job"))
        queue = QueueKey(realm, name)
        reader = JobReader(True, request.operator)

        def on_report(event: KeptEvent, report: JobReport | None) -> None:
            respond(json(self._row(queue, event, report, reader) | self._arguments(queue, event, reader)))

        def on_found(job: FoundJob | None) -> None:
            if job is None:
                respond(no_such_job(queue, given))
            elif job.kind == FAILED_JOBS:
                event = job.stored.event
                respond(json(self._failed_row(queue, event, reader) | self._arguments(queue, event, reader)))
            else:
                question = JobOf(queue, job.stored.order)
                self._router.job_reports.ask_for_job(question, partial(on_report, job.stored.event))

        if realm and name and given:
            find_job(self._ledger, self._router.work, queue, given, on_found)
        else:
            respond(text("Give the parameters `realm`, `queue` and `job`.", HTTPStatus.BAD_REQUEST))

    def _arguments(self, queue: QueueKey, event: KeptEvent, reader: JobReader) -> _Json:
        if reader.may_read_arguments(self._router, queue.realm, event):
            return payload_json(payload_of(event))
        return {"bytes": len(event.data), "note": _ARGUMENTS_HIDDEN}

    # ---- a job's row

    def _failed_row(self, queue: QueueKey, event: KeptEvent, reader: JobReader) -> _Json:
        error = self._error(queue, event, str(details_of(event).get(ERROR, "")), reader)
        return {**self._row(queue, event, None, reader), "state": FAILED, **error}

    def _row(self, queue: QueueKey, event: KeptEvent, report: JobReport | None, reader: JobReader) -> _Json:
        return {
            "realm": queue.realm,
            "queue": queue.name,
            "id": event.publication,
            "topic": event.topic,
            "time_ms": event.time_ms,
            "publisher": self._publisher(queue.realm, event),
            "publisher_session": event.publisher,
            "state": _UNKNOWN_STATE if report is None else report.state,
            "state_ms": None if report is None else report.time_ms,
            "attempts": None if report is None else report.attempts,
            "worker": None if report is None else report.worker,
            **self._error(queue, event, "" if report is None else report.error, reader),
        }

    def _error(self, queue: QueueKey, event: KeptEvent, error: str, reader: JobReader) -> _Json:
        """Return a job's error. Only its URI is for everybody, because its text often quotes the arguments."""
        uri, has_text, _ = error.partition(": ")
        is_hidden = bool(has_text) and not reader.may_read_error(self._router, queue.realm, event)
        return {"error": uri if is_hidden else error, "error_hidden": is_hidden}

    def _publisher(self, realm: str, event: KeptEvent) -> str | None:
        """Return the publisher's authid, if it was disclosed or its session still exists."""
        authid = self._router.store_users.publisher_of(realm, event).authid
        return None if authid is None else truncate(authid)
