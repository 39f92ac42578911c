"""Applies the commands that store retained events and event history, exactly once and in publishing order.

Each `Keep` command holds a batch of events to store. A node numbers these commands from 1, and proposes the next one
only after the previous one is applied. So it can safely repeat a command that may have been lost.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha.metrics import Cut
from wampha.state import apply_histories
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.apply_inboxes import REFERENCES_PER_CHANGE, change_inbox
from wampha.state.apply_jobs import full_queue
from wampha.state.changes import EventsStored
from wampha.state.commands import (
    IN_TURN,
    Clear,
    Command,
    Entrusted,
    Expire,
    ExtendedEntrusted,
    ExtendedKeep,
    InboxKeep,
    Keep,
    Outcome,
    Owner,
    Posted,
    Ring,
)
from wampha.state.event_table import EventTable, Handled
from wampha.state.history import History
from wampha.state.inbox_requests import InboxRequest
from wampha.state.inbox_table import News
from wampha.state.stored_event import StoredEvent

_DIGITS: Final = 4  # of a place in an entry


class EventRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = dict.fromkeys(
            (Keep, ExtendedKeep, InboxKeep), self._keep
        )

    def remove_node(self, owner: Owner) -> None:
        """Forget the sequence number of a dead node's last request to store events. The stored events stay."""
        self._apply_context.tables.kept.handled.pop(owner, None)

    def _keep(self, index: int, keep: Keep) -> Outcome:  # noqa: PLR0912 - helper calls would slow every stored event
        context, kept = self._apply_context, self._apply_context.tables.kept
        if keep.owner not in context.tables.up:
            return context.dead()
        if keep.number != kept.handled_of(keep.owner).number + 1:
            context.counters.add("commands_stale")
            return Outcome.STALE
        refused, repeated, events, run = [], [], [], _Run(kept)
        news = News() if type(keep) is InboxKeep else None
        for place, item in enumerate(keep.wishes):
            if type(item) is Entrusted:
                event = StoredEvent(index, place, item.event)
            elif not isinstance(item, Entrusted):
                run.finish()
                self._change(item, news)
                continue
            elif news is not None and type(item) is Posted and kept.is_of_former_holder(item):
                refused.append(place)
                continue
            elif isinstance(item, ExtendedEntrusted):
                is_job = apply_histories.is_job(item)
                if item.key or is_job or item.rings != run.rings:
                    run.finish()
                if item.key and (first := apply_histories.first_with_key(kept.in_realm(item.realm), item)):
                    repeated.append((place, first))
                    continue
                event = apply_histories.stored_event(context, index, place, item)
                if is_job and full_queue(kept.in_realm(item.realm), item.rings, event.event):
                    refused.append(place)
                    continue
            if item.retain and not kept.in_realm(item.realm).retain(event, keep.topics_max, keep.bytes_max):
                refused.append(place)
                continue
            if news is not None and type(item) is Posted and (table := kept.inboxes.get(item.realm)):
                table.post(event, news, item)
            if item.rings != run.rings or item.realm != run.realm:
                run.begin(item)
            run.events.append(event)
            events.append((item.realm, event))
        run.finish()
        handled = kept.handled[keep.owner] = Handled(keep.number, index, tuple(refused), tuple(repeated))
        kept.last_index = index
        context.unreported += news.work // REFERENCES_PER_CHANGE if news else 0
        context.changes.append(
            EventsStored(index, keep.owner, keep.number, events, handled.refused, repeated, _early(keep), 0, news)
        )
        return Outcome.OK

    def _change(self, request: Clear | Expire | InboxRequest, news: News | None) -> None:
        context = self._apply_context
        if isinstance(request, InboxRequest):
            change_inbox(context.tables.kept, request, news or News())
        elif isinstance(request, Expire):
            apply_histories.expire(context, request)
        else:  # the count limits the work per iteration
            context.unreported += context.tables.kept.in_realm(request.realm).clear(request.match, request.topic)


def _early(keep: Keep) -> list[int]:
    last = keep.wishes[-1] if keep.wishes else None
    if not isinstance(last, Clear) or last.match != IN_TURN:
        return []
    return [int(place) for place in last.topic.split() if place.isascii() and place.isdigit() and len(place) <= _DIGITS]


class _Run:
    """Consecutive events of one entry for the same histories. Adding them together is several times faster."""

    __slots__ = ("_histories", "_kept", "events", "realm", "rings")

    def __init__(self, kept: EventTable) -> None:
        self._kept: Final = kept
        self._histories: list[tuple[History, Ring]] = []
        self.realm: str | None = None  # None between two runs
        self.rings: tuple[Ring, ...] = ()
        self.events: list[StoredEvent] = []

    def begin(self, request: Entrusted) -> None:
        self.finish()
        in_realm = self._kept.in_realm
        self._histories = [(in_realm(request.realm).history(ring.match, ring.topic), ring) for ring in request.rings]
        self.realm, self.rings = request.realm, request.rings

    def finish(self) -> None:
        """Add the collected events to their histories."""
        if self.events:
            for history, ring in self._histories:
                if history.events.size > ring.events_max:
                    self._add_and_cut(history, ring, "limit")
                elif history.bytes > ring.bytes_max + history.slack_bytes:
                    self._add_and_cut(history, ring, "bytes_max")
                else:
                    history.add_all(self.events, ring)
                if history.topic_cuts:
                    self._note_cut(ring, "topic_limit", history.topic_cuts)
                    history.topic_cuts = 0
            self.realm, self.events = None, []

    def _add_and_cut(self, history: History, ring: Ring, setting: str) -> None:
        """Add the events to a history that already exceeds a limit, which therefore was lowered."""
        former_size = history.events.size
        history.add_all(self.events, ring)
        shrunk = former_size - history.events.size - history.topic_cuts
        if shrunk > 0 or not history.topic_cuts:
            self._note_cut(ring, setting, max(1, shrunk))  # many small events may have replaced one larger event

    def _note_cut(self, ring: Ring, setting: str, count: int) -> None:
        assert self.realm is not None
        self._kept.cuts[Cut(self.realm, f"history {ring.match} {ring.topic}", setting)] += count
