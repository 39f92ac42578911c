"""Publish a live session's retained event again, as a testament that is due at once (protocol rule 584).

The log ignores a testament of a session that has ended or moved. So no repeat can follow its session's own testament,
even if another node kills the session. An ordinary publication could, and the log has no conditional one.

A repeat also goes exactly where the testament before it has gone: into inboxes and an ordered topic's histories, but
into no other history, and into no job queue.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import msgspec

from wampha.base.disruptions import Reason
from wampha.messages.options import MQTT
from wampha.routing.meta.ordered_testaments import OrderedTestaments, sealed
from wampha.routing.order.kinds import MOOT, REPEAT, STORE
from wampha.routing.order.pipeline import Pipelines
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_updates import TOGETHER_BYTES_MAX, SessionUpdates
from wampha.routing.storage.retention import details_of, lists_of, payload_of
from wampha.state.apply_histories import PUBLICATION
from wampha.state.commands import KeptEvent
from wampha.state.session_updates import DETACHED, AnyFact, Bequeath, Detach, Flush, Testament
from wampha.state.stored_event import expiry_ms

_TOO_LARGE: Final = Reason(
    "retained_events_unrestored",
    "retained events of live sessions stayed replaced by another session's testament, because they were too large",
    "publish a smaller state on a topic that has a retained testament",
    repeats=1,
)


class StateRepeats:
    """Writes the repeats of this node's sessions to the log, in order with their other messages."""

    def __init__(
        self,
        ports: Ports,
        *,
        realms: Mapping[str, Realm],
        pipelines: Pipelines,
        updates: SessionUpdates,
        ordered: OrderedTestaments,
    ) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._ids: Final = ports.ids
        self._realms: Final = realms
        self._pipelines: Final = pipelines
        self._updates: Final = updates
        self._ordered: Final = ordered

    def in_turn(self, session: Session, action: Callable[[], None]) -> None:
        """Call `action` after the session's pending messages, possibly at once."""
        if not self._pipelines.delay(session, action, ignoring=MOOT):
            action()

    def is_ready(self, session: Session) -> bool:
        """Return True if the tables show the session on this node, with all its stored events and testaments."""
        if not session.open or session.moving or not self._ledger.serving():
            return False
        if session.id not in self._ledger.tables.session_table.owned(self._ledger.incarnation):
            return False
        is_storing = self._realms[session.realm].broker.unfinished.is_storing_for(session)
        return not (is_storing or self._updates.changes_testaments(session.id))

    def publish(self, session: Session, state: KeptEvent, done: Callable[[], None]) -> None:
        """Publish the event again, unless it has expired. Call this only in the turn of a session that `is_ready`.

        `done` may run at once. It never runs if this node stops or is declared dead first.
        """
        repeat = self._testament(session, state)
        if repeat is None:
            done()
            return
        facts = self._facts(session.id, repeat)
        if (size := len(msgspec.msgpack.encode(facts))) > TOGETHER_BYTES_MAX:
            cause = f"the event and the session's testaments have {size} bytes, and the limit is {TOGETHER_BYTES_MAX}"
            self._counters.problems.count(_TOO_LARGE, session, state.topic, cause)
            done()
            return
        self._counters.add("retained_events_restored")
        release = self._hold(session, done)
        self._updates.report_together(facts)
        on_applied = partial(self._on_applied, release)
        # The ledger gives a report's outcome before its changes.
        self._updates.after(partial(self._clock.call_soon, on_applied), soon=True)

    def _on_applied(self, release: Callable[[], None]) -> None:
        self._ledger.flush()
        self._ordered.when_delivered(release)

    def _hold(self, session: Session, done: Callable[[], None]) -> Callable[[], None]:
        """Make the session's move (STORE) and later messages (REPEAT) wait. Return the function that ends this."""
        steps = [self._pipelines.hold(session, kind) for kind in (STORE, REPEAT)]
        for step in steps:
            step.insist()

        def release() -> None:
            for step in steps:
                step.finish()
            done()

        return release

    def _facts(self, session: int, repeat: Testament) -> list[AnyFact]:
        """Return the updates that publish only `repeat`, and leave the session's testaments as they are."""
        detached = self._ledger.tables.session_table.testaments(session).detached
        return [
            Flush(session, DETACHED),
            Bequeath(session, DETACHED, repeat),
            Detach(session),
            *(Bequeath(session, DETACHED, each) for each in detached),
        ]

    def _testament(self, session: Session, state: KeptEvent) -> Testament | None:
        """Return the event as a testament with a new publication id, or None if it has expired."""
        details = details_of(state)
        details.pop(PUBLICATION, None)
        if (end_ms := expiry_ms(state)) != math.inf:
            left_s = math.floor((end_ms - self._ledger.time.now_ms()) / 1000)
            if left_s <= 0:
                return None
            details[MQTT] = {**details[MQTT], "message_expiry": left_s}
        if self._queues_testament(session, state.topic):
            details["_acknowledge"] = True
        options: dict[str, Any] = {**(lists_of(state) or {}), "exclude_me": not state.to_publisher, "retain": True}
        testament = Testament(self._ids.publication(), state.topic, payload_of(state), options, details)
        return sealed(testament) if self._realms[session.realm].retention.is_ordered(state.topic) else testament

    def _queues_testament(self, session: Session, topic: str) -> bool:
        """Return True if the session's testament on the topic enters inboxes, like that of its former session."""
        testaments = self._ledger.tables.session_table.testaments(session.id).retained()
        return any(each.topic == topic and each.details.get("_acknowledge") is True for each in testaments)
