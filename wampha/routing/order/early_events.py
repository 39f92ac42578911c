"""Make a stored event wait for its turn if it entered the log before its session's earlier messages were sent.

A session that alternates stored events with results or plain events would otherwise need one commit for each (protocol
rule 109). The publisher's node knows when the turn has come. Other nodes learn that from its markers, which follow
those messages on the link. If the messages are only calls and results, a node does not wait for an overdue link.

Testaments that are delivered from the log wait here too, until the marker of their session's end has arrived (rule
153).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from wampha.routing.order.last_events import MARK_TIMEOUT_S
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import LINK_DECIDED_S
from wampha.state.changes import EventsStored
from wampha.state.commands import Incarnation
from wampha.state.stored_event import PLACES, position_at

_WAIT_MAX_S: Final = LINK_DECIDED_S  # a gap or the node's death ends the wait earlier

HasTurn = Callable[[], bool]


class EarlyEventWaits:
    """The applied events that wait for their turn."""

    def __init__(self, ports: Ports) -> None:
        self.waiting: Final[deque[tuple[int, Incarnation]]] = deque()  # (position, the publisher's node), in log order
        self.own: Final[dict[int, HasTurn]] = {}  # by position, for this node's publishers
        # position -> the publisher's node, for the waiting events of other nodes that follow only calls and results
        self._behind_calls: Final[dict[int, Incarnation]] = {}
        self.overdue: Final[set[Incarnation]] = set()  # the nodes whose data links are late; `LinkOrder` decides that
        self.overdue_position = 0  # another node has long passed it, so all markers up to it count as overdue
        self._unreachable: Final[dict[Incarnation, int]] = {}  # node -> position up to which its markers are overdue
        self._passed: Final[dict[Incarnation, int]] = {}  # node -> position up to which its events have had their turn
        # node -> this node's incarnation that has lost its marker
        self._given_up: Final[dict[Incarnation, Incarnation]] = {}
        self._reports: Final[dict[int, int]] = {}  # position of a waiting testament -> the report that made it due
        self._reported: Final[dict[Incarnation, int]] = {}  # node -> the last report whose marker has arrived
        self._node: Final = ports.node
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._deadline = math.inf  # of the first waiting event, once it is next
        self._last_remote = 0  # the position of the last early event of another node
        self.own_follow = 0  # this node's early events follow another node's early event at this position

    def add(self, entry: EventsStored) -> None:
        if self._ledger.tables.up.get(self._ledger.incarnation, math.inf) < entry.index:  # otherwise no marker comes
            self.waiting.extend((position_at(entry.index, place), entry.owner) for place in sorted(entry.early))
            if entry.early and entry.owner == self._ledger.incarnation:
                self.own_follow = self._last_remote
            elif entry.early:
                self._last_remote = self.waiting[-1][0]
                for place in entry.behind_calls:
                    self._behind_calls[position_at(entry.index, place)] = entry.owner
            if entry.report:
                first = position_at(entry.index, min(entry.events[0][1].place, PLACES - 1))
                self.waiting.append((first, entry.owner))
                self._reports[first] = entry.report

    def on_reported(self, source: Incarnation, number: int) -> None:
        """Record that all events have arrived that the node `source` sent before its report `number`."""
        self._reported[source] = number

    def on_marker(self, source: Incarnation, position: int) -> None:
        """Record that the node `source` has delivered the events up to `position`, and sent all that precedes them."""
        self._passed[source] = max(self._passed.get(source, 0), position)
        self._given_up.pop(source, None)

    def give_up(self, source: Incarnation) -> None:
        """Wait for no event of this node until its next marker, because its link has lost messages.

        Only a member can have lost a marker. A fenced node reports all links as lost, and rejoins as a new incarnation.
        """
        if self._ledger.incarnation in self._ledger.tables.up:
            self._given_up[source] = self._ledger.incarnation

    def on_unreachable(self, source: Incarnation) -> None:
        """Let the applied events of `source` pass its calls and results, because its link has refused a probe."""
        self._unreachable[source] = position_at(self._ledger.applied)

    def members_changed(self) -> None:
        for known in (self._unreachable, self._passed, self._given_up, self._reported):
            for source in list(filter(self._ledger.tables.is_dead, known)):
                del known[source]

    def holds(self, position: int) -> bool:
        """Return True if the event at this position must wait. All earlier events must have been delivered."""
        waiting = self.waiting
        while waiting and waiting[0][0] <= position:
            first, source = waiting[0]
            if first == position and not self._has_turn(first, source):
                now = self._clock.now()
                self._deadline = min(self._deadline, now + (MARK_TIMEOUT_S if first in self._reports else _WAIT_MAX_S))
                if now < self._deadline:
                    return True
                self._counters.add("order_waits_expired")
                self.give_up(source)
            waiting.popleft()
            self.own.pop(first, None)
            self._behind_calls.pop(first, None)
            self._reports.pop(first, None)
            self._deadline = math.inf
        return False

    def awaited_publisher_node(self) -> Incarnation | None:
        """Return the other node whose early event `holds` delays now, unless it follows only calls and results."""
        if self._deadline == math.inf:
            return None
        position, source = self.waiting[0]
        if source == self._ledger.incarnation or position in self._reports or position in self._behind_calls:
            return None
        return source

    def missing_markers(self) -> dict[Incarnation, int]:
        """Return, by node, the position of the first event that lacks its marker and follows only calls and results."""
        missing: dict[Incarnation, int] = {}
        for position, source in self._behind_calls.items():
            if self._passed.get(source, 0) < position:
                missing.setdefault(source, position)
        return missing

    def furthest_marker(self) -> int:
        """Return the highest position that another node is known to have delivered."""
        return max(self._passed.values(), default=0)

    def clear(self) -> None:
        """Forget the waiting events, because they are delivered or dropped."""
        self.waiting.clear()
        self.own.clear()
        self._behind_calls.clear()
        self.overdue_position = 0
        self._unreachable.clear()
        self._reports.clear()
        self._deadline = math.inf
        self._last_remote = 0
        self.own_follow = 0

    def _has_turn(self, position: int, source: Incarnation) -> bool:
        if source == self._ledger.incarnation:
            return position not in self.own or self.own[position]()
        report = self._reports.get(position)
        if report and (self._reported.get(source, 0) >= report or not self._node.is_linked(source.name)):
            return True
        if self._passed.get(source, 0) >= position or self._given_up.get(source) == self._ledger.incarnation:
            return True
        if position in self._behind_calls and self._is_marker_overdue(position, source):
            return True
        return source not in self._ledger.tables.up

    def _is_marker_overdue(self, position: int, source: Incarnation) -> bool:
        return source in self.overdue or position <= max(self.overdue_position, self._unreachable.get(source, 0))
