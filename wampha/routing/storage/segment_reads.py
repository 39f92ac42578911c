"""Read a history's segments without blocking the event loop (protocol rule 665).

A node asks its own disk, and then each other voter. So one rule serves a hanging disk, a damaged file, a copy that is
still under way, and a process without a journal.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from wampha.routing.ports import Disk, Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Incarnation
from wampha.state.segments import HistoryName, Segment, SegmentEvents, SegmentQuery

PATIENCE_S: Final = 2.0  # for this node's disk, while another voter could answer
GIVE_UP_S: Final = 10.0  # for a disk that is the last source
_RUNNING_MAX: Final = 2  # further reads wait here, so that they fill neither a disk's queue nor a link

Done = Callable[[SegmentEvents | None], None]
_Source = Callable[[SegmentQuery, Done], None]


class SearchSegments(Question, frozen=True, tag="SearchSegments"):
    """Asks a voter to search its files. The answer is None if it cannot read the first one."""

    query: SegmentQuery


class _Read(NamedTuple):
    query: SegmentQuery
    done: Done
    is_wanted: Callable[[], bool]


class SegmentReads(Part):
    """This node's reads of segments. They run in the order of their requests."""

    def __init__(self, ports: Ports, queries: ClusterQueries) -> None:
        self._waiting: Final = deque[_Read]()
        self._running: Final[list[_Read]] = []
        self._on_disk: Final = deque[float]()  # the start of each unfinished search on this node's disk
        self._turn = 0  # spreads the questions over the voters
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._queries: Final = queries
        queries.answer_later(SearchSegments, self._on_question, answers=SegmentEvents | None)

    def read(self, query: SegmentQuery, done: Done, is_wanted: Callable[[], bool] = lambda: True) -> None:
        """Call `done` later with the first answer of any source, or with None. Skip the read once it is not wanted."""
        self._waiting.append(_Read(query, done, is_wanted))
        self._clock.call_soon(self._start_waiting)

    def still_has(self, history: HistoryName, segment: Segment) -> bool:
        """Return True if a failed read cannot be due to the end of this segment."""
        found = self._ledger.tables.kept.history_named(history)
        is_listed = found is not None and found.segments is not None and found.segments.has(segment)
        return is_listed or not self._ledger.serving()  # the tables may be empty then

    def reset(self) -> None:
        """Fail all reads, because the questions to other nodes get no answer now."""
        for read in (*self._running, *self._waiting):
            self._clock.call_later(0, read.done, None)
        self.stop()

    def stop(self) -> None:
        self._running.clear()
        self._waiting.clear()

    def _start_waiting(self) -> None:
        while self._waiting and len(self._running) < _RUNNING_MAX:
            read = self._waiting.popleft()
            if read.is_wanted():
                self._running.append(read)
                self._ask_next(read, self._sources(), None)

    def _sources(self) -> Iterator[_Source]:
        ledger = self._ledger
        voters = [each for each in ledger.tables.up if each.name in ledger.voters and each != ledger.incarnation]
        if voters:
            yield partial(self._search_here, PATIENCE_S)
            self._turn = (self._turn + 1) % len(voters)
        for voter in voters[self._turn :] + voters[: self._turn]:
            yield partial(self._search_at, voter)
        yield partial(self._search_here, GIVE_UP_S)

    def _ask_next(self, read: _Read, sources: Iterator[_Source], found: SegmentEvents | None) -> None:
        """End a read with the last source's answer, or else ask the next source."""
        if read not in self._running:
            return
        if found is None and (source := next(sources, None)):
            source(read.query, partial(self._ask_next, read, sources))
            return
        self._running.remove(read)
        self._counters.add("segment_reads_failed" if found is None else "segment_reads")
        if self._waiting:
            self._clock.call_later(0, self._start_waiting)
        read.done(found)

    # ---- the sources

    def _search_at(self, voter: Incarnation, query: SegmentQuery, done: Done) -> None:
        def on_result(result: QueryResult) -> None:
            done(result.answers.get(voter))

        self._queries.ask(SearchSegments(query), on_result, nodes=[voter], extra_s=PATIENCE_S, is_limited=False)

    def _on_question(self, question: SearchSegments, answer: Done) -> None:
        self._search_here(GIVE_UP_S, question.query, answer, hanging_s=PATIENCE_S)

    def _search_here(self, within_s: float, query: SegmentQuery, done: Done, *, hanging_s: float | None = None) -> None:
        """Answer with None at once if an earlier search has run for `hanging_s`, which is `within_s` by default."""
        journal = self._ledger.journal
        now = self._clock.now()
        hangs = bool(self._on_disk) and now - self._on_disk[0] >= (hanging_s or within_s)
        if journal is None or hangs:
            done(None)
        else:
            self._search_disk(journal, within_s, query, done)

    def _search_disk(self, journal: Disk, within_s: float, query: SegmentQuery, done: Done) -> None:
        unanswered = [done]

        def answer(found: SegmentEvents | None) -> None:
            if unanswered:
                unanswered.pop()(found)

        def on_found(found: SegmentEvents | None) -> None:
            self._on_disk.popleft()
            timer.cancel()
            answer(found)

        history = self._ledger.tables.kept.history_named(query.history)
        unwritten = history.segments.unwritten if history and history.segments else {}
        timer = self._clock.call_later(within_s, answer, None)
        journal.search_segments(query, unwritten, lambda found: self._clock.call_from_thread(partial(on_found, found)))
        self._on_disk.append(self._clock.now())
