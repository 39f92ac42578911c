"""Searches large tables in small batches, so that clients are not delayed."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable
from itertools import islice
from typing import Any, Final, Generic, NamedTuple, TypeVar

from wampha.routing.ports import Clock

_SCAN_BATCH_MAX: Final = 500  # rows scanned per event-loop iteration, which takes at most 1.5 ms
_PAUSE_S: Final = 0.005  # between batches; this leaves three quarters of the time for clients
ROWS_MAX: Final = 1000  # rows in a result
_NAME_SHOWN_MAX: Final = 200  # characters of a name or URI in a result; this keeps a response below 1 MB

_Row = TypeVar("_Row")


class ListQuery(NamedTuple):
    search: str  # casefolded; empty matches everything
    realm: str | None  # None matches all realms
    sort: str
    limit: int
    rates: bool = False  # measure and include message rates
    node: str | None = None  # only sessions on this node
    holding: int = 0  # only sessions that have the subscription or registration with this id


class SearchResult(NamedTuple, Generic[_Row]):
    """The first matching rows in sort order, and the number of all matching rows."""

    rows: list[_Row]
    total: int


_Scan = Generator[None, None, SearchResult[Any]]


class Searches:
    """A queue of searches for the dashboard's lists. It runs one at a time, in batches with pauses between them."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._queue: Final[
            deque[tuple[Generator[None, None, SearchResult[Any]], Callable[[SearchResult[Any]], None]]]
        ] = deque()

    def run(
        self,
        rows: Callable[[], Iterable[_Row]],
        *,
        key: Callable[[_Row], tuple[Any, ...] | None],
        limit: int,
        done: Callable[[SearchResult[_Row]], None],
    ) -> None:
        """Sort the rows by `key`, and call `done` with the first `limit`. A row whose key is None does not match.

        A small search may call `done` before this returns. `rows` is called when the search starts, and its result
        must tolerate changes to the tables during the search.
        """
        self._queue.append((_scan(rows, key, limit), done))
        if len(self._queue) == 1:
            self._scan_batch()

    def _scan_batch(self) -> None:
        scan, done = self._queue[0]
        result = None
        try:
            next(scan)
        except StopIteration as finished:
            result = finished.value
            self._queue.popleft()
        if self._queue:
            self._clock.call_later(_PAUSE_S, self._scan_batch)
        if result is not None:
            done(result)


def _scan(get_rows: Callable[[], Iterable[_Row]], key: Callable[[_Row], tuple[Any, ...] | None], limit: int) -> _Scan:
    """Return the `limit` rows with the lowest keys, and the number of matches. Yield between batches of rows.

    A row whose key is None does not match.
    """
    rows, total = iter(get_rows()), 0
    first: list[tuple[tuple[Any, ...], _Row]] = []
    while True:
        batch = list(islice(rows, _SCAN_BATCH_MAX))
        if matching := [(sort_key, row) for row in batch if (sort_key := key(row)) is not None]:
            total += len(matching)
            first = sorted(first + matching, key=lambda each: each[0])[:limit]
        if len(batch) < _SCAN_BATCH_MAX:
            return SearchResult([row for _, row in first], total)
        yield


def matches(search: str, *texts: str) -> bool:
    """Return True if one of the strings contains `search`, ignoring case. `search` must be casefolded."""
    return not search or any(search in text.casefold() for text in texts)


def truncate(text: str) -> str:
    """Shorten a client-supplied string to `_NAME_SHOWN_MAX` characters."""
    return text if len(text) <= _NAME_SHOWN_MAX else f"{text[: _NAME_SHOWN_MAX - 1]}…"
