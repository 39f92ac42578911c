"""Order of meta events: a session's own events come before its testament and its on_leave, on other nodes too.

Events travel over the data link, the end of their session through the log. So a home node sends a mark behind its
events when it reports an end, and who applies the report tells nobody of it before the mark has come; for a second at
most, or a node whose link is down would keep all others from hearing of anything.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.routing.ports import Cancellable, Ports
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.state.changes import Change, SessionLeft, TestamentsDue
from wampha.state.commands import Owner

PATIENCE_S: Final = 1.0


class MetaEventPublisher(Protocol):
    def publish_pending(self) -> None:
        """Publish the queued meta events. The fence calls this when it may have stopped holding one."""


class EventFence:
    """How far the events of each node have come."""

    def __init__(self, ports: Ports, *, publisher: MetaEventPublisher) -> None:
        self._ledger: Final = ports.ledger
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self._publisher: Final = publisher
        self._event_fence: Final[
            dict[Owner, int]
        ] = {}  # incarnation -> the report before which all its events are here
        self._timer: Cancellable | None = None
        self._awaited: Owner | None = None  # for whose mark it runs; those of others do not begin it anew

    def holds(self, change: Change) -> bool:
        """Whether this change, the first one that is untold, must wait."""
        if not isinstance(change, SessionLeft | TestamentsDue) or not change.report:
            return False
        owner = change.member.owner
        tables = self._ledger.tables
        if owner == self._ledger.owner or owner not in tables.up or self._event_fence.get(owner, 0) >= change.report:
            return False
        if self._timer is None:
            self._awaited = owner
            self._timer = StallTolerantTimer(self._clock, PATIENCE_S, self._give_up, owner)
        return True

    def came(self, owner: Owner, number: int) -> None:
        """The mark of a report."""
        self._event_fence[owner] = max(number, self._event_fence.get(owner, 0))
        if owner == self._awaited:
            self._forget_timer()
        self._publisher.publish_pending()

    def gone(self, owner: Owner) -> None:
        """The incarnation is dead: what it sent has come, or never will."""
        self._event_fence.pop(owner, None)
        if owner == self._awaited:
            self._forget_timer()

    def reset(self) -> None:
        """Nobody is left to be told."""
        self._event_fence.clear()
        self._forget_timer()

    def _give_up(self, owner: Owner) -> None:
        """Wait for no mark of what it has reported by now: while a link is broken, reports come faster than that."""
        self._counters.add("marks_missed")
        self.came(owner, self._ledger.tables.session_table.reported(owner).number)

    def _forget_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
