"""Defines what a stored job's details say about its next attempt (protocol rules 326, 329).

A note is the text of the detail `_error`, which every release since 0.10.0 stores and hides from workers. A publisher
can set that detail too, and subscribers get it. So its node marks that value, which then never counts as a note.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Mapping
from typing import Annotated, Any, Final

import msgspec

from wampha.state.apply_jobs import ERROR

DELAY: Final = "_delay_s"  # the publisher's option, which the event has as a detail
PUBLISHERS_ERROR: Final = "x_error_crc"  # the checksum of a publisher's `_error`; no client can set such a detail
_PREFIX: Final = " "  # no error starts with it, because no URI does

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

    def text(self) -> str:
        return _PREFIX + msgspec.json.encode(self).decode()


_decode: Final = msgspec.json.Decoder(JobNote).decode


def with_marked_error(details: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the details to store for a new job. The mark stops matching once the router replaces `_error`."""
    error = details.get(ERROR)
    return {**details, PUBLISHERS_ERROR: _checksum(error)} if type(error) is str else details


def routers_error(details: Mapping[str, Any]) -> str | None:
    """Return a stored job's detail `_error` if the router has written it."""
    error = details.get(ERROR)
    if type(error) is not str or details.get(PUBLISHERS_ERROR) == _checksum(error):
        return None
    return error


def run_now_note(details: Mapping[str, Any]) -> str:
    """Return the note that ends the delay or pause of a job with these details. It differs from the publisher's."""
    text = JobNote().text()
    return f"{text} " if details.get(PUBLISHERS_ERROR) == _checksum(text) else text


def _checksum(text: str) -> int:
    return zlib.crc32(text.encode())


def note_in(error: str) -> JobNote:
    """Return the note in the result of `routers_error`. It is empty for a repeated failed job."""
    if not error.startswith(_PREFIX):
        return JobNote()
    try:
        return _decode(error)
    except (ValueError, RecursionError):
        return JobNote()


def delay_in(details: Mapping[str, Any]) -> float | None:
    """Return the publisher's delay in seconds, or None if it is absent, negative or no number. It has no limit."""
    delay_s = details.get(DELAY)
    if type(delay_s) not in (int, float) or not 0 <= delay_s <= math.inf:  # type: ignore[operator]  # it is a number
        return None
    return delay_s
