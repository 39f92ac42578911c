"""An ordered history and its events, for the tests of seals."""

from __future__ import annotations

from wampha.state.commands import (
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    Incarnation,
    KeptEvent,
)
from wampha.state.tables import Tables

OWNER, SPEC = Incarnation("a", 1), ExtendedHistorySpec("prefix", "", 9, 10**6, ordered=True, topic_events_max=1)


def keep(*topics: str) -> ExtendedStoreBatch:
    events = (KeptEvent(0, topic, 1, 1, False, b"", b"", 0, 0, b"") for topic in topics)
    return ExtendedStoreBatch(
        OWNER, 1, 9, 9, tuple(ExtendedEventToStore("realm", each, False, (SPEC,)) for each in events)
    )


def ordered(since: int = 1) -> Tables:
    tables = Tables()
    tables.kept.ordering.epoch, tables.kept.ordering.since = "0-first", {b"history": since}
    return tables
