"""Defines the ways in which an attempt of a job can end (protocol rule 324)."""

from __future__ import annotations

import enum
import re
from typing import Any, Final, NamedTuple

from wampha.errors import Canceled, TimedOut, Unavailable, WampError
from wampha.limits import JOB_DELAY_MAX_S
from wampha.messages.model import Error
from wampha.messages.payload import Payload, Untranscodable
from wampha.routing.access.internal_session import error_text
from wampha.routing.replies import BY_ROUTER

NEVER: Final = "wampha.job.never"
LATER: Final = "wampha.job.later"
_ERROR_BYTES_MAX: Final = 300
_PAUSE_MIN_S: Final = 0.1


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
    if delay_s is None and args and type(args[0]) in (int, float):  # a string is a reason, such as an order's number
        delay_s = args[0]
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
