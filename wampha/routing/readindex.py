"""Linearizable reads of the tables (Raft thesis section 6.4): they show all that any client was told before.

Most answers say what every node's tables show already (rule 22). Some do not wait for the log: WELCOME, UNSUBSCRIBED,
the answer to GOODBYE; and UNREGISTERED waits for one node only. So before the tables are read for a client, every node
is asked where in the log all of that stands, and sees to it first; then this node applies the log up to there. Raft
calls that place a read index.

One question serves all who want to read when it is put; whoever comes later waits for the next one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Ports
from wampha.routing.reconciler import Rows
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.state.commands import Owner

Read = Callable[[tuple[str, ...]], None]  # gets the names of nodes of which something may be lacking


class StandsAt(Question, frozen=True, tag="StandsAt"):
    """Up to which index of the log does all stand that you have told your clients? The answer comes when it does."""


class _Round:
    """One question, and who waits for what comes of it."""

    __slots__ = ("answered", "asked", "indexes", "missing", "readers", "stall_tolerant_timer")

    def __init__(self) -> None:
        self.readers: Final[list[Read]] = []
        self.asked: Final[set[Owner]] = set()
        self.answered = False  # by all who were asked, as far as they will
        self.indexes: Final[dict[Owner, int]] = {}
        self.missing: Final[dict[str, None]] = {}
        self.stall_tolerant_timer: StallTolerantTimer | None = None  # with this node's own log


class ReadIndex:
    """For all realms of one node; and what it answers other nodes."""

    def __init__(
        self, ports: Ports, *, cluster_queries: ClusterQueries, rows: Rows, session_updates: SessionUpdates
    ) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._limits: Final = ports.limits
        self._cluster_queries: Final = cluster_queries
        self._rows: Final = rows
        self._session_updates: Final = session_updates
        self._next_round = _Round()
        self._round: _Round | None = None
        self._older: set[Owner] = set()  # nodes of a release that does not know the question
        cluster_queries.answer_later(StandsAt, self._asked, answers=int)

    def read(self, do: Read) -> None:
        """Call `do` when the tables show all that clients have been told by now, perhaps before this returns.

        It follows within twice `gather_timeout_s`; never if this incarnation ends. A node of the first release is not
        waited for: what it has told within the last 70 ms may be lacking.
        """
        self._next_round.readers.append(do)
        if self._round is None:
            self._begin()

    def applied(self) -> None:
        """The tables have changed."""
        if self._round is not None and self._round.answered:
            self._look(self._round)

    def reset(self) -> None:
        """The incarnation has ended: nobody reads any more."""
        if self._round is not None and self._round.stall_tolerant_timer is not None:
            self._round.stall_tolerant_timer.cancel()
        self._round = None
        self._next_round = _Round()

    # ---- one round

    def _begin(self) -> None:
        self._round, self._next_round = self._next_round, _Round()
        self._ask(self._round)

    def _ask(self, this: _Round) -> None:
        up = self._ledger.tables.up
        self._older.intersection_update(up)
        nodes = [owner for owner in up if owner not in this.asked]
        this.asked.update(nodes)
        this.answered = False
        try:
            self._cluster_queries.ask(
                StandsAt(), partial(self._query_result, this), nodes=[each for each in nodes if each not in self._older]
            )
        except Unavailable:
            self._query_result(this, QueryResult({}, tuple(owner.name for owner in nodes)))

    def _query_result(self, this: _Round, query_result: QueryResult) -> None:
        self._older.update(query_result.unable)
        unable = {owner.name for owner in query_result.unable}
        this.missing.update(dict.fromkeys(name for name in query_result.missing if name not in unable))
        this.indexes.update(query_result.answers)
        this.answered = True
        self._look(this)

    def _look(self, this: _Round) -> None:
        """Let them read, unless this node has still to apply something, or to hear of a node that has come."""
        if any(index > self._ledger.applied for index in this.indexes.values()):
            if this.stall_tolerant_timer is None:
                this.stall_tolerant_timer = StallTolerantTimer(
                    self._clock, self._limits.gather_timeout_s, self._give_up, this
                )
        elif this.asked.issuperset(self._ledger.tables.up):
            self._end(this)
        else:
            self._ask(this)

    def _give_up(self, this: _Round) -> None:
        for owner, index in this.indexes.items():
            if index > self._ledger.applied:
                this.missing[owner.name] = None
        self._end(this)

    def _end(self, this: _Round) -> None:
        if this.stall_tolerant_timer is not None:
            this.stall_tolerant_timer.cancel()
        self._round = None
        missing = tuple(this.missing)
        for do in this.readers:
            do(missing)
        if self._next_round.readers and self._round is None:
            self._begin()

    # ---- what other nodes are told

    def _asked(self, _: StandsAt, answer: Callable[[int], None]) -> None:
        # First the reports: some removals of routes wait for them.
        self._session_updates.after(partial(self._rows.after_removals, lambda: answer(self._ledger.applied)), soon=True)
