"""Count what became of the messages in a trial of `failover.py`."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import floor
from typing import Final

STEP_S: Final = 0.25  # of a plot


@dataclass
class Message:
    """An event or a call. A call arrives when its caller has the result."""

    sent_at: float
    arrivals: list[float] = field(default_factory=list)
    has_failed: bool = False  # its sender got an error or a timeout at least once


@dataclass
class Tally:
    """The messages of one kind. A message's number is its index."""

    messages: list[Message] = field(default_factory=list)

    def lost(self) -> int:
        return sum(not each.arrivals for each in self.messages)

    def to_retry(self) -> int:
        """Count the messages that their sender would have to send again: after an error, or because none arrived."""
        return sum(each.has_failed or not each.arrivals for each in self.messages)

    def duplicated(self) -> int:
        return sum(len(each.arrivals) > 1 for each in self.messages)

    def longest_wait_s(self) -> float:
        """Return the longest time from a message's first attempt to its first arrival."""
        return max(each.arrivals[0] - each.sent_at for each in self.messages if each.arrivals)

    def waits(self, failed_at: float) -> list[tuple[float, float]]:
        """Return the start of each step, relative to the failure, and the longest wait of a message sent in it."""
        longest: dict[float, float] = {}  # step -> wait
        for each in self.messages:
            if each.arrivals:
                step = _step(each.sent_at - failed_at)
                longest[step] = max(longest.get(step, 0), round(each.arrivals[0] - each.sent_at, 2))
        return sorted(longest.items())

    def losses(self, failed_at: float) -> list[tuple[float, float, str]]:
        """Return the steps in which a lost message was sent, as the spans of a plot."""
        steps = {_step(each.sent_at - failed_at) for each in self.messages if not each.arrivals}
        return [(step, step + STEP_S, "lost") for step in sorted(steps)]


def _step(seconds: float) -> float:
    return floor(seconds / STEP_S) * STEP_S
