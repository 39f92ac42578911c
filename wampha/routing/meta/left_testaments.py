"""Publish the retained testaments that a start finds in the stored data (protocol rule 589).

Their sessions have ended with the last run of a standalone node, or with the last cluster. No client is connected yet,
and no log exists. So the testaments go straight into the tables, in steps that each count as a log entry.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from wampha.names.uri import EXACT
from wampha.routing.meta.ordered_testaments import OrderedTestaments
from wampha.routing.ports import Ports
from wampha.routing.storage.large_events import meets_large_events, with_room
from wampha.routing.storage.lowered_limits import without_exceeded
from wampha.routing.storage.posting import Posting
from wampha.routing.storage.retention import report_no_room
from wampha.routing.storage.store_conditions import Condition, Write, fit, ignore
from wampha.state.apply_events import apply_without_log
from wampha.state.apply_inboxes import cost_of
from wampha.state.apply_testaments import event_of
from wampha.state.commands import (
    NO_OWNER,
    Clear,
    EventToStore,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    InboxStoreBatch,
    Posted,
    StoreBatch,
    without_limits,
)
from wampha.state.event_table import EventTable
from wampha.state.session_table import Terms
from wampha.state.session_updates import CLEAR, Testament
from wampha.state.stored_event import LARGE_BYTES, weight
from wampha.state.tables import Tables
from wampha.state.testators import Testator

_STEP_BYTES: Final = LARGE_BYTES  # about 200 small testaments, and never two large ones (`with_room`)
_NO_LIMIT: Final = 1 << 62


class LeftTestaments:
    """Turns the testaments in stored data into events, with this node's settings for stored data."""

    def __init__(self, ports: Ports, *, ordered: OrderedTestaments, posting: Posting) -> None:
        self._ports: Final = ports
        self._stores: Final = ports.stores
        self._ordered: Final = ordered
        self._posting: Final = posting

    def publish_next(self, tables: Tables, index: int) -> StoreBatch:
        """Publish some of the testaments in `tables` as the log entry `index`, and remove them. Return that entry."""
        batch = self._batch_of(self._take_next(tables), tables.kept)
        self._posting.report(apply_without_log(tables, index, batch))
        return batch

    def _take_next(self, tables: Tables) -> list[Write]:
        testators = tables.session_table.testators
        terms = Terms(self._ports.ledger.time.now_ms())
        writes: list[Write] = []
        size = 0
        taken: dict[int, int] = {}  # session id -> the number of its testaments in `writes`
        for testator, testament in _each_testament(tables):
            taken[testator.session] = taken.get(testator.session, 0) + 1
            for write in self._writes(tables.kept, testator, testament.unsealed(), terms):
                writes.append(write)
                size += write.size
            if size >= _STEP_BYTES:
                break
        for session, count in taken.items():
            testator = testators.by_session[session]
            testators.put(session, testator.realm, testator.testaments[count:])
        return writes

    def _writes(self, kept: EventTable, testator: Testator, testament: Testament, terms: Terms) -> Iterator[Write]:
        """Yield the requests that have the effect of the testament at its session's end (rules 151, 156, 225, 382)."""
        realm = testator.realm
        topic = testament.topic
        event = event_of(testament, testator.session, terms)
        size = weight(event)
        retains = testament.details.get(CLEAR) is not True
        if not retains:
            yield Write(Clear(realm, EXACT, topic), ignore, 0)
        specs = self._histories(kept, realm, topic)
        inboxes = kept.inboxes.get(realm)
        request = EventToStore(realm, event, retains, ())
        if inboxes and testament.details.get("_acknowledge") is True and inboxes.index.match(topic):
            request = Posted(realm, event, retains, specs)
            size += cost_of(kept, request)
        elif specs:
            request = ExtendedEventToStore(realm, event, retains, specs)
        yield Write(request, ignore, size, condition=Condition.ROOM)

    def _histories(self, kept: EventTable, realm: str, topic: str) -> tuple[ExtendedHistorySpec, ...]:
        """Return an ordered topic's histories. None may shrink, because the other nodes' limits are not known yet."""
        archive = kept.of(realm)
        on_disk = self._stores.of(realm).disk_limits
        specs = self._ordered.histories(realm, topic)
        specs = tuple(without_limits(each) if (each.match, each.topic) in on_disk else each for each in specs)
        return tuple(ExtendedHistorySpec.of(without_exceeded(self._stores, archive, each, topic)) for each in specs)

    def _batch_of(self, writes: list[Write], kept: EventTable) -> StoreBatch:
        """Return the command for these requests, within the realms' limits and their reserves."""
        writes, unretained = fit(writes, kept, self._stores.limits, may_use_reserve=lambda realm, event: True)
        for request in unretained:
            report_no_room(self._ports, request.realm, request.event.topic, request.event.publisher)
        if meets_large_events(writes, kept):
            writes = with_room(writes, kept, self._stores)
        requests: Any = tuple(write.request for write in writes)
        kind = InboxStoreBatch if Posted in map(type, requests) else ExtendedStoreBatch
        return kind(NO_OWNER, 0, _NO_LIMIT, _NO_LIMIT, requests)


def _each_testament(tables: Tables) -> Iterator[tuple[Testator, Testament]]:
    for testator in tables.session_table.testators.by_session.values():
        for testament in testator.testaments:
            yield testator, testament
