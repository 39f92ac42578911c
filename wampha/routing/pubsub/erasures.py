"""Delete stored data from the tables of all nodes, and have each voter remove it from its files.

A deletion ends with a new *mark* in the tables, which makes each voter rewrite its journal.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from wampha.errors import Unavailable
from wampha.names.patterns import matcher, overlap
from wampha.names.uri import EXACT, PREFIX
from wampha.routing.order.confirmations import LogWaits
from wampha.routing.ports import Ports
from wampha.routing.pubsub.event_store_writer import EventStoreWriter
from wampha.routing.pubsub.posting import Posting
from wampha.routing.pubsub.retained_clears import RetainedClears
from wampha.routing.runtime.parts import Part
from wampha.routing.runtime.work import SLICE_S, Job, Steps
from wampha.state.apply_erasures import cookies_of, selected
from wampha.state.commands import BELOW, SINCE, Clear, Delete, Entrusted, Erase, Outcome
from wampha.state.event_table import ERASURES, Archive, erasure_mark
from wampha.state.history import DROPS_MAX
from wampha.state.inbox_requests import Trim, removals
from wampha.state.inbox_table import InboxTable, News
from wampha.state.retained_table import RetainedTable

_ERASURES_MAX: Final = 1000  # in progress on one node; further ones are refused
_STEP_EVENTS: Final = 5000  # queued ones that one step examines
_UNCONFIRMED: Final = "The cluster did not confirm the deletion in time. It may still take effect; repeat it."

Done = Callable[[Unavailable | None], None]  # gets the error, or None once all serving nodes have deleted the data


class Target(NamedTuple):
    """The data to delete: all of a realm, the history with a prefix or wildcard pattern, or an exact topic's events."""

    realm: str
    match: str = ""  # empty for the whole realm; `BELOW` for the topics with a prefix
    topic: str = ""
    publication: int = 0  # of the topic's only event to delete
    rewrites: bool = True  # the voters must remove the data from their files
    is_retained: bool = False  # delete only the retained events of an exact topic, or of a prefix

    @property
    def needs_delete(self) -> bool:
        return self.match == BELOW or bool(self.publication)


class Amount(NamedTuple):
    """The size of a target's stored data."""

    retained_topics: int
    history_events: int  # with `BELOW`, the count stops above `DROPS_MAX`
    cookies: int  # rows of the cookie table
    inboxes: int = 0


class Erasures(Part):
    """This node's deletions of histories, retained events and realms."""

    def __init__(
        self, ports: Ports, *, log_waits: LogWaits, writer: EventStoreWriter, posting: Posting, clears: RetainedClears
    ) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._work: Final = ports.work
        self._stores: Final = ports.stores
        self._log_waits: Final = log_waits
        self._writer: Final = writer
        self._posting: Final = posting
        self._clears: Final = clears
        self._under_way = 0

    def spares_queues(self, target: Target) -> bool:
        """Return True if inboxes may keep events of the target, because they were not searched (rule 238)."""
        if target.is_retained:
            return False
        table = self._ledger.tables.kept.inboxes.get(target.realm)
        return bool(target.match and table and table.events) and not (target.rewrites and self._posting.may_extend)

    def covers_jobs(self, target: Target) -> bool:
        """Return True if the target has topics of a job queue. Its finished jobs are then only in the journals."""
        if target.is_retained:
            return False
        is_topic = target.match == EXACT and "*" not in target.topic and all(target.topic.split("."))
        if not is_topic and target.match != BELOW:  # a pattern names a history, and deletes no job
            return False
        match = EXACT if is_topic else PREFIX
        return any(overlap(each.match, each.uri, match, target.topic) for each in self._stores.of(target.realm).queues)

    def amount(self, target: Target) -> Amount:
        tables = self._ledger.tables
        archive = tables.kept.of(target.realm) or Archive()
        histories = archive.histories
        if target.is_retained:
            return Amount(_count_retained(archive.retained, target), 0, 0)
        if not target.match:
            events = sum(len(history.events) for history in histories.values())
            cookies = sum(1 for _ in cookies_of(tables, target.realm))
            inboxes = tables.kept.inboxes.get(target.realm)
            return Amount(len(archive.retained), events, cookies, 0 if inboxes is None else inboxes.sessions)
        if target.needs_delete:
            return Amount(0, len(selected(archive, *target[1:4])), 0)
        if target.match == EXACT:
            return Amount(0, sum(len(history.topics.get(target.topic, ())) for history in histories.values()), 0)
        history = histories.get((target.match, target.topic))
        return Amount(0, 0 if history is None else len(history.events), 0)

    def erase(self, target: Target, done: Done) -> None:
        """Delete a target's data. `done` never runs if this node stops or is declared dead first.

        Raises Unavailable, without any effect, if too many deletions are in progress, or if a node is too old.
        """
        if self._under_way >= _ERASURES_MAX:
            raise Unavailable("Too many deletions of stored data are in progress on this node; try again later.")
        if target.needs_delete and self._ledger.tables.readable() < SINCE[Delete]:
            raise Unavailable("Nothing was deleted: a node's release cannot delete by id or prefix. Upgrade all nodes.")
        if target.is_retained:
            self._clear_retained(target, done)
            return
        self._under_way += 1
        table = self._ledger.tables.kept.inboxes.get(target.realm)
        self._start(target, table.serial if table and target.match and target.rewrites else 0, done)

    def reset(self) -> None:
        """Forget the deletions in progress. Called when the cluster has declared this node dead."""
        self._under_way = 0

    def _clear_retained(self, target: Target, done: Done) -> None:
        def on_cleared() -> None:
            mark = Entrusted(ERASURES, erasure_mark(target.realm, self._clock.wall_ms()), True, ())
            self._writer.keep_all([mark] if target.rewrites else [], partial(done, None))

        clear = Clear(target.realm, target.match, target.topic)
        if target.match == EXACT:
            self._writer.keep_all([clear], on_cleared)
        else:
            self._clears.clear(clear, on_cleared)

    def _start(self, target: Target, last: int, done: Done) -> None:
        self._work.run(self, Job(self._unqueue(target, last, done)))

    def _unqueue(self, target: Target, last: int, done: Done) -> Steps:
        """Remove the target's queued events up to the serial `last`. Then search again, since a group moves them."""
        table = self._ledger.tables.kept.inboxes.get(target.realm)
        requests = list[Trim]()
        if table is not None and last and self._posting.may_extend:
            yield from _find_queued(table, target, last, requests)
        if requests:
            self._writer.keep_all(requests, partial(self._start, target, last, done))
        else:
            yield from self._propose(target, done)

    def _propose(self, target: Target, done: Done) -> Steps:
        """Propose one `Erase`. It is never repeated after an unknown outcome, since it could delete later events."""
        yield SLICE_S if target.publication else None  # a pause, because the caller may have just scanned for that id
        amount = self.amount(target)
        yield None  # finding an id takes as long as applying its deletion, so this node cannot outpace the others
        is_last = (amount.history_events if target.match in (EXACT, BELOW) else amount.cookies) <= DROPS_MAX
        fields = (self._ledger.owner, *target[:3], self._clock.wall_ms() if target.rewrites else 0)
        erase = Delete(*fields, target.publication) if target.needs_delete else Erase(*fields)
        table = None if target.match else self._ledger.tables.kept.inboxes.get(target.realm)
        self._ledger.propose(erase, partial(self._decided, target, is_last, table, done))

    def _decided(self, target: Target, is_last: bool, table: InboxTable | None, done: Done, outcome: Outcome) -> None:
        kept = self._ledger.tables.kept
        if outcome is Outcome.OK and table is not None:
            queues = (each for each in table.inboxes.values() if each.count)
            self._posting.report(News(dropped=[(table.realm, each.name, each.count, "erased") for each in queues]))
        index = max((kept.erased, *kept.spared))
        archive = kept.of(target.realm)
        if is_last and archive and target.match in (EXACT, BELOW) and not target.publication:
            is_last = all(left.index > index for _, left in selected(archive, *target[1:4]))  # the count may have grown
        if outcome is Outcome.OK and not is_last:
            self._work.run(self, Job(self._propose(target, done)))
            return
        self._under_way = max(0, self._under_way - 1)
        if outcome is Outcome.OK:
            self._log_waits.when_safe(index, partial(done, None))
        else:
            done(Unavailable(_UNCONFIRMED))


def _count_retained(table: RetainedTable, target: Target) -> int:
    if target.match == EXACT:
        return int(target.topic in table)
    return sum(len(part.topics(*search)) for part, *search in table.view(target.match, target.topic).searches())


def _find_queued(table: InboxTable, target: Target, last: int, requests: list[Trim]) -> Steps:
    """Add the requests that remove a target's events from all queues."""
    matches = matcher(PREFIX if target.match == BELOW else target.match, target.topic)
    found = set[int]()
    for number, serial in enumerate(list(table.events), 1):
        stored = table.events.get(serial) if serial <= last else None
        if stored and matches(stored.event.topic) and target.publication in (0, stored.event.publication):
            found.add(serial)
        if not number % _STEP_EVENTS:
            yield None
    if not found:
        return
    for inbox in list(table.inboxes.values()):
        if inbox.count:
            serials = sorted(found.intersection(inbox.queue[inbox.head :]))
            requests += removals(table.realm, inbox.name, serials, "erased")
            yield None
