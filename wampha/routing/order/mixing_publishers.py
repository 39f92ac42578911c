"""Name the sessions whose stored events wait for a slow link, because they follow plain events (rules 102, 109).

Only the application can avoid these waits, so the status must say which program to change.
"""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol

from wampha.base.disruptions import Identity, Reason, User
from wampha.names.workers import node_of
from wampha.routing.order.log_delivery import LogDelivery
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part

_NOTICED_S: Final = 1.0  # a healthy link needs a fraction of this; a longer wait counts once in each such period
_MIXED_EVENTS: Final = Reason(
    "mixed_events_waiting",
    "stored events waited for a slow data link, because a session publishes both plain and stored events",
    "publish the stored events through a separate session",
)


class Publisher(Identity, Protocol):
    """The fields of a `Session` that the status shows."""

    @property
    def id(self) -> int: ...


class _Wait(NamedTuple):
    topic: str  # of the stored event
    began_at: float


class MixingPublishers(Part):
    """Counts a disruption for each second in which a stored event waits for its session's plain events."""

    def __init__(self, ports: Ports, *, log_delivery: LogDelivery) -> None:
        self._waits: Final[dict[Publisher, _Wait]] = {}  # publisher -> its wait before the log, oldest first
        self._log_delivery: Final = log_delivery
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._problems: Final = ports.counters.problems
        self._counted_at = ports.clock.now()

    def begin_wait(self, publisher: Publisher, topic: str) -> None:
        """Note that a stored event cannot enter the log until other nodes have got its publisher's plain events."""
        self._waits[publisher] = _Wait(topic, self._clock.now())

    def end_wait(self, publisher: Publisher) -> None:
        self._waits.pop(publisher, None)

    def reset(self) -> None:
        self._waits.clear()

    stop = reset

    def ticked(self) -> None:
        now = self._clock.now()
        if now - self._counted_at >= _NOTICED_S:
            self._counted_at = now
            self._count_wait_before_log(now)
            self._count_wait_in_log(now)

    def _count_wait_before_log(self, now: float) -> None:
        """Count only the longest wait, because a whole fleet of devices may wait."""
        if not self._waits:
            return
        publisher, wait = next(iter(self._waits.items()))
        if now - wait.began_at >= _NOTICED_S:
            node = node_of(self._ledger.incarnation.name)
            cause = f"session {publisher.id} on {node} delayed its own later events, and all who await them"
            self._problems.count(_MIXED_EVENTS, publisher, wait.topic, cause)

    def _count_wait_in_log(self, now: float) -> None:
        blocker = self._log_delivery.blocker()
        if blocker is None or now - blocker.applied_at < _NOTICED_S:
            return
        event = blocker.event
        row = self._ledger.tables.session_table.within(blocker.realm).get(event.publisher)
        user = User(blocker.realm, row.authid if row else "")  # the session may have ended
        node = node_of(blocker.source.name)
        own = node_of(self._ledger.incarnation.name)
        cause = f"session {event.publisher} on {node} delayed the stored events of all sessions on {own}"
        self._problems.count(_MIXED_EVENTS, user, event.topic, cause)
