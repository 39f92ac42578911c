"""Kill very many sessions of one user or role in portions (protocol rule 625).

Each node applies a `Kill` in one step, in which it also stores all retained testaments of those sessions.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from msgspec.structs import replace

from wampha.routing.ports import Ports
from wampha.routing.runtime.work import ENDS
from wampha.routing.sessions.session_updates import OnMatched, SessionUpdates
from wampha.state.apply_sessions import matching, matching_lost
from wampha.state.session_table import LostSession, SessionRow, SessionTable
from wampha.state.session_updates import SESSION, Kill

# Both count sessions and their testaments together.
WHOLE_KILL_ROWS: Final = 10_000  # one log entry may end so many, in up to 130 ms
PORTION_ROWS: Final = 2000


def selected(kill: Kill, table: SessionTable) -> list[int]:
    """Return the ids of the sessions that a kill would end now, including the resumable ones of dead nodes."""
    rows: list[SessionRow | LostSession] = [*matching(kill, table), *matching_lost(kill, table)]
    return [row.id for row in rows if row.id != kill.spared]


def is_large(sessions: list[int], table: SessionTable) -> bool:
    return len(sessions) > WHOLE_KILL_ROWS or sum(_rows_of(each, table) for each in sessions) > WHOLE_KILL_ROWS


def _rows_of(session: int, table: SessionTable) -> int:
    return 1 + len(table.testaments(session).all())


class LargeKill:
    """A kill that names its sessions one by one. It ends none that joins after its creation."""

    def __init__(
        self, ports: Ports, session_updates: SessionUpdates, kill: Kill, sessions: list[int], done: OnMatched
    ) -> None:
        """`done` gets the ids of the killed sessions, or None if the cluster has not confirmed a portion in time."""
        self._ledger: Final = ports.ledger
        self._work: Final = ports.work
        self._session_updates: Final = session_updates
        self._kill: Final = kill
        self._left: Final = deque(sessions)
        self._killed: Final[list[int]] = []
        self._done: Final = done
        self._undecided = 0  # kills of the current portion
        self._has_failed = False

    def propose_portion(self) -> None:
        kills = [replace(self._kill, of=SESSION, value=session) for session in self._take_portion()]
        self._undecided = len(kills)
        *others, last = kills
        with self._session_updates.withheld():  # otherwise each could get a log entry of its own
            for kill in others:
                self._session_updates.report_now(kill, self._on_decided)
        self._session_updates.report_now(last, self._on_decided)

    def _take_portion(self) -> list[int]:
        table = self._ledger.tables.session_table
        portion = []
        rows = 0
        while self._left and rows < PORTION_ROWS:
            portion.append(self._left.popleft())
            rows += _rows_of(portion[-1], table)
        return portion

    def _on_decided(self, killed: tuple[int, ...] | None) -> None:
        self._undecided -= 1
        if killed is None:
            self._has_failed = True
        else:
            self._killed.extend(killed)
        if self._undecided:
            return
        if self._has_failed:
            self._done(None)
        elif self._left:
            self._work.call(ENDS, self.propose_portion)  # it follows the ends of this portion's local sessions
        else:
            self._done(tuple(self._killed))
