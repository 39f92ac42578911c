"""Decide whether a fault or an announced gap explains a lost message or an ended session."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator

from tests.checkers.history import ENDED, KILLED, LEFT, NO_SUCH_ROLE, SENT_AWAY, VANISHED, Ending, Fault, History
from tests.checkers.rights import Rights

RECOVERY_S = 6.0  # recovery time after a fault: D, or an election and the start of a new cluster
NOTICE_S = 4.0  # longest time for a running node to detect a lost link: 2.5 s of silence, plus a margin
DEATH_S = 4.5  # silence after which a node may be declared dead: D on a fast clock
BLAME_S = 15.0  # a fault may end sessions this long after its end, because founding a cluster is slow


class Excuses:
    """Looks up a history's faults and gaps by the nodes and clients that they affect."""

    def __init__(self, history: History, *, gaps_excuse: bool = True) -> None:
        """Set `gaps_excuse` to False if even an announced gap must not excuse a lost message."""
        self._gaps_excuse = gaps_excuse
        self.faults = sorted(history.faults, key=lambda fault: fault.begin)
        self.endings = {ending.session: ending for ending in history.endings}
        self.rights = Rights(history)
        self._foundings = history.foundings
        self._over = {
            **dict(self._kills(history)),
            **dict(self._expulsions(history)),
            **dict(self._deaths(history)),
        }
        self._gaps: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
        self.skipped = skipped_events(history) if gaps_excuse else set()
        for gap in (each for each in history.gaps if each.skipped is None):
            self._gaps[gap.source, gap.target].append((gap.begin, gap.end))
        self._touching: dict[tuple[str, ...], list[Fault]] = {}

    # ---- faults

    def touching(self, *whom: str) -> list[Fault]:
        """Return the faults of these nodes and clients, and of the links between them, sorted by start time."""
        found = self._touching.get(whom)
        if found is None:
            found = self._touching[whom] = [fault for fault in self.faults if touches(fault, whom)]
        return found

    def settled(self, time: float, faults: Iterable[Fault], patience_s: float = 1.0) -> float:
        """Return the deadline for something that started at `time`: `patience_s` later, extended by any faults."""
        limit = time + patience_s
        for fault in faults:
            if fault.end + RECOVERY_S < time:
                continue
            if fault.begin > limit:
                break
            limit = max(limit, fault.end + RECOVERY_S)
        return limit

    def disturbed_s(self, begin: float, end: float) -> float:
        """Return the seconds between `begin` and `end` in which any fault was active."""
        total, covered = 0.0, begin
        for fault in self.faults:
            until = min(fault.end, end)
            total += max(0.0, until - max(fault.begin, covered))
            covered = max(covered, until)
        return total

    def any_fault(self, begin: float, end: float) -> bool:
        """Return True if any fault was active between `begin` and `end`."""
        return any(fault.begin <= end and fault.end >= begin for fault in self.faults)

    def node_died(self, node: str, begin: float, end: float) -> bool:
        """Return True if the node may have been declared dead in that period, which loses its unsent messages.

        The evidence is a session on the node that ended involuntarily, or a fault that lasted long enough.
        """
        shown = any(
            ending.node == node
            and begin <= ending.time <= end
            and self.involuntary(ending.session)
            and ending.reason != NO_SUCH_ROLE
            and not self.sent_away(ending)
            for ending in self.endings.values()
        )
        faults = (fault for fault in self.touching(node) if fault.begin <= end and fault.end >= begin)
        return shown or any(fault.end - fault.begin >= DEATH_S for fault in faults)

    def sent_away(self, ending: Ending) -> bool:
        """Return True if a clean shutdown drained this session. Such a node sends all its queued data first."""
        if ending.reason != SENT_AWAY:
            return False
        near = [
            fault
            for fault in self.faults
            if fault.begin <= ending.time + BLAME_S
            and fault.end >= ending.time - BLAME_S
            and _concerns(fault, ending.node)
        ]
        return any(fault.begin <= ending.time for fault in near) and all(fault.kind == "leave" for fault in near)

    # ---- gaps

    def gap(self, source: str, target: str, begin: float, end: float) -> bool:
        """Return True if either node announced lost messages from `source` to `target` around that time."""
        if not self._gaps_excuse:
            return False
        return any(
            back >= begin and lost - NOTICE_S - self._both_still_s(source, target, begin, lost) <= end
            for lost, back in self._gaps[source, target]
        )

    def _both_still_s(self, one: str, two: str, begin: float, end: float) -> float:
        """Return the shorter of the two nodes' pause times, which delays the detection of a lost link."""
        if end - NOTICE_S <= begin:
            return 0.0
        return min(self._still_s(node, begin, end) for node in (one, two))

    def _still_s(self, node: str, begin: float, end: float) -> float:
        stops = (fault for fault in self.touching(node) if fault.kind == "stop")
        return sum(max(0.0, min(stop.end, end) - max(stop.begin, begin)) for stop in stops)

    # ---- sessions

    def end(self, session: int) -> float:
        """Return the time at which the client saw its session end."""
        ending = self.endings.get(session)
        return math.inf if ending is None else ending.time

    def over(self, session: int) -> float:
        """Return the time at which the session really ended, which may be long before its client noticed."""
        return self._over.get(session, self.end(session))

    def _kills(self, history: History) -> Iterator[tuple[int, float]]:
        """Yield (session, time of the request) for each session that another client killed."""
        for kill in reversed(list(history.of("kill"))):
            ending = self.endings.get(kill.id)
            if ending is not None and ending.reason == KILLED and kill.invoke <= ending.time:
                yield kill.id, kill.invoke

    def _expulsions(self, history: History) -> Iterator[tuple[int, float]]:
        """Yield (session, time of the change) for each session that ended because a reload removed its role."""
        for join in history.of("join"):
            ending = self.endings.get(join.session)
            if ending is None or ending.reason != NO_SUCH_ROLE:
                continue
            reload = self.rights.expelled(join.session, join.node, join.invoke, ending.time)
            if reload is not None:
                yield join.session, max(reload.begin, join.invoke)

    def _deaths(self, history: History) -> Iterator[tuple[int, float]]:
        deaths = [fault for fault in self.faults if fault.kind in ("kill", "power")]
        for join in history.of("join"):
            end = self.end(join.session)
            joined = end if join.returned is None else join.returned
            died = (fault.begin for fault in deaths if join.node in fault.nodes and joined < fault.begin < end)
            first = next(died, None)
            if first is not None:
                yield join.session, first

    def held(self, session: int) -> float:
        """Return the latest time at which the node may have had the session.

        A client that stops reading leaves it open.
        """
        ending = self.endings.get(session)
        return self.end(session) if ending is None or ending.held_until is None else ending.held_until

    def doubtful_from(self, session: int, node: str, client: str, since: float) -> float:
        """Return the earliest time after `since` at which the cluster may have considered the session ended.

        A client of a paused or partitioned node cannot know that the cluster declared that node dead long ago.
        A new cluster ends the old one's sessions too, before their suspended nodes hear of it (protocol rule 55).
        """
        ending = self.endings.get(session)
        if ending is None:
            return math.inf
        earliest = ending.time - (BLAME_S if self.involuntary(session) else RECOVERY_S)
        blamed = [self._began(fault) for fault in self.touching(node, client) if fault.end >= earliest]
        blamed += [fault.begin for fault in self.faults if fault.end >= earliest and _on_a_link_of(fault, node)]
        blamed += [founding.time for founding in self._foundings if founding.time > max(since, earliest)]
        return max(since, min([self.over(session), *(begin for begin in blamed if begin <= ending.time)]))

    def _began(self, fault: Fault) -> float:
        """Return the start of a fault. A long drain is recorded in adjoining pieces, and starts with the first one.

        A callee may lose its registrations from the start of a drain, however long it then stays (protocol rule 122).
        """
        begin = fault.begin
        if fault.kind != "leave":
            return begin
        for earlier in reversed(self.faults):
            if earlier.kind == "leave" and earlier.nodes == fault.nodes and earlier.end == begin:
                begin = earlier.begin
        return begin

    def involuntary(self, session: int) -> Ending | None:
        """Return the session's ending, or None if the client or the test caused it."""
        ending = self.endings.get(session)
        return None if ending is None or ending.cause in (LEFT, VANISHED, ENDED) else ending


def touches(fault: Fault, whom: tuple[str, ...]) -> bool:
    """Return True if the fault affects one of these nodes or clients, or a link between two of them."""
    if any(each in whom for each in fault.nodes) or any(each in whom for each in fault.clients):
        return True
    return any(one in whom and two in whom for one, two in fault.links)


def _concerns(fault: Fault, node: str) -> bool:
    return node in fault.nodes or _on_a_link_of(fault, node)


def _on_a_link_of(fault: Fault, node: str) -> bool:
    return any(node in link for link in fault.links)


def skipped_events(history: History) -> set[tuple[object, ...]]:
    """Return (node, publisher, number) for the stored events that an announced snapshot has skipped (rule 106)."""
    return {(gap.target, *event) for gap in history.gaps for event in gap.skipped or ()}
