"""Find the states of live sessions that other sessions' testaments have replaced (protocol rules 583, 585).

A session's *state* is its retained event on a topic where it also has a retained testament, such as "online". A device
that reconnects can publish it before its old session ends. That session's "offline" would then stay for ever.

Each node keeps a note for each replaced state, so that a session that moves finds its note at the new node. A note is
valid as long as the topic still has the testament. The session's node publishes the state of a valid note again.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import attrs

from wampha.errors import AuthorizationFailed, AwaitingAuthorization, NotAuthorized
from wampha.routing.meta.ordered_testaments import OrderedTestaments
from wampha.routing.meta.state_repeats import StateRepeats
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Steps, Task, in_steps
from wampha.routing.sessions.session import Session
from wampha.routing.storage.store_conditions import StoreRequest
from wampha.state.apply_testaments import is_testament_key
from wampha.state.changes import TestamentRetained
from wampha.state.commands import EventToStore, ExtendedEventToStore, KeptEvent
from wampha.state.session_updates import CLEAR, Testament
from wampha.state.stored_event import Order, StoredEvent
from wampha.state.tables import Tables

_REVIEW_S: Final = 0.5  # between two checks of all notes
_AUTHORIZER_RETRY_S: Final = 5.0  # after the authorizer has failed


class _Topic(NamedTuple):
    realm: str
    uri: str


@attrs.define
class _Note:
    """A live session's state that a testament has replaced."""

    state: KeptEvent
    order: Order | None  # of the testament's retained event, or None if it has deleted the topic's events
    erased: int  # `EventTable.erased` at a time when the state was still stored
    retry_at: float = 0.0


class ReplacedStates(Part):
    """The notes of all sessions' replaced states. There is at most one for each retained testament."""

    def __init__(
        self, ports: Ports, *, sessions: Mapping[int, Session], repeats: StateRepeats, ordered: OrderedTestaments
    ) -> None:
        self.notes: Final[dict[_Topic, _Note]] = {}  # topic -> the state that it should have
        self._repeating: Final[set[_Topic]] = set()  # the topics whose repeat waits for its turn, or for the log
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._work: Final = ports.work
        self._sessions: Final = sessions
        self._repeats: Final = repeats
        self._ordered: Final = ordered
        self._review_at = 0.0

    # ---- following the log

    def applied(self, changes: Sequence[object]) -> None:
        topics = [self._on_testament(change) for change in changes if type(change) is TestamentRetained]
        self._review([topic for topic in topics if topic in self.notes])

    def _on_testament(self, change: TestamentRetained) -> _Topic:
        topic = _Topic(change.realm, change.topic)
        state = _last_state(self.notes.pop(topic, None), change.replaced)
        if state is not None and state.publisher != change.session and _has_testament(self._ledger.tables, state):
            self.notes[topic] = _Note(state, change.order, self._ledger.tables.kept.erased)
        return topic

    def reset(self) -> None:
        self.notes.clear()
        self._repeating.clear()

    stop = reset

    # ---- after a snapshot

    def recover(self, former: Tables, skipped: Iterable[StoreRequest]) -> None:
        """Note the local sessions' states that a snapshot shows as replaced. Called before any other part adopts it.

        `former` are the tables before the snapshot. `skipped` are this node's requests that only the snapshot has.
        """
        if not self._sessions:  # the task would keep `former` in memory until this node has a lease
            return
        published = {
            _Topic(each.realm, each.event.topic): each.event
            for each in skipped
            if isinstance(each, EventToStore) and each.retain and not _stores_testament(each)
        }
        pending = ((due.member.realm, due.testament.unsealed()) for due in self._ordered.pending.values())
        clearing = {_Topic(realm, each.topic) for realm, each in pending if _clears(each)}
        self._work.run_later(self, Task(self._recovering(former, dict(self.notes), published, clearing)))

    def _recovering(
        self, former: Tables, notes: dict[_Topic, _Note], published: dict[_Topic, KeptEvent], clearing: set[_Topic]
    ) -> Steps:
        """`clearing` collects the topics whose events a skipped testament may have deleted."""

        def find_clearing(session: int) -> None:
            present = self._ledger.tables.session_table.testaments(session).retained()
            for each in former.session_table.testaments(session).retained():
                if _clears(each) and each not in present:
                    clearing.add(_Topic(rows[session].realm, each.topic))

        def compare(session: Session) -> None:
            for testament in self._ledger.tables.session_table.testaments(session.id).retained():
                topic = _Topic(session.realm, testament.topic)
                state = published.get(topic) or _last_state(notes.get(topic), former.kept.newest_retained(*topic))
                if state is None or state.publisher != session.id or self._valid_note(topic) is not None:
                    continue
                newest = self._ledger.tables.kept.newest_retained(*topic)
                is_replaced = topic in clearing if newest is None else _may_be_others_testament(newest, state, former)
                if is_replaced:
                    self.notes[topic] = _Note(state, _order_of(newest), former.kept.erased)

        rows = former.session_table.copy()
        yield from in_steps(list(former.session_table.all_testaments()), find_clearing)
        yield from in_steps(list(self._sessions.values()), compare)

    # ---- comparing the notes with the tables

    def ticked(self) -> None:
        """Drop the outdated notes. Repeat the states that had to wait, or whose sessions have moved here."""
        if self.notes and self not in self._work and self._clock.now() >= self._review_at:
            self._review_at = self._clock.now() + _REVIEW_S
            self._review(list(self.notes))

    def _review(self, topics: Sequence[_Topic]) -> None:
        if topics:
            self._work.run_later(self, Task(in_steps(topics, self._begin)))

    def _valid_note(self, topic: _Topic) -> _Note | None:
        """Return the topic's note. Drop it instead if the topic has changed since, or its session has no testament."""
        self._ledger.flush()
        note = self.notes.get(topic)
        if note is None:
            return None
        kept = self._ledger.tables.kept
        is_erased = kept.erased != note.erased and kept.was_erased_last(topic.realm)
        is_unchanged = _order_of(kept.newest_retained(*topic)) == note.order and not is_erased
        if is_unchanged and _has_testament(self._ledger.tables, note.state):
            return note
        del self.notes[topic]
        return None

    def _begin(self, topic: _Topic) -> None:
        note = self._valid_note(topic)
        if note is None or topic in self._repeating or self._clock.now() < note.retry_at:
            return
        session = self._sessions.get(note.state.publisher)
        if session is not None:
            self._repeating.add(topic)
            self._repeats.in_turn(session, partial(self._repeat, session, topic))

    def _repeat(self, session: Session, topic: _Topic) -> None:
        """Repeat the topic's state in its session's turn, or leave that to the next review."""
        self._repeating.discard(topic)
        note = self._valid_note(topic)
        if note is None or note.state.publisher != session.id or not self._repeats.is_ready(session):
            return
        try:
            session.permissions.require("publish", topic.uri, {"retain": True})
        except AwaitingAuthorization as awaiting:
            awaiting.awaited.then(partial(self._review, (topic,)))
        except AuthorizationFailed:
            note.retry_at = self._clock.now() + _AUTHORIZER_RETRY_S
        except NotAuthorized:
            del self.notes[topic]
        else:
            self._repeating.add(topic)
            self._repeats.publish(session, note.state, partial(self._on_repeated, topic, note))

    def _on_repeated(self, topic: _Topic, note: _Note) -> None:
        """Finish a repeat. Its note is still there if the state has expired, or could not be stored."""
        self._repeating.discard(topic)
        if self.notes.get(topic) is note:
            del self.notes[topic]
        elif topic in self.notes:
            self._review((topic,))


def _last_state(note: _Note | None, newest: StoredEvent | None) -> KeptEvent | None:
    """Return a topic's newest retained event, or the state behind it if that event is the note's testament."""
    if note is not None and note.order == _order_of(newest):
        return note.state
    return None if newest is None else newest.event


def _order_of(stored: StoredEvent | None) -> Order | None:
    return None if stored is None else stored.order


def _has_testament(tables: Tables, event: KeptEvent) -> bool:
    """Return True if the event's session is alive, and has a retained testament on the event's topic."""
    return any(each.topic == event.topic for each in tables.session_table.testaments(event.publisher).retained())


def _clears(testament: Testament) -> bool:
    return testament.is_retained and testament.details.get(CLEAR) is True


def _stores_testament(request: EventToStore) -> bool:
    return isinstance(request, ExtendedEventToStore) and is_testament_key(request.key)


def _may_be_others_testament(stored: StoredEvent, state: KeptEvent, former: Tables) -> bool:
    """Return True if a snapshot's event may be another session's testament or repeat (protocol rule 585)."""
    if stored.event.publisher == state.publisher:
        return False
    return is_testament_key(stored.key) or _has_testament(former, stored.event)
