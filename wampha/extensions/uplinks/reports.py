"""The reports that an uplink's process prints for its node. `wampha/components/reports.py` has the format."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

# The name of a count in the process -> the node's counter.
COUNTER_OF: Final = {
    "events": "uplink_events",
    "stored_events": "uplink_stored_events",
    "events_dropped": "uplink_events_dropped",
    "gaps": "uplink_gaps",
    "calls_failed": "uplink_calls_failed",
}

Kind = Literal["down", "refused", "gap", "dropped"]
LOSSES: Final = ("gap", "dropped")  # the kinds that describe a past loss, and not a present state


class Progress(msgspec.Struct, frozen=True, tag=True):
    """The state of an uplink's process. It replaces the earlier one."""

    is_ready: bool = False  # it has taken over, so its predecessor may stop
    is_up: bool = False  # all its connections to the other site are open
    backlog_bytes: int = 0
    backlog_age_s: float = 0.0  # of the oldest event that waits for the line
    counts: dict[str, int] = {}  # since the process started


class Trouble(msgspec.Struct, frozen=True, tag=True):
    """A problem of an uplink. It replaces the earlier one with the same kind and subject."""

    kind: Kind
    subject: str
    message: str | None  # None if the problem has ended


Report = Progress | Trouble
