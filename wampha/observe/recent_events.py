"""Recent events of a node, for people who look at it now: elections, stages, members that came and went."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from wampha.routing.ports import Clock

EVENTS_MAX: Final = 40


class RecentEvents:
    """The last events, oldest first."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._events: Final[deque[dict[str, Any]]] = deque(maxlen=EVENTS_MAX)

    def add(self, kind: str, **fields: Any) -> None:
        """Note that something of this kind has happened now."""
        self._events.append({"at_ms": self._clock.wall_ms(), "kind": kind, **fields})

    def events(self) -> list[dict[str, Any]]:
        """All that are remembered."""
        return list(self._events)
