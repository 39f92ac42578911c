"""Compute the number of sessions that each process should have (protocol rule 521).

The plan finds one level for all processes, within the sessions that each can give and the room that each has. So a
process either gives or takes sessions, and no session moves twice for one plan.

Only a process with over a tenth fewer sessions than the fullest giver takes any. Each move pauses a client, and a
smaller difference is not worth that.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from typing import Final, NamedTuple

_EMPTIER_SHARE: Final = 0.9  # a smaller difference is not worth the clients' pauses


class Load(NamedTuple):
    """The sessions of a process, and how many it can give and take."""

    sessions: int
    movable: int
    room: int

    def nearest_to(self, level: int) -> int:
        return max(self.sessions - self.movable, min(level, self.sessions + self.room))


def is_clearly_emptier(sessions: int, than: int) -> bool:
    """Return True if the first count is over a tenth smaller, and a move would not merely swap the two."""
    return sessions < _EMPTIER_SHARE * than and sessions + 1 < than


def goals_of(loads: Mapping[str, Load]) -> dict[str, int]:
    """Return the most even spread that moves to clearly emptier processes can give."""
    fullest = max((load.sessions for load in loads.values() if load.movable), default=0)
    limited = dict(loads)
    for name, load in loads.items():
        if not is_clearly_emptier(load.sessions, than=fullest):
            limited[name] = load._replace(room=0)
    return _level_out(limited)


def _level_out(loads: Mapping[str, Load]) -> dict[str, int]:
    def sessions_at(level: int) -> int:
        return sum(load.nearest_to(level) for load in loads.values())

    total = sum(load.sessions for load in loads.values())
    level = bisect_right(range(total + 1), total, key=sessions_at) - 1
    goals = {name: load.nearest_to(level) for name, load in loads.items()}
    # The fullest processes keep the remainder, because that saves moves.
    can_rise = [name for name, load in loads.items() if load.nearest_to(level + 1) > goals[name]]
    can_rise.sort(key=lambda name: loads[name].sessions, reverse=True)
    for name in can_rise[: total - sessions_at(level)]:
        goals[name] += 1
    return goals
