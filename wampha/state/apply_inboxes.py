"""Applies the command that marks a log for inboxes, and passes requests and events to the realms' inbox tables."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from operator import attrgetter
from typing import Final

from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.commands import Command, ExtendInboxes, Incarnation, Outcome, Posted, UseInboxes, version_of
from wampha.state.event_table import EventTable
from wampha.state.inbox_requests import Close, InboxRequest, Open, Save, Trim
from wampha.state.inbox_table import DROPPING_COST, FREEING_COST, InboxChanges, InboxTable
from wampha.state.stored_event import OVERHEAD_BYTES, is_inbox_copy, weight

REFERENCES_PER_CHANGE: Final = 20  # they take about as long as one `Change`
_PENDING_BYTES: Final = 2 << 20  # a queue may grow by this much before a new request is applied
_bytes_of: Final = attrgetter("event_bytes")


class InboxRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {UseInboxes: self._use, ExtendInboxes: self._use}

    def remove_node(self, owner: Incarnation) -> None:
        """Do nothing, because no inbox belongs to a node."""

    def _use(self, index: int, command: UseInboxes) -> Outcome:
        tables = self._apply_context.tables
        tables.newest = max(tables.newest, version_of(command))  # a standalone node checks no versions
        tables.kept.inbox_epoch = tables.kept.inbox_epoch or command.epoch % (1 << 62)
        return Outcome.OK


def cost_of(kept: EventTable, request: InboxRequest | Posted) -> int:
    """Estimate the `InboxChanges.work` of a request. For an event, add the bytes of the names that it has."""
    table = kept.inboxes.get(request.realm)
    if isinstance(request, Posted):
        return len(" ".join((request.inbox, *request.names)).encode()) + (_posting_cost(table, request) if table else 0)
    if table is None or (inbox := table.inboxes.get(request.name)) is None:
        return 0
    if isinstance(request, Save):
        return FREEING_COST * (bisect_right(inbox.queue, request.cursor, inbox.head) - inbox.head)
    if isinstance(request, Trim) and request.serials:
        return FREEING_COST * len(request.serials) + inbox.count // 4
    return FREEING_COST * (len(inbox.filters) + (inbox.count if isinstance(request, Open | Close | Trim) else 0))


def _posting_cost(table: InboxTable, request: Posted) -> int:
    """Count a reference for each target. In a full queue, the event also pushes out smaller ones of its own size."""
    if request.is_only and is_inbox_copy(request.event):
        return len(request.names)
    cost = 0
    nearly_full = table.limits.queue_bytes_max - _PENDING_BYTES
    for members in table.index.match(request.event.topic):
        cost += len(members)
        if len(members) > 1 and max(map(_bytes_of, members.values())) > nearly_full:
            cost += len(members) * (DROPPING_COST + FREEING_COST * (weight(request.event) // OVERHEAD_BYTES))
    return cost


def change_inbox(kept: EventTable, request: InboxRequest, changes: InboxChanges) -> None:
    """Apply a request. A realm has a table only while it has inboxes."""
    if isinstance(request, Open) and request.realm not in kept.inboxes:
        kept.inboxes[request.realm] = InboxTable(request.realm, request.limits)
    if (table := kept.inboxes.get(request.realm)) is not None:
        table.apply(request, changes)
        if not table.inboxes:
            del kept.inboxes[request.realm]
