"""The reports that a forwarder's process sends to its node, as marked lines on its standard output.

The output also works after the process has left its realm, and while it is connected to another router.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

REPORTS: Final = "WAMPHA_REPORTS"  # the node sets this environment variable if it reads reports
MARK: Final = b"\x1e"  # begins a report's line, as in RFC 7464


class Progress(msgspec.Struct, frozen=True, tag=True):
    """The state of a forwarder. It replaces the earlier one."""

    is_subscribed: bool = False  # to all its topics
    queued: int = 0  # events that no server has accepted yet
    failure: str = ""  # names a server whose requests keep failing, and the cause


class Dropped(msgspec.Struct, frozen=True, tag=True):
    """The events that a forwarder has dropped for one URL and reason, since its last report about them."""

    url: str  # without secrets
    reason: str  # a constant, such as "full"
    cause: str
    count: int


Report = Progress | Dropped


def line_of(report: msgspec.Struct) -> bytes:
    return MARK + msgspec.json.encode(report) + b"\n"


def report_in(line: bytes, kinds: Any = Report) -> Any:
    """Return the report of the type `kinds` in a line of output, or None for an ordinary line."""
    if not line.startswith(MARK):
        return None
    try:
        return msgspec.json.decode(line.removeprefix(MARK), type=kinds)
    except msgspec.DecodeError:  # the process was killed within the line
        return None
