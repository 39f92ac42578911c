"""The counters and problems of this uplink."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final


class Status:
    """All that the node shows about this process."""

    def __init__(self) -> None:
        self.counts: Final = Counter[str]()
        self.backlogs: Final[dict[str, Callable[[], tuple[int, float]]]] = {}  # route -> its bytes, and their age
        self.problems: Final[dict[tuple[str, str], str]] = {}  # kind and subject -> message
        self.lines: Final[dict[str, bool]] = {}  # a connection to the other site -> True while it has a session
        self.is_ready = False

    def report(self, kind: str, subject: str, message: str | None) -> None:
        """Set a problem, and log it once. None clears it."""
        if message is None:
            self.problems.pop((kind, subject), None)
        elif self.problems.get((kind, subject)) != message:
            self.problems[kind, subject] = message
            print(f"{subject}: {message}", flush=True)

    def on_line(self, name: str, is_up: bool) -> None:
        self.lines[name] = is_up

    def on_ready(self) -> None:
        """Note that a predecessor may stop."""
        self.is_ready = True
