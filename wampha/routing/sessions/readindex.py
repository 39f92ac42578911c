"""Linearizable reads (Raft thesis, section 6.4): wait until the tables show everything acknowledged to any client.

Most replies are sent only when all nodes have applied the change (rule 22). But WELCOME, UNSUBSCRIBED and GOODBYE do
not wait for the log, and UNREGISTERED waits for one node only. So before a read, each node is asked to commit such
changes and return its log index. This node then applies the log up to the highest index, the read index.

One round of requests serves all readers that wait when it starts. Later readers wait for the next round.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from wampha.base.stall_tolerant_timer import StallTolerantTimer
from wampha.errors import Unavailable
from wampha.routing.order.parts import OrderParts
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.serial_requests import SerialRequests
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.state.commands import Incarnation

Read = Callable[[tuple[str, ...]], None]  # gets the names of the nodes whose changes may be missing


class StandsAt(Question, frozen=True, tag="StandsAt"):
    """Asks a node to commit all changes that it has acknowledged to clients, and then to return its log index."""


@attrs.define(eq=False, repr=False)
class _Round:
    """A round of requests for every node's log index, and the reads of the tables that wait for the answers."""

    readers: list[Read]
    asked: set[Incarnation] = attrs.Factory(set)
    indexes: dict[Incarnation, int] = attrs.Factory(dict)
    missing: dict[str, None] = attrs.Factory(dict)
    timer: StallTolerantTimer | None = None  # limits the wait for this node's log


class ReadIndex(Part):
    """Delays reads of the replicated tables until they show all that any node has acknowledged to a client.

    One instance serves all realms of a node. It also answers the `StandsAt` requests of other nodes.
    """

    def __init__(
        self, ports: Ports, *, cluster_queries: ClusterQueries, order: OrderParts, session_updates: SessionUpdates
    ) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._limits: Final = ports.limits
        self._cluster_queries: Final = cluster_queries
        self._order: Final = order
        self._session_updates: Final = session_updates
        self._rounds: Final[SerialRequests[Read]] = SerialRequests(lambda readers: self._ask(_Round(readers)))
        cluster_queries.answer_later(StandsAt, self._asked, answers=int)

    def read(self, reader: Read) -> None:
        """Call `reader` once this node's tables show everything acknowledged to clients so far, possibly at once.

        After about twice `gather_timeout_s`, `reader` runs anyway, and gets the names of the nodes whose changes may be
        missing. It never runs if this node stops or is declared dead first.
        """
        self._rounds.join(reader)

    def reset(self) -> None:
        """Drop all waiting readers without calling them. Called when this node stops or is declared dead."""
        self._rounds.clear()

    stop = reset

    # ---- one round

    def _ask(self, current: _Round) -> None:
        nodes = [member for member in self._ledger.tables.up if member not in current.asked]
        current.asked.update(nodes)
        try:
            self._cluster_queries.ask(StandsAt(), partial(self._on_answers, current), nodes=nodes)
        except Unavailable:
            self._on_answers(current, QueryResult({}, tuple(member.name for member in nodes)))

    def _on_answers(self, current: _Round, result: QueryResult) -> None:
        current.missing.update(dict.fromkeys(result.missing))
        current.indexes.update(result.answers)
        index = max(current.indexes.values(), default=0)
        if index > self._ledger.applied and current.timer is None:
            current.timer = StallTolerantTimer(self._clock, self._limits.gather_timeout_s, self._give_up, current)
        self._order.log_waits.when_applied(index, partial(self._on_applied, current))

    def _on_applied(self, current: _Round) -> None:
        if current.asked.issuperset(self._ledger.tables.up):
            self._end(current)
        elif current.readers is self._rounds.current:
            self._ask(current)  # a node has just joined

    def _give_up(self, current: _Round) -> None:
        behind = (member for member, index in current.indexes.items() if index > self._ledger.applied)
        silent = (member for member in self._ledger.tables.up if member not in current.indexes)  # such as a new member
        current.missing.update(dict.fromkeys(member.name for member in (*behind, *silent)))
        self._end(current)

    def _end(self, current: _Round) -> None:
        if current.timer is not None:
            current.timer.cancel()
        missing = tuple(current.missing)
        self._rounds.end(current.readers, lambda reader: reader(missing))

    # ---- answering other nodes

    def _asked(self, _: StandsAt, answer: Callable[[int], None]) -> None:
        # Commit the session updates first, because some route removals wait for them.
        removed = partial(self._order.rows.after_removals, lambda: answer(self._ledger.applied))
        self._session_updates.after(removed, soon=True)
