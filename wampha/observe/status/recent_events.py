"""Keeps a node's recent events for the dashboard: elections, lifecycle changes, and members joining or leaving."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final

from wampha.base.clock import Clock

EVENTS_MAX: Final = 40


class RecentEvents:
    """The last `EVENTS_MAX` cluster events that this node saw, such as elections, oldest first."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._events: Final[deque[dict[str, Any]]] = deque(maxlen=EVENTS_MAX)
        self._watchers: Final[list[Callable[[Mapping[str, Any]], None]]] = []

    def watch(self, callback: Callable[[Mapping[str, Any]], None]) -> None:
        """Call `callback` with each cluster event, such as an election, that is added from now on."""
        self._watchers.append(callback)

    def add(self, kind: str, **fields: Any) -> None:
        """Record a cluster event, such as an election, with the wall-clock time. Pass it to the `watch` callbacks."""
        self._events.append({"at_ms": self._clock.wall_ms(), "kind": kind, **fields})
        for callback in self._watchers:
            callback(self._events[-1])

    def events(self) -> list[dict[str, Any]]:
        return list(self._events)
