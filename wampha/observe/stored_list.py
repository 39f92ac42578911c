"""Lists the retained events and event histories of all realms, from the replicated tables. It shows no payloads."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import attrs

from wampha.names.uri import EXACT
from wampha.observe.searches import ListQuery, Searches, SearchResult, matches, truncate
from wampha.routing.ports import Ledger
from wampha.state.stored_event import weight


class _Stored(NamedTuple):
    uri: str
    match: str
    realm: str
    kind: str  # retained or history
    events: int
    bytes: int  # as counted against the realm's limits
    last_ms: int  # the time of the newest event


STORED_SORTS: Final[Mapping[str, Callable[[_Stored], Any]]] = {
    "uri": lambda row: row.uri,
    "size": lambda row: -row.bytes,
    "last": lambda row: -row.last_ms,
}


@attrs.define(eq=False, repr=False)
class StoredList:
    """Lists each topic that has a retained event, and each event history that has events."""

    _ledger: Ledger
    _searches: Searches

    def ask(self, query: ListQuery, callback: Callable[[dict[str, Any]], None]) -> None:
        """Call `callback` with the retained events and event histories that match `query`, at once or later.

        The list gives their URIs, counts, sizes and times, but no payloads.
        """
        sort = STORED_SORTS[query.sort]

        def key(row: _Stored) -> tuple[Any, ...] | None:
            return (sort(row), row) if matches(query.search, row.uri) else None

        def done(found: SearchResult[_Stored]) -> None:
            rows = [{**row._asdict(), "uri": truncate(row.uri), "realm": truncate(row.realm)} for row in found.rows]
            callback({"count": found.total, "stored": rows, "missing": []})

        self._searches.run(lambda: self._rows(query.realm), key=key, limit=query.limit, wanted=query.wanted, done=done)

    def _rows(self, only: str | None) -> Iterator[_Stored]:
        for realm, archive in list(self._ledger.tables.kept.archives.items()):
            if only not in (None, realm):
                continue
            for (match, topic), history in list(archive.histories.items()):
                if events := history.events:
                    yield _Stored(topic, match, realm, "history", len(events), history.bytes, events[-1].event.time_ms)
            for retained in list(archive.retained.values()):
                last, size = retained[-1].event, sum(weight(each.event) for each in retained)
                yield _Stored(last.topic, EXACT, realm, "retained", len(retained), size, last.time_ms)
