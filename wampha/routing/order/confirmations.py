"""Ask nodes to confirm that they have acted on the log up to an index (protocol rules 86, 87)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.watermark import Watermark
from wampha.state.commands import Incarnation

Callback = Callable[[], None]


class AtIndex(Question, frozen=True, tag="AtIndex"):
    """The base class of the questions of `Confirmations`."""

    index: int


class LogWaits(Part):
    """Runs callbacks when the log has reached an index. They never run if this node stops or is declared dead first."""

    def __init__(self, ports: Ports) -> None:
        ledger = ports.ledger
        self._applied: Final = Watermark(lambda index: index <= ledger.applied)
        self._safe: Final = Watermark(lambda index: index <= ledger.safe and ledger.serving())
        self.when_applied: Final = self._applied.when  # this node has applied the log up to the index
        self.when_safe: Final = self._safe.when  # this node serves, and all serving nodes have applied the index

    def check(self) -> None:
        """Run the callbacks that are due. Call this after the router has reacted to the log's progress."""
        if self._applied.waits or self._safe.waits:
            self._applied.advance()
            self._safe.advance()

    def reset(self) -> None:
        self._applied.clear()
        self._safe.clear()

    stop = reset


class Confirmations:
    """Asks and answers one kind of question: has a node done something for the log up to an index?"""

    def __init__(
        self,
        ports: Ports,
        *,
        cluster_queries: ClusterQueries,
        log_waits: LogWaits,
        question: type[AtIndex],
        confirm: Callable[[int, Callback], None],
    ) -> None:
        """`confirm` gets an index. It calls its second argument once this node can confirm that index."""
        self._ledger: Final = ports.ledger
        self._node: Final = ports.node
        self._counters: Final = ports.counters
        self._cluster_queries: Final = cluster_queries
        self._log_waits: Final = log_waits
        self._question: Final = question
        self._confirm: Final = confirm
        cluster_queries.answer_later(question, self._asked, answers=bool)

    def ask(self, nodes: Iterable[Incarnation], done: Callback) -> None:
        """Call `done` once these nodes have confirmed all that this node has applied, possibly at once.

        For a node without a link, wait only until all serving nodes have applied as much.
        """
        index = self._ledger.applied
        own = self._ledger.incarnation
        up = self._ledger.tables.up
        alive = [member for member in nodes if member in up]
        others = [member for member in alive if member != own]
        asked = [member for member in others if self._node.is_linked(member.name)]
        if len(asked) < len(others):
            done = partial(self._log_waits.when_safe, index, done)
        if own in alive:
            done = partial(self._confirm, index, done)
        if not asked:
            done()
            return
        try:
            self._cluster_queries.ask(self._question(index), partial(self._answered, index, done), nodes=asked)
        except Unavailable:
            self._log_waits.when_safe(index, done)

    def _answered(self, index: int, done: Callback, result: QueryResult) -> None:
        if result.missing:
            self._counters.add("order_waits_expired")
            self._log_waits.when_safe(index, done)
        else:
            done()

    def _asked(self, question: AtIndex, answer: Callable[[bool], None]) -> None:
        self._confirm(question.index, partial(answer, True))
