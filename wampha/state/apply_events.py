"""Applies the commands that store retained events and event history, exactly once and in publishing order.

Each `StoreBatch` command holds a batch of events to store. A node numbers these commands from 1, and proposes the next
one only after the previous one is applied. So it can safely repeat a command that may have been lost.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from wampha.base.metrics import Counters
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.apply_histories import expire, numbered, record_losses
from wampha.state.apply_inboxes import REFERENCES_PER_CHANGE, change_inbox
from wampha.state.apply_testaments import report_ordered, report_ordered_clear
from wampha.state.batch_notes import NO_EARLY_EVENTS, EarlyEvents
from wampha.state.changes import EventsStored
from wampha.state.commands import (
    PARTS_SINCE,
    SINCE,
    Clear,
    Command,
    EventToStore,
    Expire,
    ExtendedEventToStore,
    ExtendedStoreBatch,
    InboxStoreBatch,
    Incarnation,
    MoveJobs,
    Outcome,
    Posted,
    SplitStoreBatch,
    StoreBatch,
    StorePart,
    UseParts,
)
from wampha.state.event_parts import CONTENT_BYTES_MAX, EventParts, joined
from wampha.state.event_runs import Runs
from wampha.state.event_table import Handled
from wampha.state.inbox_requests import InboxRequest
from wampha.state.inbox_table import InboxChanges
from wampha.state.stored_event import StoredEvent
from wampha.state.tables import Tables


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
        runs = Runs(kept)
        inbox_changes = InboxChanges() if type(batch) is InboxStoreBatch else None
        events, refused, repeated = self._apply_requests(index, batch, runs, inbox_changes)
        runs.finish()
        for realm in runs.shrunk:
            kept.drop_empty(realm)
        if context.tables.session_table.testators.unstored:
            self._forget_stored_testaments(batch)
        handled = kept.handled[batch.owner] = Handled(batch.number, index, tuple(refused), tuple(repeated))
        kept.last_index = index
        context.unreported += inbox_changes.work // REFERENCES_PER_CHANGE if inbox_changes else 0
        early = EarlyEvents.of(batch) if runs.shrunk else NO_EARLY_EVENTS  # that request is a `Clear`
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

    def _forget_stored_testaments(self, batch: StoreBatch) -> None:
        testators = self._apply_context.tables.session_table.testators
        for request in batch.requests:
            if isinstance(request, EventToStore):
                testators.on_stored(request.event)

    def replay(self, commands: Iterable[tuple[int, StoreBatch | MoveJobs]]) -> None:
        """Apply a journal's consecutive commands, each with its log index. Check no owner, and record no change.

        Each is a batch, or `ends_jobs`.
        """
        tables = self._apply_context.tables
        kept = tables.kept
        runs = Runs(kept)
        for index, command in commands:
            if isinstance(command, MoveJobs):
                tables.newest = max(tables.newest, SINCE[MoveJobs])
                runs.end_jobs(index, command)
                continue
            self._apply_requests(index, command, runs, InboxChanges() if type(command) is InboxStoreBatch else None)
            kept.last_index = index
        runs.finish()
        for realm in runs.shrunk:
            kept.drop_empty(realm)

    def apply_unlogged(self, index: int, batch: StoreBatch) -> InboxChanges:
        """Apply one batch like `replay`, and return its changes to the inboxes."""
        kept = self._apply_context.tables.kept
        runs = Runs(kept)
        inbox_changes = InboxChanges()
        self._apply_requests(index, batch, runs, inbox_changes)
        runs.finish()
        for realm in runs.shrunk:
            kept.drop_empty(realm)
        return inbox_changes

    def _apply_requests(  # noqa: PLR0912 - helper calls would slow every stored event
        self, index: int, batch: StoreBatch, runs: Runs, inbox_changes: InboxChanges | None
    ) -> tuple[list[tuple[str, StoredEvent]], list[int], list[tuple[int, int]]]:
        """Return the `events`, `refused` and `repeated` of `EventsStored`. The last events are still in `runs`."""
        kept = self._apply_context.tables.kept
        refused = []
        repeated = []
        events = []
        run = None
        for place, item in enumerate(batch.requests):
            if not isinstance(item, EventToStore):
                if isinstance(item, InboxRequest):  # it concerns no history
                    change_inbox(kept, item, inbox_changes or InboxChanges())
                else:
                    self._shrink(item, batch.requests[place + 1 : place + 2], runs)
                    run = None
                continue
            if run is None or item.specs != run.specs or item.realm != run.realm:
                run = runs.of(item)
            if not isinstance(item, ExtendedEventToStore):
                event = StoredEvent(index, place, item.event)
            elif inbox_changes is not None and type(item) is Posted and kept.is_of_former_holder(item):
                refused.append(place)
                continue
            else:
                if item.key:
                    if first := runs.first_with_key(run, item):
                        repeated.append((place, first))
                        continue
                    if item.retain:
                        report_ordered(self._apply_context, item, (index, place))
                if run.is_ordered is None:
                    run.is_ordered = record_losses(kept, item)
                if run.is_ordered:
                    event = numbered(index, place, item)
                else:
                    event = StoredEvent(index, place, item.event, item.key if run.is_job else b"")
                if run.is_job and not runs.take_room(run, event):
                    refused.append(place)
                    continue
            if item.retain:
                if not kept.in_realm(item.realm).retain(event, batch.topics_max, batch.bytes_max):
                    refused.append(place)
                    continue
                runs.shared.add((index, place))
            if inbox_changes is not None and type(item) is Posted:
                table = kept.inboxes.get(item.realm)
                if table and table.post(event, inbox_changes, item) and item.specs:
                    runs.shared.add((index, place))
            run.events.append(event)
            events.append((item.realm, event))
        for place in refused:
            runs.shrunk[batch.requests[place].realm] = None
        return events, refused, repeated

    def _shrink(self, request: Clear | Expire, following: Sequence[object], runs: Runs) -> None:
        """Apply a deletion. `following` has the batch's next request, if there is one."""
        context = self._apply_context
        runs.finish()
        if isinstance(request, Expire):
            expire(context, request)
            return
        if following:
            report_ordered_clear(context, request, following[0])
        archive = context.tables.kept.in_realm(request.realm)
        context.unreported += archive.clear(request.match, request.topic)  # the count limits the work per iteration
        runs.shrunk[request.realm] = None


def apply_without_log(tables: Tables, index: int, batch: StoreBatch) -> InboxChanges:
    """Apply a batch to stored data that no state machine uses yet (protocol rule 589)."""
    context = ApplyContext(Counters())
    context.tables = tables
    inbox_changes = EventRules(context).apply_unlogged(index, batch)
    del context.tables  # the rules and their context are in a cycle, which is collected much later
    return inbox_changes
