"""Read the stores from a node's tables, and say what a single file would do with them, as the manual describes it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from tests.simulation.nodes.client import REALM
from tests.simulation.outdated.files import KIB, File, History
from wampha.state.commands import JOBS
from wampha.state.stored_event import StoredEvent, weight
from wampha.state.tables import Tables

DEVICE = "device"  # the client id of the durable session
LISTED = "b.listed"  # its events exclude a session, so no history stores them, and an ordered one refuses them
LARGE_BYTES = 30 * KIB  # of the largest payload
_RECORD_BYTES = 4 * KIB  # the session's filters and references also count toward its realm's limit


class Store(NamedTuple):
    kind: str  # history, queue, retained or inbox
    realm: str
    name: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.name!r} of {self.realm}"


INBOX = Store("inbox", REALM, DEVICE)


class Contents:
    """A copy of all stored data at one log index."""

    def __init__(self, tables: Tables) -> None:
        self.events: dict[Store, list[StoredEvent]] = defaultdict(list)  # store -> its events
        self.filters: list[str] = []  # of the durable session
        self.cookies = [cookie.digest for cookie in tables.cookies]
        for realm, archive in tables.kept.archives.items():
            self.events[Store("retained", realm)] = [archive.retained[topic][-1] for topic in archive.retained]
            for (match, name), history in archive.histories.items():
                if match in ("prefix", JOBS):
                    self.events[Store("queue" if match == JOBS else "history", realm, name)] = list(history.events)
        table = tables.kept.inboxes.get(REALM)
        if table and (inbox := table.inboxes.get(DEVICE)):
            self.events[INBOX] = [table.events[serial] for serial in inbox.queue[inbox.head :]]
            self.filters = [each.pattern for each in inbox.filters if each.queues]


def size_of(events: Sequence[StoredEvent]) -> int:
    return sum(weight(each.event) for each in events)


def stores_for(file: File, realm: str, topic: str, filters: Sequence[str]) -> list[Store]:
    """Return the stores into which the file puts an event. `filters` are those of the durable session."""
    if topic == LISTED:
        return []
    stores = [Store("history", realm, uri) for uri in file.histories(realm) if topic.startswith(uri)]
    stores += [Store("queue", realm, name) for name, each in file.queues(realm).items() if topic.startswith(each.uri)]
    if topic.startswith("retained.") and file.realm(realm):
        stores.append(Store("retained", realm))
    if realm == REALM and topic in filters and file.lets_devices_read(topic):
        stores.append(INBOX)
    return stores


def queues_in(stores: Sequence[Store]) -> set[Store]:
    return {store for store in stores if store.kind == "queue"}


def is_ordered(file: File, realm: str, topic: str) -> bool:
    return any(each.ordered and topic.startswith(uri) for uri, each in file.histories(realm).items())


def fits(file: File, store: Store, events: Sequence[StoredEvent]) -> bool:
    """Return True if the file has this store, with room for all these events."""
    size = size_of(events)
    if store.kind == "history":
        history = file.histories(store.realm).get(store.name)
        return history is not None and len(events) <= history.limit and size <= history.bytes_max
    if store.kind == "queue":
        queue = file.queues(store.realm).get(store.name)
        return queue is not None and size <= queue.bytes_max
    if store.kind == "retained":
        return len(events) <= file.retained_topics_max and size <= file.retained_bytes_max
    return size <= min(file.at_start.client_queue_bytes_max, file.at_start.queues_bytes_max)


def would_keep(file: File, store: Store, events: Sequence[StoredEvent], place: int, now_s: float) -> bool:
    """Return True if the file keeps the event at this place among a store's events, which begin with the oldest."""
    event = events[place].event
    newest = events[place:]
    of_topic = sum(each.event.topic == event.topic for each in newest)
    if store.kind == "retained":
        return of_topic == 1
    if store.kind == "queue":
        return True
    if store.kind == "inbox":
        # A full realm halves a queue, and the leader decides that a moment earlier.
        is_realm_full = size_of(events) + _RECORD_BYTES + LARGE_BYTES > file.at_start.queues_bytes_max
        return file.lets_devices_read(event.topic) and fits(file, store, newest) and not is_realm_full
    history = file.histories(store.realm).get(store.name)
    if history is None or is_expired(history, events[place], now_s):
        return False
    if history.topic_limit and of_topic > history.topic_limit:
        return False
    return fits(file, store, _within_topic_limit(history, newest))


def is_expired(history: History, stored: StoredEvent, now_s: float) -> bool:
    return history.age_s is not None and stored.event.time_ms / 1000 + history.age_s <= now_s


def _within_topic_limit(history: History, events: Sequence[StoredEvent]) -> list[StoredEvent]:
    counts = Counter[str]()
    kept = []
    for stored in reversed(events):
        counts[stored.event.topic] += 1
        if history.topic_limit is None or counts[stored.event.topic] <= history.topic_limit:
            kept.append(stored)
    return kept
