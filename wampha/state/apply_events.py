"""Applies the commands that store retained events and event history, exactly once and in publishing order.

Each `Keep` command holds a batch of events to store. A node numbers these commands from 1, and proposes the next one
only after the previous one is applied. So it can safely repeat a command that may have been lost.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha.state import apply_histories
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.changes import EventsStored
from wampha.state.commands import Clear, Command, Expire, ExtendedEntrusted, ExtendedKeep, Keep, Outcome, Owner
from wampha.state.event_table import Handled
from wampha.state.stored_event import StoredEvent

FROM_LOG_SINCE: Final = 3  # nodes that read this command version deliver stored events from the log


class EventRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {Keep: self._keep, ExtendedKeep: self._keep}

    def remove_node(self, owner: Owner) -> None:
        """Forget the sequence number of a dead node's last request to store events. The stored events stay."""
        self._apply_context.tables.kept.handled.pop(owner, None)

    def _keep(self, index: int, keep: Keep) -> Outcome:
        context, kept = self._apply_context, self._apply_context.tables.kept
        if keep.owner not in context.tables.up:
            return context.dead()
        if keep.number != kept.handled_of(keep.owner).number + 1:
            context.counters.add("commands_stale")
            return Outcome.STALE
        refused, repeated, events = [], [], []
        for place, item in enumerate(keep.wishes):
            if isinstance(item, Expire):
                apply_histories.expire(context, item)
                continue
            archive = kept.in_realm(item.realm)
            if isinstance(item, Clear):
                context.unreported += archive.clear(item.match, item.topic)  # this limits the work per iteration
                continue
            if not isinstance(item, ExtendedEntrusted):
                event = StoredEvent(index, place, item.event)
            elif first := apply_histories.first_with_key(archive, item):
                repeated.append((place, first))
                continue
            else:
                event = apply_histories.stored_event(context, index, place, item)
            if item.retain and not archive.retain(event, keep.topics_max, keep.bytes_max):
                refused.append(place)
                continue
            for ring in item.rings:
                archive.history(ring.match, ring.topic).add(event, ring)
            events.append((item.realm, event))
        handled = kept.handled[keep.owner] = Handled(keep.number, index, tuple(refused), tuple(repeated))
        kept.last_index = index
        from_log = context.tables.readable() >= FROM_LOG_SINCE
        context.changes.append(
            EventsStored(index, keep.owner, keep.number, from_log, events, handled.refused, repeated)
        )
        return Outcome.OK
