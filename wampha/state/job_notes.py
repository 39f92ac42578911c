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
    """Return the publisher's delay in seconds, or None if it is absent, negative or no number. It has no limit."""
    delay_s = details.get(DELAY)
    if type(delay_s) not in (int, float) or not 0 <= delay_s <= math.inf:  # type: ignore[operator]  # it is a number
        return None
    return delay_s
