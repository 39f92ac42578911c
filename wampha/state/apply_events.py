"""Applies the commands that store retained events and event history, exactly once and in publishing order.

Each `StoreBatch` command holds a batch of events to store. A node numbers these commands from 1, and proposes the next
one only after the previous one is applied. So it can safely repeat a command that may have been lost.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from wampha.base.metrics import Cut
from wampha.state import apply_histories
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.apply_inboxes import REFERENCES_PER_CHANGE, change_inbox
from wampha.state.apply_jobs import full_queue
from wampha.state.batch_notes import NO_EARLY_EVENTS, EarlyEvents
from wampha.state.changes import EventsStored
from wampha.state.commands import (
    PARTS_SINCE,
    Clear,
    Command,
    EventToStore,
    Expire,
    ExtendedEventToStore,
    ExtendedStoreBatch,
    HistorySpec,
    InboxStoreBatch,
    Incarnation,
    Outcome,
    Posted,
    SplitStoreBatch,
    StoreBatch,
    StorePart,
    UseParts,
)
from wampha.state.event_parts import CONTENT_BYTES_MAX, EventParts, joined
from wampha.state.event_table import EventTable, Handled
from wampha.state.history import History
from wampha.state.inbox_requests import InboxRequest
from wampha.state.inbox_table import InboxChanges
from wampha.state.stored_event import Order, StoredEvent, order_of


class EventRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {
            StoreBatch: self._store_batch,
            ExtendedStoreBatch: self._store_batch,
            InboxStoreBatch: self._store_batch,
            UseParts: self._use_parts,
            StorePart: self._store_part,
            SplitStoreBatch: self._store_split_batch,
        }

    def remove_node(self, owner: Incarnation) -> None:
        """Forget a dead node's last batch number, and the parts of its unfinished event. The stored events stay."""
        self._apply_context.tables.kept.handled.pop(owner, None)
        self._apply_context.tables.kept.parts.pop(owner, None)

    def _use_parts(self, index: int, _: UseParts) -> Outcome:
        tables = self._apply_context.tables
        tables.newest = max(tables.newest, PARTS_SINCE)  # a standalone node checks no versions
        return Outcome.OK

    def _store_part(self, index: int, part: StorePart) -> Outcome:
        context = self._apply_context
        if part.owner not in context.tables.up:
            return context.dead()
        known = context.tables.kept.parts_of(part.owner)
        if part.number != known.number or part.offset != known.size:
            context.counters.add("commands_stale")
            return Outcome.STALE
        if not part.data or part.offset + len(part.data) > CONTENT_BYTES_MAX:
            return Outcome.REFUSED
        context.tables.kept.parts[part.owner] = EventParts(known.number, (*known.parts, part.data))
        return Outcome.OK

    def _store_split_batch(self, index: int, split: SplitStoreBatch) -> Outcome:
        context = self._apply_context
        known = context.tables.kept.parts_of(split.owner)
        try:
            batch = joined(split, known.parts)
        except (ValueError, RecursionError):  # a repeated batch has no parts any more, and neither has a dead node
            return Outcome.REFUSED
        outcome = self._store_batch(index, batch)
        if outcome is Outcome.OK:
            context.tables.kept.parts[split.owner] = EventParts(known.number + 1)
            context.joined = batch
        return outcome

    def _store_batch(self, index: int, batch: StoreBatch) -> Outcome:
        context = self._apply_context
        kept = context.tables.kept
        if batch.owner not in context.tables.up:
            return context.dead()
        if batch.number != kept.handled_of(batch.owner).number + 1:
            context.counters.add("commands_stale")
            return Outcome.STALE
        run = _Run(kept)
        inbox_changes = InboxChanges() if type(batch) is InboxStoreBatch else None
        events, refused, repeated = self._apply_requests(index, batch, run, inbox_changes)
        run.finish()
        for realm in run.shrunk:
            kept.drop_empty(realm)
        handled = kept.handled[batch.owner] = Handled(batch.number, index, tuple(refused), tuple(repeated))
        kept.last_index = index
        context.unreported += inbox_changes.work // REFERENCES_PER_CHANGE if inbox_changes else 0
        early = EarlyEvents.of(batch) if run.shrunk else NO_EARLY_EVENTS  # that request is a `Clear`
        context.changes.append(
            EventsStored(
                index,
                batch.owner,
                batch.number,
                events,
                handled.refused,
                repeated,
                early=[*early.behind_events, *early.behind_calls],
                inbox_changes=inbox_changes,
                behind_calls=early.behind_calls,
            )
        )
        return Outcome.OK

    def replay(self, batches: Iterable[tuple[int, StoreBatch]]) -> None:
        """Apply a journal's consecutive batches, each with its log index. Check no owner, and record no change."""
        kept = self._apply_context.tables.kept
        run = _Run(kept)
        for index, batch in batches:
            self._apply_requests(index, batch, run, InboxChanges() if type(batch) is InboxStoreBatch else None)
            kept.last_index = index
        run.finish()
        for realm in run.shrunk:
            kept.drop_empty(realm)

    def _apply_requests(  # noqa: PLR0912 - helper calls would slow every stored event
        self, index: int, batch: StoreBatch, run: _Run, inbox_changes: InboxChanges | None
    ) -> tuple[list[tuple[str, StoredEvent]], list[int], list[tuple[int, int]]]:
        """Return the `events`, `refused` and `repeated` of `EventsStored`. The last events are still in `run`."""
        context = self._apply_context
        kept = context.tables.kept
        refused = []
        repeated = []
        events = []
        for place, item in enumerate(batch.requests):
            if not isinstance(item, EventToStore):
                run.finish()
                self._change(item, inbox_changes, run.shrunk)
                continue
            if item.specs != run.specs or item.realm != run.realm:
                run.begin(item)
            if not isinstance(item, ExtendedEventToStore):
                event = StoredEvent(index, place, item.event)
            elif inbox_changes is not None and type(item) is Posted and kept.is_of_former_holder(item):
                refused.append(place)
                continue
            else:
                is_job = apply_histories.is_job(item)
                if is_job:
                    run.flush()
                if item.key and (first := run.first_with_key(item)):
                    repeated.append((place, first))
                    continue
                event = apply_histories.stored_event(context, index, place, item)
                if is_job and full_queue(kept.in_realm(item.realm), item.specs, event.event):
                    refused.append(place)
                    continue
            if item.retain:
                if not kept.in_realm(item.realm).retain(event, batch.topics_max, batch.bytes_max):
                    refused.append(place)
                    continue
                run.shared.add((index, place))
            if inbox_changes is not None and type(item) is Posted:
                table = kept.inboxes.get(item.realm)
                if table and table.post(event, inbox_changes, item):
                    run.shared.add((index, place))
            run.events.append(event)
            events.append((item.realm, event))
        for place in refused:
            run.shrunk[batch.requests[place].realm] = None
        return events, refused, repeated

    def _change(
        self, request: Clear | Expire | InboxRequest, inbox_changes: InboxChanges | None, shrunk: dict[str, None]
    ) -> None:
        context = self._apply_context
        if isinstance(request, InboxRequest):
            change_inbox(context.tables.kept, request, inbox_changes or InboxChanges())
        elif isinstance(request, Expire):
            apply_histories.expire(context, request)
        else:  # the count limits the work per iteration
            context.unreported += context.tables.kept.in_realm(request.realm).clear(request.match, request.topic)
            shrunk[request.realm] = None


class _Run:
    """The collected events for the same histories. Adding them together is several times faster.

    Requests for other histories may come in between. The run then pauses, and keeps its events.
    """

    __slots__ = ("_kept", "_keys", "_paused", "_paused_histories", "events", "realm", "shared", "shrunk", "specs")

    def __init__(self, kept: EventTable) -> None:
        self.shrunk: Final[dict[str, None]] = {}  # the realms in which the entry may have left something empty
        # (realm, specs) -> the events of a paused run. No two runs, paused or not, have a history in common.
        self._paused: Final[dict[tuple[str, tuple[HistorySpec, ...]], list[StoredEvent]]] = {}
        self._paused_histories: Final[set[tuple[str, str, str]]] = set()  # (realm, match, topic); may have further ones
        self._keys: Final[set[bytes]] = set()  # of all requests so far
        self.shared: Final[set[Order]] = set()  # the places of the events that several stores have
        self._kept: Final = kept
        self.realm = ""
        self.specs: tuple[HistorySpec, ...] = ()
        self.events: list[StoredEvent] = []

    def begin(self, request: EventToStore) -> None:
        """Pause the present run, and begin or continue the one for a request's histories."""
        if self.events:
            self._paused[self.realm, self.specs] = self.events
            for spec in self.specs:
                self._paused_histories.add((self.realm, spec.match, spec.topic))
            self.events = []
        if self._paused:
            self.events = self._paused.pop((request.realm, request.specs), [])
            if not self.events and self._meets_paused_run(request):
                self.finish()
        self.realm = request.realm
        self.specs = request.specs

    def _meets_paused_run(self, request: EventToStore) -> bool:
        return any((request.realm, spec.match, spec.topic) in self._paused_histories for spec in request.specs)

    def first_with_key(self, request: ExtendedEventToStore) -> int:
        """Return the publication id of the stored or collected event with the request's key, or 0."""
        archives = self._kept.archives
        if request.key not in self._keys:
            self._keys.add(request.key)
            if not apply_histories.first_with_key(archives.get(request.realm), request):
                return 0
        self.flush()  # this may also drop the event with that key
        return apply_histories.first_with_key(archives.get(request.realm), request)

    def finish(self) -> None:
        """Add the events of all runs to their histories."""
        self.flush()
        while self._paused:
            (self.realm, self.specs), self.events = self._paused.popitem()
            self.flush()
        self._paused_histories.clear()

    def flush(self) -> None:
        """Add the events of the present run to their histories."""
        if not self.events:
            return
        if len(self.specs) > 1:
            self.shared.update(map(order_of, self.events))
        for spec in self.specs:
            history = self._kept.in_realm(self.realm).history(spec.match, spec.topic)
            if history.events.size > spec.events_max:
                self._add_and_cut(history, spec, "limit")
            elif history.bytes > spec.bytes_max + history.slack_bytes:
                self._add_and_cut(history, spec, "bytes_max")
            else:
                history.add_all(self.events, spec, self.shared)
            if history.topic_cuts:
                self._note_cut(spec, "topic_limit", history.topic_cuts)
                history.topic_cuts = 0
            if not history.bytes:  # the last event exceeded the history's limit
                self.shrunk[self.realm] = None
        self.events = []

    def _add_and_cut(self, history: History, spec: HistorySpec, setting: str) -> None:
        """Add the events to a history that already exceeds a limit, which therefore was lowered."""
        former_size = history.events.size
        history.add_all(self.events, spec, self.shared)
        shrunk = former_size - history.events.size - history.topic_cuts
        if shrunk > 0 or not history.topic_cuts:
            self._note_cut(spec, setting, max(1, shrunk))  # many small events may have replaced one larger event

    def _note_cut(self, spec: HistorySpec, setting: str, count: int) -> None:
        self._kept.cuts[Cut(self.realm, f"history {spec.match} {spec.topic}", setting)] += count
