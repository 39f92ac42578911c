"""Check each log entry against the file of every counted node (G23).

The oracle reads no declaration, and merges no settings. It compares the stores before and after an entry, and asks each
file alone if it would have kept the missing data. It counts the losses that the guarantee excepts.
It also checks that some running node's file asks for each history or queue that an event enters, or that refuses it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from tests.simulation.outdated.cluster import MixedCluster, Tenure
from tests.simulation.outdated.files import KIB, File
from tests.simulation.outdated.stores import (
    INBOX,
    LARGE_BYTES,
    LISTED,
    Contents,
    Store,
    fits,
    is_ordered,
    queues_in,
    size_of,
    stores_for,
    would_keep,
)
from wampha.errors import InvalidArgument
from wampha.routing.storage.retention import payload_of
from wampha.state.changes import EventsStored
from wampha.state.commands import JOBS, Incarnation, StoreBatch, decode
from wampha.state.stored_event import StoredEvent, position_at
from wampha.state.tables import Tables

_UNSAVED_S = 2.0  # G7b
_NOTICE_S = 0.3  # a node follows the entries that it has applied within this time
_CLOCK_ERROR_S = 0.1  # between the cluster's time and the simulated time


@dataclass(eq=False)
class Sent:
    """A publication, and the state of its node when the client sent it."""

    number: int
    realm: str
    topic: str
    node: str
    time: float
    tenure: Tenure | None  # None during a reload
    applied: int
    informed_at: float  # its node knew which nodes ran at that time
    binding: dict[Tenure, Incarnation | None]
    protecting: list[Tenure]
    answer: str = ""  # "published", or an error message
    logged_at: float | None = None
    stores: list[Store] = field(default_factory=list)  # that it has entered
    receivers: list[str] = field(default_factory=list)
    has_run: bool = False  # as a job
    has_lost_filter: bool = False  # the device may have skipped it, although its queue frees it only later

    def __str__(self) -> str:
        return f"event {self.number} on {self.realm}/{self.topic} (sent to {self.node} at {self.time:.3f})"


class Oracle:
    def __init__(self, world: MixedCluster) -> None:
        self._indexes: dict[int | None, int] = {}  # cluster -> its last checked entry
        self._times: dict[int, float] = {}  # entry of the present cluster -> when it was checked
        self._ran_until: dict[File, float] = {}  # file -> the last time at which a member may have had it
        self._members = set[str]()  # before the entry
        self._world = world
        self._cluster: int | None = None
        self._batch: EventsStored | None = None  # of the entry that a node is applying
        self._author = ""  # describes that entry
        self._checked_at = 0.0  # the time of the last entry
        self.counts = world.counts
        self.sent: list[Sent] = []  # by number
        self.contents = Contents(Tables())
        world.watch.on_stored = self._on_stored
        world.watch.on_applied = self._on_applied

    # ---- publishers

    def record(self, realm: str, topic: str, node: str) -> Sent:
        world = self._world
        tenure = world.tenures[node]
        sent = Sent(
            number=len(self.sent),
            realm=realm,
            topic=topic,
            node=node,
            time=world.timeline.time,
            tenure=tenure if tenure.is_loaded else None,
            applied=world.hosts[node].node.ledger.applied,
            informed_at=self._informed_at(node),
            binding={each: each.incarnation for each in world.binding().values()},
            protecting=list(world.protecting().values()),
        )
        self.sent.append(sent)
        return sent

    def _informed_at(self, node: str) -> float:
        host = self._world.hosts[node]
        return self._times.get(host.node.ledger.applied, 0.0) - _NOTICE_S if host.serves() else 0.0

    def _running_files(self, sent: Sent) -> list[File]:
        """Return the files that an event's node may have taken for those of running nodes."""
        recent = [file for file, until in self._ran_until.items() if until >= sent.informed_at]
        return [*recent, *self._world.visible[sent.node]]

    def on_refused(self, sent: Sent, error: list[Any]) -> None:
        """Check that only a running node's ordered history refuses a list of sessions."""
        sent.answer = str(error)
        if sent.topic == LISTED and error[0] == InvalidArgument.uri:
            self.counts["refused lists"] += 1
            if not any(is_ordered(file, sent.realm, sent.topic) for file in self._running_files(sent)):
                self._world.violated("unasked", f"{sent} was refused, but no running node keeps its topic in order")

    def on_published(self, sent: Sent) -> None:
        """Check that an acknowledged event took the log if some file stores it."""
        sent.answer = "published"
        self.counts["acknowledged"] += 1
        if sent.logged_at is not None:
            return
        for name, file in self._binding_since(sent).items():
            for store in stores_for(file, sent.realm, sent.topic, ()):
                self._world.violated("unstored", f"{sent} is not in the {store}, which {name} has")
        if any(stores_for(each.file, sent.realm, sent.topic, ()) for each in self._world.unknown().values()):
            self.counts["unstored while unknown"] += 1  # G23c

    def sent_of(self, stored: StoredEvent) -> Sent:
        return self.sent[payload_of(stored.event).args()[0]]

    def _binding_since(self, sent: Sent) -> dict[str, File]:
        binding = self._world.binding().items()
        return {name: each.file for name, each in binding if sent.binding.get(each) == each.incarnation}

    # ---- the log

    def _on_stored(self, _cluster: int | None, batch: EventsStored) -> None:
        self._batch = batch

    def _on_applied(self, cluster: int | None, index: int, data: bytes, tables: Tables) -> None:
        """Check an entry when the first node has applied it."""
        batch = self._batch
        self._batch = None
        if cluster not in self._indexes:
            self._on_founded(cluster, Contents(tables))
        if cluster != self._cluster or index <= self._indexes.get(cluster, 0):
            return
        self._indexes[cluster] = index
        self._checked_at = self._world.timeline.time
        self._note_running(index, tables)
        command = decode(data)
        owner = getattr(command, "owner", None)
        self._author = f"entry {index} ({type(command).__name__} of {owner.name if owner else 'a node'})"
        before = self.contents
        self.contents = Contents(tables)
        if batch is not None:
            self._add_new_events(before, batch)
            self._check_refusals(before, batch, command)
        for store, events in before.events.items():
            self._check_store(store, events, index)
        self._check_filters(before)
        self._check_cookies(before)
        for _, stored in batch.events if batch else ():
            self._advance_tenures(self.sent_of(stored), batch.owner, index, tables)
        self._follow_members(tables)

    def _on_founded(self, cluster: int | None, restored: Contents) -> None:
        """Check that a new cluster has the events of the former one, except its last."""
        saved_at = self._checked_at - _UNSAVED_S
        self.counts["foundings"] += 1
        for store, events in self.contents.events.items():
            found = set(map(self.sent_of, restored.events[store]))
            for sent in map(self.sent_of, events):
                if sent.logged_at < saved_at and sent not in found:
                    self._world.violated("lost", f"the new cluster lacks {sent} in the {store}")
        self._cluster = cluster
        self.contents = restored
        self._times = {}
        for tenure in self._world.tenures.values():
            tenure.incarnation = None
            tenure.was_absent = False

    def _note_running(self, index: int, tables: Tables) -> None:
        world = self._world
        self._times[index] = world.timeline.time
        members = {each.name for each in tables.up}
        for name in members | self._members:
            self._ran_until.update(dict.fromkeys(world.visible[name], world.timeline.time))
        self._members = members
        for name, tenure in world.binding().items():
            world.visible[name] = {tenure.file}

    def _advance_tenures(self, sent: Sent, owner: Incarnation, index: int, tables: Tables) -> None:
        if sent.tenure is not None and sent.tenure.incarnation is None:
            sent.tenure.incarnation = owner
            sent.tenure.index = index
            sent.tenure.awaited = set(tables.up) - {owner}
        for tenure in self._world.tenures.values():
            if sent.applied >= tenure.index:
                tenure.awaited.discard(owner)

    def _follow_members(self, tables: Tables) -> None:
        for name, tenure in self._world.tenures.items():
            tenure.awaited.intersection_update(tables.up)
            if tenure.incarnation not in tables.up:
                tenure.was_absent = tenure.protects and name in self._world.voters
                tenure.incarnation = None
            tenure.has_bound = tenure.has_bound or tenure.binds

    # ---- one entry

    def _add_new_events(self, before: Contents, batch: EventsStored) -> None:
        """Append each new event to the stores that have it or should have it, so that its absence is a loss."""
        filters = [each for each in before.filters if each in self.contents.filters]
        for realm, stored in batch.events:
            sent = self.sent_of(stored)
            sent.logged_at = self._world.timeline.time
            sent.stores = [store for store, events in self.contents.events.items() if stored in events]
            self._check_asked_for(sent, stored)
            self._check_job(sent)
            wanted = list(sent.stores)
            for name, file in self._binding_since(sent).items():
                wanted += (each for each in stores_for(file, realm, sent.topic, filters) if each.kind != "queue")
                if is_ordered(file, realm, sent.topic) and not is_numbered(stored):
                    self._world.violated("unordered", f"{sent} has no position, but {name} keeps it in order")
            for tenure in self._world.protecting().values():
                if tenure in sent.protecting and INBOX in stores_for(tenure.file, realm, sent.topic, filters):
                    wanted.append(INBOX)
            for store in dict.fromkeys(wanted):
                before.events[store].append(stored)

    def _check_asked_for(self, sent: Sent, stored: StoredEvent) -> None:
        files = self._running_files(sent)
        asked = {store for file in files for store in stores_for(file, sent.realm, sent.topic, ())}
        for store in sent.stores:
            if store.kind in ("history", "queue") and store not in asked:
                self._world.violated("unasked", f"{sent} entered the {store}, which no running node has")
        if is_numbered(stored) and not any(is_ordered(file, sent.realm, sent.topic) for file in files):
            self._world.violated("unasked", f"{sent} has a position, but no running node keeps it in order")

    def _check_job(self, sent: Sent) -> None:
        """Check that a job enters the queues of one file, among them its node's own, and misses no added one."""
        world = self._world
        entered = queues_in(sent.stores)
        queues = {file: queues_in(stores_for(file, sent.realm, sent.topic, ())) for file in world.used}
        own = queues[sent.tenure.file] if sent.tenure is world.tenures[sent.node] else set()
        for name, file in self._binding_since(sent).items():
            if entered < queues[file]:
                world.violated("unstored", f"{sent} missed {sorted(map(str, queues[file] - entered))} of {name}")
        if entered and not (entered in queues.values() and own <= entered):
            world.violated("doubled", f"{sent} entered {sorted(map(str, entered))}")

    def _check_refusals(self, before: Contents, batch: EventsStored, command: StoreBatch) -> None:
        for place in batch.refused:
            refused = StoredEvent(batch.index, place, command.requests[place].event)
            sent = self.sent_of(refused)
            self.counts["refused"] += 1
            names = [spec.topic for spec in command.requests[place].specs if spec.match == JOBS]
            stores = [Store("queue", sent.realm, name) for name in names] or [Store("retained", sent.realm)]
            for name, file in self._binding_since(sent).items():
                if all(fits(file, store, [*before.events[store], refused]) for store in stores):
                    self._world.violated("refused", f"{sent} was refused, but {name} has room for it")
            asked = {
                each for file in self._running_files(sent) for each in stores_for(file, sent.realm, sent.topic, ())
            }
            if not asked.issuperset(stores):
                self._world.violated("unasked", f"{sent} was refused by a queue that no running node has")

    def _check_store(self, store: Store, events: list[StoredEvent], index: int) -> None:
        left = self.contents.events[store]
        if left == events:
            return
        publications = {each.event.publication for each in left}  # a job gets a new place when its attempts are stored
        now_s = self._world.timeline.time + _CLOCK_ERROR_S
        has_shrunk = _has_shrunk([each for each in events if each.index != index], left)
        for place, stored in enumerate(events):
            if stored.event.publication in publications:
                continue
            sent = self.sent_of(stored)
            if not (sent.has_run or sent.has_lost_filter):
                keeps = partial(self._keeps, store=store, events=events, place=place, now_s=now_s)
                self._check_loss(f"{sent} in the {store}", keeps, has_shrunk=has_shrunk)

    def _keeps(self, file: File, *, store: Store, events: list[StoredEvent], place: int, now_s: float) -> bool:
        if not would_keep(file, store, events, place, now_s):
            return False
        if store.kind == "history" and not fits(file, store, events[place:]):
            self.counts["displaced"] += 1  # G23d
            return False
        return True

    def _check_filters(self, before: Contents) -> None:
        """Check that a filter queues while a running node or an absent voter permits it."""
        world = self._world
        for topic in set(before.filters).difference(self.contents.filters):
            if nodes := [name for name, each in world.protecting().items() if each.file.lets_devices_read(topic)]:
                world.violated("lost", f"{self._author} stops the device's filter {topic}, which {nodes} permit")
        files = [each.file for each in (world.protecting() | world.unknown()).values()]
        for stored in self.contents.events[INBOX]:
            topic = stored.event.topic
            if topic not in self.contents.filters and not any(file.lets_devices_read(topic) for file in files):
                self.sent_of(stored).has_lost_filter = True

    def _check_cookies(self, before: Contents) -> None:
        left = self.contents.cookies
        if not set(left).issuperset(before.cookies):
            has_shrunk = len(left) < len(before.cookies)
            self._check_loss("a cookie", lambda file: len(left) < file.at_start.cookies_max, has_shrunk=has_shrunk)

    def _check_loss(self, what: str, keeps: Callable[[File], bool], *, has_shrunk: bool) -> None:
        world = self._world
        self.counts["deletions"] += 1
        keepers = list(filter(keeps, world.used))
        binding = [name for name, tenure in world.protecting().items() if tenure.file in keepers]
        unknown = [name for name, tenure in world.unknown().items() if tenure.file in keepers]
        if binding or keepers == world.used:
            world.violated("lost", f"{self._author} loses {what}, which {binding or 'all files'} would keep")
        elif unknown and has_shrunk:
            world.violated("cut", f"{self._author} cuts {what}, while the settings of {unknown} are unknown")
        elif unknown:
            self.counts["replaced while unknown"] += 1  # G23c


def is_numbered(stored: StoredEvent) -> bool:
    return stored.event.publication == position_at(stored.index, stored.place)


def _has_shrunk(before: list[StoredEvent], after: list[StoredEvent]) -> bool:
    """Return True if a store has lost more than the room for its new events."""
    if len(after) >= len(before):
        return False
    if not after or after[-1] in before:
        return True
    is_limited_by_bytes = size_of(after) + LARGE_BYTES + KIB > max(size_of(before), 128 * KIB)
    return not is_limited_by_bytes
