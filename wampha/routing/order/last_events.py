"""Keep a session's events ahead of its testaments and its `on_leave` event, on all nodes.

Events go straight from node to node, but the end of a session goes through the replicated log. So the session's node
sends a marker after its events whenever it writes ended sessions to the log. Other nodes delay the meta events of those
sessions until the marker arrives. They wait one second at most, or a broken link would block all meta events.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.base.clock import Cancellable
from wampha.base.stall_tolerant_timer import StallTolerantTimer
from wampha.routing.ports import Ports
from wampha.state.changes import Change, SessionLeft, TestamentsDue
from wampha.state.commands import Incarnation

MARK_TIMEOUT_S: Final = 1.0


class MetaEventPublisher(Protocol):
    def publish_pending(self) -> None:
        """Publish the queued meta events. `LastEvents` calls this when the first one may no longer have to wait."""


class LastEvents:
    """Delays the meta events about a session's end until the session's own events have arrived from its node."""

    def __init__(self, ports: Ports, *, publisher: MetaEventPublisher) -> None:
        self._ledger: Final = ports.ledger
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self._publisher: Final = publisher
        self._marks: Final[dict[Incarnation, int]] = {}  # incarnation -> report number of its last mark
        self._timer: Cancellable | None = None
        self._awaited: Incarnation | None = None  # the node that the timer waits for; other marks leave it running

    def holds(self, change: Change) -> bool:
        """Return True if the `on_leave` event or testaments of another node's session must not be published yet.

        They wait until the last events that the session published have arrived here. The first such wait starts a
        timeout.
        """
        if not isinstance(change, SessionLeft | TestamentsDue) or not change.report:
            return False
        home = change.member.owner
        tables = self._ledger.tables
        if home == self._ledger.incarnation or home not in tables.up or self._marks.get(home, 0) >= change.report:
            return False
        if self._timer is None:
            self._awaited = home
            self._timer = StallTolerantTimer(self._clock, MARK_TIMEOUT_S, self._give_up, home)
        return True

    def on_mark(self, home: Incarnation, number: int) -> None:
        """Record a marker from node `home`, and publish the meta events that waited for it.

        The marker proves that all events have arrived that the node sent before its batch `number` of session updates.
        """
        self._marks[home] = max(number, self._marks.get(home, 0))
        if home == self._awaited:
            self._cancel_timer()
        self._publisher.publish_pending()

    def on_node_gone(self, home: Incarnation) -> None:
        self._marks.pop(home, None)
        if home == self._awaited:
            self._cancel_timer()

    def reset(self) -> None:
        self._marks.clear()
        self._cancel_timer()

    def _give_up(self, home: Incarnation) -> None:
        """Publish the delayed meta events of all sessions that ended on node `home`, since its marker timed out.

        One timeout covers all of them. Otherwise the timeouts would add up on a broken link.
        """
        self._counters.add("marks_missed")
        self.on_mark(home, self._ledger.tables.session_table.reported(home).number)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
