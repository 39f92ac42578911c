"""Delete old events: those beyond their history's `age_s`, and expired retained ones (protocol rules 114, 157).

The leader compares the cluster's time with the events' times, and writes the deletions to the log. So all nodes drop
the same events, also in a quiet history or without an MQTT listener, and the time during which no node ran counts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.pubsub.declarations import Declarations
from wampha.routing.pubsub.event_store_writer import EventStoreWriter
from wampha.routing.realms.realms import Realms
from wampha.routing.runtime.work import Job, Steps
from wampha.state.commands import Expire, ExtendedRing
from wampha.state.history import DROPS_MAX
from wampha.state.stored_event import StoredEvent, expiry_ms

_INTERVAL_S: Final = 0.5  # between two searches
_HISTORIES_MAX: Final = 16  # that lose events in one log entry
_PARTS_MAX: Final = 4  # of the retained tables, per write; they have up to 2,000 topics

_Done = Callable[[], None]
_Search = Iterator[Callable[[_Done], None] | None]  # yields a function that starts a write, or None after a small step


class _Expiry:
    """Searches all realms for old events, and deletes them in portions: one write after the other."""

    def __init__(self, ports: Ports, writer: EventStoreWriter) -> None:
        self._ports: Final = ports
        self._writer: Final = writer
        self._search: _Search | None = None  # in progress
        self._search_at = 0.0

    def ticked(self) -> None:
        if self._search is None and (now := self._ports.clock.now()) >= self._search_at and self._may_write():
            self._search, self._search_at = self._searching(), now + _INTERVAL_S
            self._ports.work.run(self, Job(self._steps(self._search)))

    def reset(self) -> None:
        """Forget the pending deletions. Called when the cluster has declared this node dead."""
        self._search = None

    def _may_write(self) -> bool:
        ledger = self._ports.ledger
        return ledger.tables.leader in ("", ledger.owner.name) and ledger.serving()

    def _searching(self) -> _Search:
        raise NotImplementedError

    def _steps(self, search: _Search) -> Steps:
        """Continue a search up to its next write."""
        is_writing = False
        try:
            for write in search:
                if search is not self._search or not self._may_write():
                    return
                if write is not None:
                    write(lambda: self._ports.work.run_later(self, Job(self._steps(search))))
                    is_writing = True
                    return
                yield None
        finally:  # the next search must begin even after a bug
            if search is self._search and not is_writing:
                self._search = None


class RetainedExpiry(_Expiry):
    def _searching(self) -> _Search:
        now_ms, archives = self._ports.ledger.time.now_ms(), self._ports.ledger.tables.kept.archives
        due = [each for each in archives.items() if each[1].retained.expires_ms <= now_ms]
        parts = ((realm, events) for realm, archive in due for events in archive.retained.expired(now_ms))
        while portion := list(islice(parts, _PARTS_MAX)):
            expired = [(realm, each) for realm, events in portion for each in events if self._is_over(realm, each)]
            yield partial(self._delete, expired) if expired else None

    def _is_over(self, realm: str, newest: StoredEvent) -> bool:
        """Return True if all events of this topic have expired even without the clock's jumps."""
        ledger = self._ports.ledger
        archive = ledger.tables.kept.of(realm)
        events = (each.event for each in archive.retained.of(newest.event.topic)) if archive else ()
        return all((end := expiry_ms(each)) <= ledger.time.now_ms((end - each.time_ms) / 1000) for each in events)

    def _delete(self, expired: list[tuple[str, StoredEvent]], done: _Done) -> None:
        def count() -> None:
            kept = self._ports.ledger.tables.kept
            for realm, stored in expired:
                if (archive := kept.of(realm)) is None or not archive.retained.of(stored.event.topic):
                    self._ports.counters.add("retained_events_expired")
            done()

        self._writer.delete_expired(expired, count)


class HistoryExpiry(_Expiry):
    def __init__(self, ports: Ports, writer: EventStoreWriter, *, realms: Realms, declarations: Declarations) -> None:
        super().__init__(ports, writer)
        self._realms: Final = realms
        self._declarations: Final = declarations

    def _may_write(self) -> bool:
        declarations = self._declarations
        is_ready = declarations.is_extended and not declarations.holds and not self._ports.stores.unknown
        return self._ports.stores.has_ages and is_ready and super()._may_write()

    def _searching(self) -> _Search:
        realms = list(self._ports.ledger.tables.kept.archives)
        while realms:
            requests, events_left = list[Expire](), DROPS_MAX
            while realms and events_left > 0 and len(requests) < _HISTORIES_MAX:
                realm = realms.pop()
                for request in self._due(realm, events_left):
                    requests.append(request)
                    events_left -= request.events_max
                if events_left <= 0:  # this realm may have more
                    realms.insert(0, realm)
                yield None
            yield partial(self._writer.keep_all, requests)

    def _due(self, realm: str, events_left: int) -> Iterator[Expire]:
        archive, rules = self._ports.ledger.tables.kept.of(realm), self._realms.rules_of(realm)
        if archive is None or rules is None:
            return
        for ring in rules.histories:
            history = archive.histories.get((ring.match, ring.topic))
            if history is not None and isinstance(ring, ExtendedRing) and ring.age_ms:
                before_ms = self._ports.ledger.time.now_ms(ring.age_ms / 1000) - ring.age_ms
                if count := len(history.expired(before_ms, events_left)):
                    events_left -= count
                    yield Expire(realm, ring.match, ring.topic, before_ms, count)
