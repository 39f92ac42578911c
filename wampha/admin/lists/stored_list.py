"""Lists the retained events and event histories of all realms, from the replicated tables. It shows no payloads.

A realm may have 500,000 retained topics. So the search first finds a bound for the sort keys in each part of the table
(`state/retained_table.py`), and then builds rows only for the parts that can be among the first.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

import attrs

from wampha.admin.lists.largest_users import largest_users
from wampha.admin.lists.searches import ListQuery, Scan, Searches, SearchResult, matches, truncate
from wampha.names.uri import EXACT
from wampha.routing.ports import Ledger
from wampha.routing.storage.store_users import StoreId, StoreUsageByUser
from wampha.state.commands import JOBS
from wampha.state.event_table import Archive
from wampha.state.history import History
from wampha.state.retained_part import RetainedRange
from wampha.state.retained_table import View
from wampha.state.stored_event import weight

_NAMES_PER_STEP: Final = 2000


class _Stored(NamedTuple):
    uri: str
    match: str
    realm: str
    kind: str  # retained or history
    events: int
    bytes: int  # as counted against the realm's limits
    last_ms: int  # the time of the newest event


class _Sort(NamedTuple):
    """An order of the list: by descending value, and then by URI."""

    of_row: Callable[[_Stored], int]
    of_topics: Callable[[RetainedRange, Collection[str]], Iterable[int]]  # the same values, without building rows
    of_part: Callable[[RetainedRange], int]  # no topic of the part has a higher value


def _sizes(part: RetainedRange, topics: Collection[str]) -> Iterable[int]:
    if part.earlier:
        return [sum(weight(each.event) for each in part.get(topic)) for topic in topics]
    return map(weight, map(attrgetter("event"), map(part.last.__getitem__, topics)))


def _times(part: RetainedRange, topics: Collection[str]) -> Iterable[int]:
    return map(attrgetter("event.time_ms"), map(part.last.__getitem__, topics))


STORED_SORTS: Final[Mapping[str, _Sort]] = {
    "uri": _Sort(lambda _: 0, lambda _, topics: [0] * len(topics), lambda _: 0),
    "size": _Sort(attrgetter("bytes"), _sizes, attrgetter("largest")),
    "last": _Sort(attrgetter("last_ms"), _times, attrgetter("latest_ms")),
}


@attrs.define(eq=False, repr=False)
class StoredList:
    """Lists each topic that has a retained event, and each event history that has events."""

    _ledger: Ledger
    _searches: Searches
    _users: StoreUsageByUser

    def ask(self, query: ListQuery, callback: Callable[[dict[str, Any]], None]) -> None:
        """Call `callback` with the retained events and event histories that match `query`, at once or later.

        The list gives their URIs, counts, sizes and times, but no payloads.
        """

        largest: list[dict[str, Any]] = []

        def is_listed(store: StoreId) -> bool:
            return store.kind != JOBS and query.realm in (None, store.realm)

        def scan() -> Scan:
            largest.extend((yield from largest_users(self._ledger, self._users, is_listed)))
            return (yield from self._scan(query))

        def done(found: SearchResult[_Stored]) -> None:
            rows = [{**row._asdict(), "uri": truncate(row.uri), "realm": truncate(row.realm)} for row in found.rows]
            callback({"count": found.total, "stored": rows, "largest": largest, "missing": []})

        self._searches.start(scan(), wanted=query.wanted, done=done)

    def _scan(self, query: ListQuery) -> Scan:
        sort = STORED_SORTS[query.sort]
        total = 0
        first = _FirstRows(sort, query.limit)
        views: list[View] = []  # they keep the parts unchanged
        parts: list[
            tuple[tuple[int, str], str, RetainedRange]
        ] = []  # (no row of the part sorts before this, realm, part)
        for realm, archive in list(self._ledger.tables.kept.archives.items()):
            if query.realm not in (None, realm):
                continue
            for rows in _history_rows(realm, archive, query.search):
                total += len(rows)
                first.add(rows)
                yield
            views.append(archive.retained.view())
            for part in views[-1].parts:
                if topics := _found(part, query.search):
                    total += len(topics)
                    parts.append(((-sort.of_part(part), min(topics)), realm, part))
                yield
        for best, realm, part in sorted(parts, key=itemgetter(0)):
            if not first.admits(best):
                break
            topics = _found(part, query.search)
            keys = zip((-value for value in sort.of_topics(part, topics)), topics, strict=True)
            first.add([_retained_row(realm, part, key[1]) for key in sorted(filter(first.admits, keys))[: query.limit]])
            yield
        return SearchResult(first.rows, total)


@attrs.define(eq=False, repr=False)
class _FirstRows:
    """The first `limit` rows of those that were added."""

    _sort: _Sort
    _limit: int
    rows: list[_Stored] = attrs.field(factory=list, init=False)
    _worst: tuple[int, str] | None = attrs.field(default=None, init=False)  # the last row's key, once there are enough

    def admits(self, key: tuple[int, str]) -> bool:
        return self._worst is None or key <= self._worst

    def add(self, rows: list[_Stored]) -> None:
        value = self._sort.of_row
        if rows := [row for row in rows if self.admits((-value(row), row.uri))]:
            self.rows = sorted(self.rows + rows, key=lambda row: (-value(row), row))[: self._limit]
            if len(self.rows) == self._limit:
                self._worst = (-value(self.rows[-1]), self.rows[-1].uri)


def _found(part: RetainedRange, search: str) -> Collection[str]:
    """Return the part's topics that contain `search`, which must be casefolded."""
    if not search:
        return part.last.keys()
    return [topic for topic in part.last if search in topic.casefold()] if search in part.text.casefold() else ()


def _history_rows(realm: str, archive: Archive, search: str) -> Iterable[list[_Stored]]:
    """Yield a row for each history whose pattern or one of whose topics contains `search`, and pauses without one."""
    for (match, pattern), history in archive.event_histories().items():
        names = [pattern] if matches(search, pattern) else list(history.topics)
        for at in range(0, len(names), _NAMES_PER_STEP):
            if not history.is_empty and matches(search, "\n".join(names[at : at + _NAMES_PER_STEP])):
                size = history.bytes + history.disk_bytes
                yield [_Stored(pattern, match, realm, "history", history.count, size, _last_ms(history))]
                break
            yield []


def _last_ms(history: History) -> int:
    if history.segments is not None and not history.events:
        return history.segments.rows[-1].last_ms
    return history.events[-1].event.time_ms


def _retained_row(realm: str, part: RetainedRange, topic: str) -> _Stored:
    events = part.get(topic)
    size = sum(weight(each.event) for each in events)
    return _Stored(topic, EXACT, realm, "retained", len(events), size, events[-1].event.time_ms)
