"""Keep the events that readers hold, in all realms (protocol rule 650).

The tables know no readers. The proposer lifts a history's limits in its commands, and later deletes the surplus with
`Expire`. So nodes that write at the same time can exceed a limit, but never drop an unread event.
"""

from __future__ import annotations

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
from wampha.state.commands import Clear, EventToStore, Expire, ExtendedHistorySpec, HistorySpec
from wampha.state.event_table import Archive
from wampha.state.history import DROPS_MAX, History
from wampha.state.stored_event import Order

_LOOK_S: Final = 0.5  # between two readings of the changed realms' receipts; an old position only keeps more
_OVERSHOOT: Final = 1.05  # of `bytes_max`; a history above that does not wait for the next look
TESTAMENTS_SHARE_MAX: Final = 2  # of `bytes_max`; a history cannot refuse a testament once that is due
_NO_LIMIT: Final = 1 << 53


class _RealmReaders:
    """The readers of one realm's histories."""

    def __init__(self, archive: Archive) -> None:
        self.by_history: dict[Pattern, Readers] = {}  # only histories that have some
        self.receipts: Final = Receipts(archive.retained)
        self.rules: RealmRules | None = None  # None if `by_history` is outdated
        self.stores: RealmStores | None = None  # those of the last `update`
        self.deleting: Final[set[Pattern]] = set()  # the histories whose deletion is under way
        self.overdue: Final[dict[Pattern, Order]] = {}  # history -> its oldest event, while that is known to be surplus
        self._covering: dict[Pattern, list[Pattern]] = {}  # a reader's pattern -> its histories

    def update(self, rules: RealmRules, stores: RealmStores, archive: Archive) -> None:
        """Read the receipts again, and count the unread events that the histories have lost meanwhile."""
        found = self._by_history(self.receipts.readers(archive.retained, rules.exports), stores)
        former = self.by_history
        self.by_history = {pattern: former.get(pattern) or Readers() for pattern in found}
        for pattern, readers in self.by_history.items():
            readers.replace(found[pattern])
            readers.count_losses(_take_dropped(archive, pattern, further=[]))
        for pattern in former.keys() - found.keys():
            _take_dropped(archive, pattern, further=None)
        self.rules = rules
        self.stores = stores

    def _by_history(self, readers: Mapping[str, Reader], stores: RealmStores) -> dict[Pattern, dict[str, Reader]]:
        known = self._covering if stores is self.stores else {}
        self._covering = {}
        found: dict[Pattern, dict[str, Reader]] = {}
        for name, reader in readers.items():
            wanted = (reader.match, reader.uri)
            histories = known.get(wanted)
            if histories is None:
                histories = [(each.match, each.topic) for each in stores.ordered if _covers(each, reader)]
            self._covering[wanted] = histories
            for pattern in histories:
                found.setdefault(pattern, {})[name] = reader
        return found


class UnreadEvents(Part):
    """Applies the limits of the histories that have readers."""

    def __init__(self, ports: Ports, *, writer: EventStoreWriter, room: StoreRoom) -> None:
        self._realms: Final[dict[str, _RealmReaders]] = {}  # by name; only those with a relay role
        self.is_on = False  # some realm has a relay role
        self.may_refuse = False  # this node's file exports stored events
        self._rules_of: Callable[[str], RealmRules | None] = lambda _: None
        self._ports: Final = ports
        self._writer: Final = writer
        self._room: Final = room
        self._look_at = 0.0
        self._version = 0  # grows with each change of the rules

    def adapt(self, sections: Iterable[RealmRules], rules_of: Callable[[str], RealmRules | None]) -> None:
        """Take the rules of all realms and templates."""
        with_relays = [rules for rules in sections if rules.relay_roles]
        self.is_on = bool(with_relays)
        self.may_refuse = any(rules.exports for rules in with_relays)
        self._rules_of = rules_of
        self._version += 1
        self._writer.lift_limits = self._lift_batch if self.is_on else None
        if not self.is_on:
            for realm in list(self._realms):
                self._forget(realm)

    # ---- the readers

    def readers_of(self, realm: str, *, is_fresh: bool = False) -> Mapping[Pattern, Readers]:
        """Return the readers of each history that has some. Without `is_fresh`, their positions may be old."""
        rules = self._rules_of(realm)
        if rules is None or not rules.relay_roles:
            self._forget(realm)
            return {}
        known = self._realms.get(realm)
        if known is None:
            known = self._realms[realm] = _RealmReaders(self._archive(realm))
        stores = self._ports.stores.of(realm)
        if is_fresh or known.rules is not rules or known.stores is not stores:
            known.update(rules, stores, self._archive(realm))
        return known.by_history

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
                    known.rules = None

    def installed(self) -> None:
        for realm, known in self._realms.items():
            known.receipts.search(self._archive(realm).retained)
            known.rules = None

    def reset(self) -> None:
        """Forget all, because the node may follow another log from now on."""
        for realm in list(self._realms):
            self._forget(realm)

    # ---- new events

    def lifted(self, realm: str, specs: tuple[HistorySpec, ...]) -> tuple[HistorySpec, ...]:
        """Return the limits for the log. A stated `topic_limit` and `age_s` stay, because they are deadlines."""
        by_history = self.readers_of(realm) if self.is_on else None
        if not by_history:
            return specs
        rules = self._realms[realm].rules
        assert rules is not None, "`readers_of` has updated them"
        return tuple(_lifted(spec, by_history.get((spec.match, spec.topic)), rules) for spec in specs)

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
            if not self._is_making_room(realm, pattern) and self._is_full(realm, pattern):
                raise self._refusal("The event was not published", spec)
            if share > _OVERSHOOT:
                self._ports.clock.call_later(0, self._trim_now, realm, pattern)

    def check_testament_room(self, realm: str, specs: tuple[HistorySpec, ...]) -> None:
        """Raise Unavailable if earlier testaments have taken one of these histories far beyond its limit."""
        for spec in specs:
            if self._share(realm, spec) >= TESTAMENTS_SHARE_MAX and self._is_full(realm, (spec.match, spec.topic)):
                raise self._refusal("The testament was not added", spec)

    def _share(self, realm: str, spec: HistorySpec) -> float:
        """Return the filled part of a history that may refuse, and 0 for any other."""
        pattern = (spec.match, spec.topic)
        readers = self.readers_of(realm).get(pattern)
        if readers is None or not readers.may_refuse:
            return 0.0
        history = self.history(realm, pattern)
        return filled_bytes(self._ports.stores, spec, history.bytes, history.large_bytes) / spec.bytes_max

    def _is_making_room(self, realm: str, pattern: Pattern) -> bool:
        """Return True if the oldest event is known to be surplus. That spares most publications a search."""
        return self._realms[realm].overdue.get(pattern) == self.history(realm, pattern).events[0].order

    def _is_full(self, realm: str, pattern: Pattern) -> bool:
        if not self._surplus(realm, pattern).is_full:
            return False
        self.readers_of(realm, is_fresh=True)  # a receipt may have arrived since the last look
        return self._surplus(realm, pattern).is_full

    def _refusal(self, outcome: str, spec: HistorySpec) -> Unavailable:
        self._ports.counters.add("events_not_kept")
        return Unavailable(
            f"{outcome}, because the history {spec.topic} is full of events that wait for the uplink. Try again "
            "later, or raise its bytes_max."
        )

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
        surplus = find_surplus(history, spec, readers, stores, lacks_memory=self._room.is_short)
        overdue = self._realms[realm].overdue
        overdue.pop(pattern, None)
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


def _lifted(spec: HistorySpec, readers: Readers | None, rules: RealmRules) -> HistorySpec:
    if readers is None:
        return spec
    spec = replace(ExtendedHistorySpec.of(spec), events_max=_NO_LIMIT)
    if readers.may_refuse:
        spec = replace(spec, bytes_max=_NO_LIMIT)
    if (spec.match, spec.topic) not in rules.with_topic_limit:  # that limit only protects the reserve (rule 621)
        spec = replace(spec, topic_events_max=0)
    return spec


def _take_dropped(archive: Archive, pattern: Pattern, further: list[tuple[str, int]] | None) -> list[tuple[str, int]]:
    """Return the events that a history has dropped since the last call. Let it list the next ones in `further`."""
    history = archive.histories.get(pattern)
    if history is None or history.losses is None:
        return []
    dropped = history.losses.recent or []
    history.losses.recent = further
    return dropped
