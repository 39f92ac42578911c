"""Defines what a stored job's details say about its next attempt (protocol rules 326, 329)."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Annotated, Any, Final

import msgspec

DELAY: Final = "_delay_s"  # the publisher's option, which the event has as a detail

_Count = Annotated[int, msgspec.Meta(ge=0, le=1_000_000)]
_Number = Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]


class JobNote(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of a job that a node could not keep in memory. Later releases may add fields."""

    attempts: _Count = 0  # that have failed
    losses: _Count = 0  # attempts that ended with the worker's session
    due_ms: _Number = 0  # since when the job has been due, in the cluster's time
    next_ms: _Number = 0  # the end of its pause
    error: str = ""  # of the last attempt
    worker: _Number = 0  # the session id of the last worker
    run: str = ""  # a run that its worker may still claim
    is_hopeless: bool = False  # it must fail without a further attempt


def delay_in(details: Mapping[str, Any]) -> float | None:
    """Return the publisher's delay in seconds, or None if it is absent or negative. It has no limit.

    A delay that is no number counts as endless, so that its job cannot run too early.
    """
    delay_s: float | None = details.get(DELAY)
    if delay_s is None:
        return None
    is_number = type(delay_s) is int or (type(delay_s) is float and not math.isnan(delay_s))
    if not is_number:
        return math.inf
    return delay_s if delay_s >= 0 else None
