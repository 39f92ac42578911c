"""Keeps a node's recent events for the dashboard: elections, lifecycle changes, and members joining or leaving."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from wampha.routing.ports import Clock

EVENTS_MAX: Final = 40


class RecentEvents:
    """The last `EVENTS_MAX` events, oldest first."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._events: Final[deque[dict[str, Any]]] = deque(maxlen=EVENTS_MAX)

    def add(self, kind: str, **fields: Any) -> None:
        """Record an event with the current wall-clock time."""
        self._events.append({"at_ms": self._clock.wall_ms(), "kind": kind, **fields})

    def events(self) -> list[dict[str, Any]]:
        return list(self._events)
