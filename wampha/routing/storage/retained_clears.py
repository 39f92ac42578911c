"""Delete the retained events of a pattern, without a log entry that takes any node long to apply.

One `Clear` of the pattern is enough if it is cheap for all nodes. Otherwise this node searches the topics in slices,
and deletes them by name, one batch after the other. All releases can apply both.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from wampha.errors import Unavailable
from wampha.names.patterns import beginning
from wampha.names.uri import EXACT, PREFIX
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Task
from wampha.routing.storage.event_store_writer import EventStoreWriter
from wampha.state.commands import Clear
from wampha.state.retained_table import PART_TOPICS_MAX, RetainedTable

_AT_ONCE_TOPICS_MAX: Final = 10_000  # that the patterns in the log may make a node test; up to 50 ms of work
_BATCH_TOPICS: Final = 1500  # a batch ends with the part of the table that reaches this number
_CLEARS_WAITING_MAX: Final = 10_000  # patterns; further ones are refused


class _Request(NamedTuple):
    clear: Clear
    done: Callable[[], None]


class RetainedClears(Part):
    """This node's deletions of retained events by pattern. They start in order of arrival."""

    def __init__(self, ports: Ports, *, writer: EventStoreWriter) -> None:
        self._waiting: Final[deque[_Request]] = deque()
        self._ledger: Final = ports.ledger
        self._writer: Final = writer
        self._work: Final = ports.work
        self._under_way = 0  # the cost of the deletions that have started, in topics
        self._is_starting = False

    def clear(self, clear: Clear, done: Callable[[], None]) -> None:
        """Delete the retained events of a prefix or wildcard pattern. Call `done` when all serving nodes have.

        Each topic is cleared at one moment before that, but not all topics at the same moment. `done` never runs if
        this node stops or is declared dead first. Raises Unavailable if too many deletions wait.
        """
        if len(self._waiting) >= _CLEARS_WAITING_MAX:
            raise Unavailable("Too many deletions of retained events wait on this node; try again later.")
        self._waiting.append(_Request(clear, done))
        self._start_soon()

    def reset(self) -> None:
        """Drop all deletions. Called when the cluster has declared this node dead."""
        self._waiting.clear()
        self._under_way = 0
        self._is_starting = False

    def _start_soon(self) -> None:
        if self._waiting and not self._is_starting:
            self._is_starting = True
            self._work.run(self, Task(self._start()))

    def _start(self) -> Iterator[None]:
        """Start the waiting deletions while their total cost allows, since they may share a log entry."""
        try:
            while self._waiting:
                clear, done = self._waiting[0]
                topics = self._cost(clear)
                cost = _AT_ONCE_TOPICS_MAX // 2 if topics > _AT_ONCE_TOPICS_MAX else topics
                if self._under_way + cost > _AT_ONCE_TOPICS_MAX:
                    return
                self._waiting.popleft()
                self._under_way += cost
                finish = partial(self._finish, cost, done)
                if topics > _AT_ONCE_TOPICS_MAX:
                    self._continue(clear, beginning(clear.match, clear.topic), self._ledger.applied, finish)
                else:
                    self._writer.store_all((clear,), finish)
                yield
        finally:
            self._is_starting = False

    def _cost(self, clear: Clear) -> int:
        """Return the number of topics that a node handles one by one when it applies `clear`."""
        topics = self._table(clear.realm).candidates(clear.match, clear.topic)
        return min(topics, 2 * PART_TOPICS_MAX) if clear.match == PREFIX else topics

    def _finish(self, cost: int, done: Callable[[], None]) -> None:
        self._under_way -= cost
        self._start_soon()
        done()

    def _table(self, realm: str) -> RetainedTable:
        archive = self._ledger.tables.kept.of(realm)
        return RetainedTable() if archive is None else archive.retained

    def _continue(self, clear: Clear, start: str | None, index: int, done: Callable[[], None]) -> None:
        if start is None:
            done()
        else:
            self._work.run(self, Task(self._delete_batch(clear, start, index, done)))

    def _delete_batch(self, clear: Clear, start: str | None, index: int, done: Callable[[], None]) -> Iterator[None]:
        """Delete the next matching topics from the name `start` on. Skip those with only events after `index`."""
        batch: list[Clear] = []
        prefix = beginning(clear.match, clear.topic)
        while start is not None and len(batch) < _BATCH_TOPICS:
            part, following = self._table(clear.realm).part_from(start)
            topics = [topic for topic in part.topics(clear.match, clear.topic) if topic >= start]
            batch += [Clear(clear.realm, EXACT, topic) for topic in topics if part.get(topic)[0].index <= index]
            start = following if following is not None and following.startswith(prefix) else None
            yield
        self._writer.store_all(batch, partial(self._continue, clear, start, index, done))
