"""Defines a job that has started, and the ways in which one of its attempts can end (protocol rule 324)."""

from __future__ import annotations

import enum
import math
import re
from random import Random
from typing import Any, Final, NamedTuple

import attrs

from wampha.config.jobs import QueueSettings
from wampha.errors import Canceled, TimedOut, Unavailable, WampError
from wampha.jobs.replaced_runs import StopRun
from wampha.limits import JOB_DELAY_MAX_S
from wampha.messages.model import Error
from wampha.messages.payload import Payload, Untranscodable
from wampha.routing.access.internal_session import error_text
from wampha.routing.pubsub.retention import details_of
from wampha.routing.replies import BY_ROUTER
from wampha.routing.rpc.call_states import PendingCall
from wampha.state.apply_jobs import ERROR, job_at
from wampha.state.commands import JOBS, KeptEvent
from wampha.state.history import History
from wampha.state.job_notes import PUBLISHERS_ERROR, JobNote
from wampha.state.stored_event import Order, StoredEvent
from wampha.state.tables import Tables

NEVER: Final = "wampha.job.never"
LATER: Final = "wampha.job.later"
RUN_BITS: Final = 64  # of a run's name, which is hexadecimal
_ERROR_BYTES_MAX: Final = 300
_PAUSE_MIN_S: Final = 0.1
_PAUSE_MAX_S: Final = 3600.0
_JITTER: Final = 0.25  # a pause grows by up to this share, so that jobs that failed together do not return together


class QueueId(NamedTuple):
    realm: str
    name: str

    @property
    def lock(self) -> str:
        return f"job queue {self.name} of {self.realm}"

    def jobs(self, tables: Tables) -> History | None:
        """Return the queue's waiting and running jobs, or None if it has none."""
        archive = tables.kept.of(self.realm)
        jobs = None if archive is None else archive.histories.get((JOBS, self.name))
        return jobs if jobs is not None and jobs.events else None

    def job_at(self, tables: Tables, order: Order) -> StoredEvent | None:
        jobs = self.jobs(tables)
        return None if jobs is None else job_at(jobs, *order)


class End(enum.Enum):
    FINISHED = enum.auto()
    ERROR = enum.auto()  # or a timeout
    NEVER = enum.auto()
    LATER = enum.auto()
    UNDELIVERED = enum.auto()  # the worker has not got the call
    LOST = enum.auto()  # the worker's session has ended
    CUT_OFF = enum.auto()  # like LOST, but the first loss of a job uses no attempt


class Ending(NamedTuple):
    """The kind of outcome of a job's call."""

    kind: End
    error: str = ""  # "URI: text"
    delay_s: float | None = None  # the worker's wish, with `End.LATER`


class WorkerCutOff(WampError):
    """A job's worker cannot be reached, or is lost and has declared its calls repeatable. It may have got the call."""

    uri = "wampha.job.cut_off"


class CallErrors:
    """The errors with which the dealer ends a job's call. That call is pinned, so it is never queued or rerouted."""

    @staticmethod
    def not_taken() -> Unavailable:
        return Unavailable("The worker did not take the job.")

    @staticmethod
    def callee_lost(*, is_repeatable: bool) -> WampError:
        message = "The worker's session ended while it ran the job."
        return WorkerCutOff(message) if is_repeatable else Canceled(message, {"outcome": "unknown"})

    @staticmethod
    def link_broken() -> WampError:
        return WorkerCutOff("The link to the worker's node broke while it ran the job.")

    @staticmethod
    def overdue() -> TimedOut:
        return TimedOut("The job gave no result within its queue's `timeout_s`.", {"outcome": "unknown"})


FINISHED: Final = Ending(End.FINISHED)
UNDELIVERED: Final = Ending(End.UNDELIVERED)
_BY_ROUTERS_ERROR: Final = {Unavailable.uri: End.UNDELIVERED, Canceled.uri: End.LOST, WorkerCutOff.uri: End.CUT_OFF}


def ending_of(answer: Error) -> Ending:
    """Interpret the ERROR of a job's call. A worker may pass on one of the router's errors from a call of its own."""
    error = error_line(answer.error, error_text(answer.payload))
    if answer.details is BY_ROUTER:
        return Ending(_BY_ROUTERS_ERROR.get(answer.error, End.ERROR), error)
    if answer.error == LATER:
        return _postponement(answer.payload, error)
    return Ending(End.NEVER if answer.error == NEVER else End.ERROR, error)


def _postponement(payload: Payload, error: str) -> Ending:
    try:
        args = payload.args()
        kwargs = payload.kwargs()
    except Untranscodable:
        args = []
        kwargs = {}
    delay_s = _parsed(kwargs.get("delay_s"))
    first = _parsed(args[0]) if args else None
    if delay_s is None and type(first) in (int, float):  # any other argument is a reason
        delay_s = first
    if delay_s is None:
        return Ending(End.LATER, error)
    if type(delay_s) in (int, float) and delay_s <= JOB_DELAY_MAX_S:
        return Ending(End.LATER, error, max(delay_s, _PAUSE_MIN_S))
    advice = f"The delay must be a number of seconds up to {JOB_DELAY_MAX_S}, so this counts as a failed attempt."
    return Ending(End.ERROR, error_line(LATER, advice))


def _parsed(value: Any) -> Any:
    """Return the number in a string such as that of HTTP's `Retry-After`. Return any other value as it is."""
    is_number = type(value) is str and re.fullmatch(r"[0-9]+(\.[0-9]+)?", value.strip())
    return float(value.strip()) if is_number else value


def timeout_after(seconds: float) -> Ending:
    text = f"The job gave no result within {seconds:g} s, the `timeout_s` of its queue."
    return Ending(End.ERROR, error_line(TimedOut.uri, text))


def error_line(uri: str, text: str | None) -> str:
    line = f"{uri}: {text}" if text else uri
    return line.encode(errors="replace")[:_ERROR_BYTES_MAX].decode(errors="ignore")


def _pause_s(failures: int, settings: QueueSettings) -> float:
    return min(settings.retry_s * 2.0 ** (min(failures, settings.attempts) - 1), _PAUSE_MAX_S)


@attrs.define(eq=False, repr=False)
class Job:
    """A stored job, and what this node knows about its attempts."""

    order: Order
    event: KeptEvent
    due_ms: int  # since when it has been due, in the cluster's time
    attempts: int = 0  # that have failed
    losses: int = 0  # attempts that ended with the worker's session
    error: str = ""  # of the last attempt
    worker: int = 0  # the session id of the last worker
    next_at: float = 0.0  # the end of its pause, or of the wait for its worker's return
    run: str = ""  # the random name of the current attempt
    loss: Ending | None = None  # set once that attempt has lost its call; it applies if no call can join the run
    joins: int = 0  # calls that have joined that run
    probes: int = 0  # calls that have failed at failing workers, and so were no attempts
    probe_at: float = 0.0  # until then, only a healthy worker may get it
    overdue_call: PendingCall | None = None  # of the last attempt, while it may take a slot beyond its grace period
    named_run: StopRun | None = None  # a run that a worker still has; it must stop if another worker gets the job
    unclaimed_runs: tuple[str, ...] = ()  # earlier runs whose workers did not return in time
    is_called: bool = False  # this node has called a worker for it
    is_hopeless: bool = False  # it must fail without a further attempt
    is_done: bool = False  # its outcome is on the way to the log

    @staticmethod
    def noted(stored: StoredEvent, note: JobNote, now: float, now_ms: int) -> Job:
        """Restore a job from its note. `now` and `now_ms` are the same moment on this node and in the cluster.

        A node before 0.12.0 stores a publisher's note without a mark, so the values get the limits of real ones.
        """
        return Job(
            stored.order,
            stored.event,
            max(note.due_ms or now_ms, stored.event.time_ms),
            attempts=note.attempts,
            losses=note.losses,
            error=error_line(note.error, None),
            worker=note.worker,
            next_at=now + min((note.next_ms - now_ms) / 1000, JOB_DELAY_MAX_S),
            run=note.run[: RUN_BITS // 4] if note.run.isascii() else "",
            is_hopeless=note.is_hopeless,
        )

    def note(self, now: float, now_ms: int) -> JobNote:
        return JobNote(
            attempts=self.attempts,
            losses=self.losses,
            due_ms=self.due_ms,
            next_ms=now_ms + max(0, round(1000 * (self.next_at - now))),
            error=self.error,
            worker=self.worker,
            run=self.run,
            is_hopeless=self.is_hopeless,
        )

    @property
    def is_suspect(self) -> bool:
        """True if the job may be what kills its workers."""
        return self.losses > 1

    @property
    def has_history(self) -> bool:
        """True if the job differs from one that has never started."""
        return bool(self.error or self.losses or self.run)

    def describe(self, attempt: int) -> dict[str, Any]:
        """Return the first argument of the job's call, or of the event that reports its failure."""
        details = details_of(self.event)
        if ERROR in details:
            del details[ERROR]
            details.pop(PUBLISHERS_ERROR, None)
        return {"id": self.event.publication, "topic": self.event.topic, "attempt": attempt, "details": details}

    def end_run(self) -> None:
        self.run = ""
        self.loss = None
        self.joins = 0

    def count_failure(self, ending: Ending, settings: QueueSettings, now: float, rng: Random) -> None:
        """Count a failed attempt, and set the end of the pause that follows it."""
        self.attempts += 1
        self.error = ending.error
        self.is_hopeless = ending.kind is End.NEVER
        self.next_at = now + _pause_s(self.attempts, settings) * (1 + _JITTER * rng.random())

    def count_probe(self, ending: Ending, settings: QueueSettings, now: float) -> None:
        """Count a failed probe. The job may be the cause, so probes have the same pauses and limit as attempts."""
        self.probes += 1
        self.error = ending.error
        self.probe_at = now + _pause_s(self.probes, settings) if self.probes < settings.attempts else math.inf

    def postpone(self, ending: Ending, settings: QueueSettings, now: float, now_ms: int) -> None:
        delay_s = settings.retry_s if ending.delay_s is None else ending.delay_s
        self.error = ending.error
        self.next_at = now + delay_s
        self.due_ms = now_ms + round(1000 * delay_s)

    def has_failed(self, settings: QueueSettings) -> bool:
        return self.is_hopeless or self.attempts >= settings.attempts
