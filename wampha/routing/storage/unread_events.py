"""Keep the events that readers hold, in all realms (protocol rule 650).

The tables know no readers. The proposer lifts a history's limits in its commands, and later deletes the surplus with
`Expire`. So nodes that write at the same time can exceed a limit, but never drop an unread event.

A history that uses the disks gets no limits in its commands either. `spilling.py` then takes the place of `Expire`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from wampha.errors import Unavailable
from wampha.names.patterns import covers
from wampha.names.uplinks import UPLINKS
from wampha.routing.ports import Ports
from wampha.routing.rules.realm_rules import RealmRules
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Task, in_steps
from wampha.routing.storage.disk_use import DiskUse
from wampha.routing.storage.earlier_histories import EarlierHistories
from wampha.routing.storage.event_store_writer import EventStoreWriter
from wampha.routing.storage.readers import Reader, Readers
from wampha.routing.storage.receipts import Receipts
from wampha.routing.storage.store_conditions import Write
from wampha.routing.storage.store_room import StoreRoom
from wampha.routing.storage.surplus import Surplus, filled_bytes, find_surplus
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.routing.storage_settings.stores import RealmStores
from wampha.state.batch_notes import DropOldestLarge
from wampha.state.changes import EventsStored
from wampha.state.commands import (
    NO_LIMIT,
    SEGMENTS_SINCE,
    Clear,
    EventToStore,
    Expire,
    ExtendedHistorySpec,
    HistorySpec,
)
from wampha.state.event_table import Archive
from wampha.state.history import DROPS_MAX, History
from wampha.state.stored_event import Order

_LOOK_S: Final = 0.5  # between two readings of the changed realms' receipts; an old position only keeps more
_OVERSHOOT: Final = 1.05  # of `bytes_max`; a history above that does not wait for the next look
TESTAMENTS_SHARE_MAX: Final = 2  # of `bytes_max`; a history cannot refuse a testament once that is due
_REFUSAL_S: Final = 60.0  # the status shows a refusal for this long
_BACKLOG_FULL: Final = "is full of events that wait for the uplink. Try again later, or raise its {setting}"
_BACKLOG_WITHOUT_DISK: Final = (
    "is full of events that wait for the uplink, and the disk is nearly full, slow or failing. Try again later, or "
    "free some space"
)
_NO_DISK: Final = (
    "must move its oldest events to a disk, but the disks are nearly full, slow or failing. Try again later, free "
    "some space, or lower its disk_bytes_max"
)


class _RealmReaders:
    """The readers of one realm's histories."""

    def __init__(self, archive: Archive) -> None:
        self.by_history: dict[Pattern, Readers] = {}  # only histories that have some
        self.receipts: Final = Receipts(archive.retained)
        self.is_outdated = False  # `by_history` lacks a new receipt
        self.stores: RealmStores | None = None  # those of the last `update`
        self.deleting: Final[set[Pattern]] = set()  # the histories whose deletion is under way
        self.overdue: Final[dict[Pattern, Order]] = {}  # history -> its oldest event, while that is known to be surplus
        self._covering: dict[Pattern, list[Pattern]] = {}  # a reader's pattern -> its histories

    def update(self, stores: RealmStores, archive: Archive, since: Mapping[bytes, int]) -> None:
        """Read the receipts again, and count the unread events that the histories have lost meanwhile."""
        found = self.find(stores, archive, since)
        former = self.by_history
        self.by_history = {pattern: former.get(pattern) or Readers() for pattern in found}
        for pattern, readers in self.by_history.items():
            readers.replace(found[pattern])
            readers.count_losses(_take_dropped(archive, pattern, further=[]))
        for pattern in former.keys() - found.keys():
            _take_dropped(archive, pattern, further=None)
        self.is_outdated = False
        self.stores = stores

    def find(
        self, stores: RealmStores, archive: Archive, since: Mapping[bytes, int]
    ) -> dict[Pattern, dict[str, Reader]]:
        """Return each history's readers by their names. `since` is `Ordering.since`."""
        readers = self.receipts.readers(archive.retained, stores.exports)
        earlier = EarlierHistories(archive, stores, since)
        known = self._covering if stores is self.stores else {}
        self._covering = {}
        found: dict[Pattern, dict[str, Reader]] = {}
        for name, reader in readers.items():
            wanted = (reader.match, reader.uri)
            histories = known.get(wanted)
            if histories is None:
                histories = [(each.match, each.topic) for each in stores.ordered if _covers(each, reader)]
            self._covering[wanted] = histories
            for pattern in (*histories, *earlier.of(reader, histories)):
                found.setdefault(pattern, {})[name] = reader
        return found


class UnreadEvents(Part):
    """Applies the limits of the histories that have readers, and lifts those of the histories on the disks."""

    def __init__(self, ports: Ports, *, writer: EventStoreWriter, room: StoreRoom) -> None:
        self._realms: Final[dict[str, _RealmReaders]] = {}  # by name; only those with a relay role or an export
        self.is_on = False  # some realm has one of these
        self.may_refuse = False  # some file of this cluster exports stored events, or has `disk_bytes_max`
        self._has_relays = False
        self._rules_of: Callable[[str], RealmRules | None] = lambda _: None
        self._ports: Final = ports
        self._writer: Final = writer
        self._room: Final = room
        self._look_at = 0.0
        self._version = 0  # grows with each change of the rules
        ports.stores.on_files_changed = self._follow_files

    def adapt(self, sections: Iterable[RealmRules], rules_of: Callable[[str], RealmRules | None]) -> None:
        """Take the rules of all realms and templates."""
        self._has_relays = any(rules.relay_roles for rules in sections)
        self._rules_of = rules_of
        self._version += 1
        self._follow_files()

    def _follow_files(self) -> None:
        """Take the other nodes' files too, so that a node without the uplink drops nothing (guarantee G23)."""
        stores = self._ports.stores
        self.is_on = self._has_relays or stores.has_exports
        self.may_refuse = stores.may_use_disks
        self._writer.lift_limits = self._lift_batch if self.is_on or stores.has_disk_limits else None
        if not self.is_on:
            for realm in list(self._realms):
                self._forget(realm)

    # ---- the readers

    def readers_of(self, realm: str, *, is_fresh: bool = False) -> Mapping[Pattern, Readers]:
        """Return the readers of each history that has some. Without `is_fresh`, their positions may be old."""
        stores = self._ports.stores.of(realm)
        if not _has_readers(self._rules_of(realm), stores):
            self._forget(realm)
            return {}
        known = self._realms.get(realm)
        if known is None:
            known = self._realms[realm] = _RealmReaders(self._archive(realm))
        if is_fresh or known.is_outdated or known.stores is not stores:
            known.update(stores, self._archive(realm), self._ports.ledger.tables.kept.ordering.since)
        return known.by_history

    def readers_under(self, realm: str, rules: RealmRules | None, stores: RealmStores) -> dict[Pattern, Readers]:
        """Return the readers that a realm would have with other settings. This changes nothing."""
        archive = self._archive(realm)
        since = self._ports.ledger.tables.kept.ordering.since
        found = _RealmReaders(archive).find(stores, archive, since) if _has_readers(rules, stores) else {}
        by_history = {pattern: Readers() for pattern in found}
        for pattern, readers in by_history.items():
            readers.replace(found[pattern])
        return by_history

    def disk_use(self, realm: str, pattern: Pattern) -> DiskUse:
        readers = self.readers_of(realm).get(pattern) if self.is_on else None
        return DiskUse.of(self._ports.stores.of(realm), pattern, readers, self._ports.ledger.tables.readable())

    def realms(self) -> list[str]:
        """Return the realms that had readers at the last look."""
        return [realm for realm, known in self._realms.items() if known.by_history]

    def history(self, realm: str, pattern: Pattern) -> History:
        return self._archive(realm).histories.get(pattern) or History()

    def _archive(self, realm: str) -> Archive:
        return self._ports.ledger.tables.kept.of(realm) or Archive()

    def _forget(self, realm: str) -> None:
        if known := self._realms.pop(realm, None):
            for pattern in known.by_history:
                _take_dropped(self._archive(realm), pattern, further=None)

    def applied(self, entries: Iterable[EventsStored]) -> None:
        """Note new receipts, so that they hold their events at once."""
        for entry in entries:
            for realm, stored in entry.events:
                topic = stored.event.topic
                if topic.startswith(UPLINKS) and (known := self._realms.get(realm)) and known.receipts.add(topic):
                    known.is_outdated = True

    def installed(self) -> None:
        for realm, known in self._realms.items():
            known.receipts.search(self._archive(realm).retained)
            known.is_outdated = True

    def reset(self) -> None:
        """Forget all, because the node may follow another log from now on."""
        for realm in list(self._realms):
            self._forget(realm)

    # ---- new events

    def lifted(self, realm: str, specs: tuple[HistorySpec, ...]) -> tuple[HistorySpec, ...]:
        """Return the limits for the log. A stated `topic_limit` and `age_s` stay, because they are deadlines."""
        by_history = self.readers_of(realm) if self.is_on else {}
        stores = self._ports.stores.of(realm)
        if not (by_history or stores.disk_limits):
            return specs
        return tuple(self._lifted(spec, by_history.get((spec.match, spec.topic)), stores) for spec in specs)

    def _lifted(self, spec: HistorySpec, readers: Readers | None, stores: RealmStores) -> HistorySpec:
        pattern = (spec.match, spec.topic)
        is_on_disk = pattern in stores.disk_limits and self._ports.ledger.tables.readable() >= SEGMENTS_SINCE
        if readers is None and not is_on_disk:
            return spec
        spec = replace(spec, events_max=NO_LIMIT)
        if is_on_disk or (readers is not None and readers.may_refuse):
            spec = replace(spec, bytes_max=NO_LIMIT)
        if isinstance(spec, ExtendedHistorySpec) and pattern not in stores.with_topic_limit:
            spec = replace(spec, topic_events_max=0)  # that limit only protects the reserve (rule 621)
        return spec

    def _lift_batch(self, writes: Iterable[Write]) -> None:
        known: dict[tuple[str, tuple[HistorySpec, ...]], tuple[HistorySpec, ...]] = {}
        for write in writes:
            request = write.request
            if not (isinstance(request, EventToStore) and request.specs):
                continue
            key = (request.realm, request.specs)
            specs = known.get(key)
            if specs is None:
                specs = known[key] = self.lifted(*key)
            write.request = replace(request, specs=specs)

    def check_room(self, realm: str, specs: tuple[HistorySpec, ...]) -> None:
        """Raise Unavailable if one of these histories is full of events that must stay."""
        for spec in specs:
            share = self._share(realm, spec)
            if share < 1:
                continue
            pattern = (spec.match, spec.topic)
            if not self._is_making_room(realm, pattern) and (cause := self._why_full(realm, spec)):
                raise self._refusal("The event was not published", spec, cause)
            if share > _OVERSHOOT and self.history(realm, pattern).segments is None:
                self._ports.clock.call_later(0, self._trim_now, realm, pattern)

    def check_testament_room(self, realm: str, specs: tuple[HistorySpec, ...]) -> None:
        """Raise Unavailable if earlier testaments have taken one of these histories far beyond its limit."""
        for spec in specs:
            if self._share(realm, spec) >= TESTAMENTS_SHARE_MAX and (cause := self._why_full(realm, spec)):
                raise self._refusal("The testament was not added", spec, cause)

    def _share(self, realm: str, spec: HistorySpec) -> float:
        """Return the filled part of the memory of a history that may refuse, and 0 for any other."""
        pattern = (spec.match, spec.topic)
        history = self._ports.ledger.tables.kept.history_named((realm, *pattern))
        if history is None or history.bytes < spec.bytes_max:
            return 0.0
        use = self.disk_use(realm, pattern)
        if use.governs(history):
            return history.bytes / spec.bytes_max
        if use.held_after == math.inf:
            return 0.0
        return filled_bytes(self._ports.stores, spec, history.bytes, history.large_bytes) / spec.bytes_max

    def _is_making_room(self, realm: str, pattern: Pattern) -> bool:
        """Return True if the oldest event is known to be surplus. That spares most publications a search."""
        known = self._realms.get(realm)
        oldest = None if known is None else known.overdue.get(pattern)
        return oldest is not None and oldest == self.history(realm, pattern).events[0].order

    def _why_full(self, realm: str, spec: HistorySpec) -> str | None:
        """Return why a history at its `bytes_max` can take no further event, or None if it can."""
        if self._obstacle(realm, spec) is None:
            return None
        self.readers_of(realm, is_fresh=True)  # a receipt may have arrived since the last look
        return self._obstacle(realm, spec)

    def _obstacle(self, realm: str, spec: HistorySpec) -> str | None:
        pattern = (spec.match, spec.topic)
        history = self.history(realm, pattern)
        use = self.disk_use(realm, pattern)
        if not (use.governs(history) or self.is_filled_by_backlog(realm, pattern)):
            return None
        if use.may_take_more(history, spec, self._ports.ledger):
            return None
        if use.awaits_event(history) and not self._ports.stores.unknown:  # it frees the disks
            return None
        if use.is_full(history):
            return _BACKLOG_FULL.format(setting="disk_bytes_max" if use.capacity_bytes else "bytes_max")
        if not use.governs(history):
            is_disk_full = use.capacity_bytes and self._ports.ledger.journal is not None
            return _BACKLOG_WITHOUT_DISK if is_disk_full else _BACKLOG_FULL.format(setting="bytes_max")
        return _NO_DISK if use.capacity_bytes else None  # without a capacity, this event drops the segments

    def is_filled_by_backlog(self, realm: str, pattern: Pattern) -> bool:
        """Return True if a history without segments needs room, and an export holds the events that would go."""
        return self._surplus(realm, pattern).is_full

    def _refusal(self, outcome: str, spec: HistorySpec, cause: str) -> Unavailable:
        self._ports.counters.add("events_not_kept")
        if cause == _NO_DISK:
            message = f"refuses the events of a history, which {cause}"
            self._ports.counters.problems.report("store_full", message, "segments", for_s=_REFUSAL_S)
        return Unavailable(f"{outcome}, because the history {spec.topic} {cause}.")

    # ---- deleting the surplus

    def ticked(self) -> None:
        ports = self._ports
        if not self.is_on or ports.clock.now() < self._look_at or self in ports.work:
            return
        self._look_at = ports.clock.now() + _LOOK_S
        kept = ports.ledger.tables.kept
        for realm in [realm for realm in self._realms if kept.of(realm) is None]:
            self._forget(realm)
        agenda = kept.index.agenda(UnreadEvents, self._version + ports.stores.version)

        def look(realm: str) -> None:
            if not self._look(realm):
                agenda.postpone(realm)

        if due := agenda.due(ports.clock.now()):
            ports.work.run(self, Task(in_steps(due, look, size=1), needs_lease=False))

    def _look(self, realm: str) -> bool:
        """Update a realm's readers, and trim its histories. Return True if it needs a further look."""
        patterns = list(self.readers_of(realm, is_fresh=True))
        has_surplus = [self._trim(realm, pattern) for pattern in patterns]
        return any(has_surplus) or (bool(patterns) and self._room.is_short)

    def _surplus(self, realm: str, pattern: Pattern) -> Surplus:
        """Examine a history, and note the result in `overdue`."""
        stores = self._ports.stores
        readers = self.readers_of(realm).get(pattern)
        spec = stores.of(realm).history_index.get(*pattern)
        if readers is None or spec is None:
            return Surplus(None, 0, is_full=False)
        history = self.history(realm, pattern)
        overdue = self._realms[realm].overdue
        overdue.pop(pattern, None)
        if self.disk_use(realm, pattern).governs(history):
            return Surplus(None, 0, is_full=False)
        surplus = find_surplus(history, spec, readers, stores, lacks_memory=self._room.is_short)
        if surplus.oldest is not None and not surplus.is_full:
            overdue[pattern] = history.events[0].order
        return surplus

    def _trim(self, realm: str, pattern: Pattern, *, is_urgent: bool = False) -> bool:
        """Delete some of a history's surplus, and return True if it has any.

        Usually only the leader does that. Another node steps in at its next look, because the leader's file may differ.
        """
        known = self._realms.get(realm)
        if known is None:
            return False
        if pattern in known.deleting:
            return True
        former = known.overdue.get(pattern)
        surplus = self._surplus(realm, pattern)
        if not surplus.exists:
            return False
        ledger = self._ports.ledger
        is_leader = ledger.tables.leader in ("", ledger.incarnation.name)
        is_overdue = is_urgent or known.overdue.get(pattern) == former
        may_step_in = is_overdue and surplus.oldest is not None and surplus.oldest.is_repeatable
        if (is_leader or may_step_in) and ledger.serving() and not self._ports.stores.unknown:
            known.deleting.add(pattern)
            self._writer.store_all(_requests(realm, pattern, surplus), partial(self._on_deleted, known, realm, pattern))
        return True

    def _trim_now(self, realm: str, pattern: Pattern) -> None:
        self._trim(realm, pattern, is_urgent=True)

    def _on_deleted(self, known: _RealmReaders, realm: str, pattern: Pattern) -> None:
        """Continue at once if a whole deletion's worth of events may still be surplus."""
        known.deleting.discard(pattern)
        spec = self._ports.stores.of(realm).history_index.get(*pattern)
        if spec is not None and len(self.history(realm, pattern).events) > spec.events_max + DROPS_MAX:
            self._ports.clock.call_later(0, self._trim_now, realm, pattern)


def _requests(realm: str, pattern: Pattern, surplus: Surplus) -> list[Expire | Clear]:
    if surplus.oldest is not None:
        return [Expire(realm, *pattern, surplus.oldest.before_ms, surplus.oldest.events)]
    return [DropOldestLarge(*pattern).as_request(realm)] * surplus.large_events


def _covers(spec: HistorySpec, reader: Reader) -> bool:
    return covers(spec.match, spec.topic, reader.match, reader.uri)


def _has_readers(rules: RealmRules | None, stores: RealmStores) -> bool:
    return bool(stores.exports) or (rules is not None and bool(rules.relay_roles))


def _take_dropped(archive: Archive, pattern: Pattern, further: list[tuple[str, int]] | None) -> list[tuple[str, int]]:
    """Return the events that a history has dropped since the last call. Let it list the next ones in `further`."""
    history = archive.histories.get(pattern)
    if history is None or history.losses is None:
        return []
    dropped = history.losses.recent or []
    history.losses.recent = further
    return dropped
