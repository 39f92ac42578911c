"""Decide when a replaced forwarder may unsubscribe, and report its losses (protocol rules 573 and 574)."""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection, Iterable
from typing import Any, ClassVar, Final

import attrs
from twisted.internet import defer, task

from wampha.base.metrics import Counters
from wampha.config.components import ComponentSettings
from wampha.config.forwarders import LOSS_SHOWN_S
from wampha.names.workers import node_of
from wampha.routing.order.link_order import Passed
from wampha.routing.ports import Ledger
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.state.commands import Incarnation
from wampha.system.logger import Logger

HANDOVER_S: Final = 10.0  # for a successor to get the lock, start and subscribe
_POLL_S: Final = 0.05
_ANSWER_S: Final = 3.0  # added to the usual timeout of a question, which waits behind a burst of events


class Forwarders(Question, frozen=True, tag="Forwarders"):
    """Asks a node for the forwarders that it runs or may take over. The answer says for each if it has subscribed."""


class ForwarderLoss(Question, frozen=True, tag="ForwarderLoss"):
    """Events that a forwarder has lost. A stopping node sends this to the others, because its own status ends."""

    name: str
    subject: str
    message: str
    count: int  # 0 if the number is unknown


class _Successor(enum.Enum):
    NONE = enum.auto()
    UNKNOWN = enum.auto()  # a node cannot answer, such as one without `components`
    STARTING = enum.auto()
    SUBSCRIBED = enum.auto()


@attrs.define(eq=False, repr=False, kw_only=True, slots=False)
class Handovers:
    """The questions between nodes about forwarders. A subclass serves another kind of overlapping component."""

    _QUESTION: ClassVar[type[Question]] = Forwarders
    _LOSS: ClassVar[type[ForwarderLoss]] = ForwarderLoss
    _COUNTER: ClassVar[str] = "forwarder_events_dropped"
    _MISSED: ClassVar[str] = "component {name} may have missed events"

    _log = Logger(namespace="wampha.components")

    _queries: ClusterQueries
    _ledger: Ledger
    _reactor: Any
    _counters: Counters
    _subscribed: Callable[[], dict[str, bool]]  # returns this node's answer to `Forwarders`
    _home: Callable[[str], str | None]  # returns the node that holds a component's lock

    def __attrs_post_init__(self) -> None:
        self._is_stopping = False
        self._has_publishers: Callable[[], bool] = lambda: False  # True while the stopping node still has clients
        self._queries.answer(self._QUESTION, lambda _: self._subscribed(), answers=dict[str, bool])
        self._queries.answer(self._LOSS, self._on_loss_elsewhere, answers=bool)

    def on_stopping(self) -> None:
        self._is_stopping = True
        self._has_publishers = lambda: True

    def on_drained(self, has_publishers: Callable[[], bool]) -> None:
        self._has_publishers = has_publishers

    async def wait(self, forwarder: ComponentSettings, successors: Collection[str], needed: Callable[[], bool]) -> None:
        """Return once the forwarder has got all events that none of its `successors` gets.

        With `run: each`, only a successor on this node counts. Stop waiting when `needed` returns False.
        """
        anywhere = forwarder.run == "one"
        until = self._reactor.seconds() + HANDOVER_S
        successor = await self._find(successors, anywhere=anywhere)
        while successor in (_Successor.STARTING, _Successor.UNKNOWN) and needed() and self._reactor.seconds() < until:
            await self._pause()
            successor = await self._find(successors, anywhere=anywhere)
        if successor is _Successor.STARTING and needed():
            cause = f"its successor did not subscribe within {HANDOVER_S:g} s"
            self._report_missed(forwarder.name, f"{cause}. The log of the successor's node has the cause")
        elif successor is not _Successor.SUBSCRIBED and anywhere and needed() and self._is_abandoned(forwarder.name):
            cause = f"{self._ledger.incarnation.name} has stopped, and no other node has taken it over"
            self._report_missed(forwarder.name, f"{cause}. List it on several nodes, and stop them one at a time")
        elif successor is _Successor.UNKNOWN and needed():
            self._log.warn("{component} stops, although no successor has confirmed its start", component=forwarder.name)
        outlasts_clients = successor is not _Successor.SUBSCRIBED and forwarder.router is None
        while outlasts_clients and needed() and self._has_publishers():
            await self._pause()
        await self._ask(Passed(self._ledger.incarnation), self._ledger.tables.up)  # the events that are under way

    def _is_abandoned(self, name: str) -> bool:
        """Return True if this node stops, and other nodes may still accept events, but none runs the forwarder."""
        is_free = self._home(name) in (None, self._ledger.incarnation.name)
        return self._is_stopping and is_free and bool(self._other_nodes())

    async def _find(self, names: Collection[str], *, anywhere: bool) -> _Successor:
        answers = [self._subscribed()]
        is_unsure = False
        if anywhere:
            result = await self._ask(self._QUESTION(), self._other_nodes())
            answers.extend(result.answers.values())
            is_unsure = result.partial
        configured = {name for answer in answers for name in names if name in answer}
        subscribed = {name for answer in answers for name in names if answer.get(name)}
        if configured and subscribed == configured:
            return _Successor.SUBSCRIBED
        if is_unsure:
            return _Successor.UNKNOWN
        return _Successor.STARTING if configured else _Successor.NONE

    def _other_nodes(self) -> list[Incarnation]:
        """Return the first worker of each other node, which runs its components."""
        own = self._ledger.incarnation.name
        return [each for each in self._ledger.tables.up if each.name != own and node_of(each.name) == each.name]

    def _ask(self, question: Question, nodes: Iterable[Incarnation]) -> defer.Deferred[QueryResult]:
        """Ask `nodes` a question. If this node is fenced meanwhile, the result is empty."""
        answered: defer.Deferred[QueryResult] = defer.Deferred(lambda pending: pending.callback(QueryResult({}, ())))
        timer = self._reactor.callLater(self._queries.timeout_s + 2 * _ANSWER_S, answered.cancel)

        def done(result: QueryResult) -> None:
            if timer.active():
                timer.cancel()
                answered.callback(result)

        self._queries.ask(question, done, nodes=nodes, extra_s=_ANSWER_S, is_limited=False)
        return answered

    def _pause(self) -> defer.Deferred[None]:
        return task.deferLater(self._reactor, _POLL_S)

    # ---- losses

    def report(self, loss: ForwarderLoss) -> None:
        """Log and count a loss, and show it in the status."""
        self._log.warn("{message}", message=loss.message)
        self._counters.add(self._COUNTER, loss.count)
        self._show(loss)
        if self._is_stopping:
            self._queries.ask(loss, lambda _: None, nodes=self._other_nodes(), is_limited=False)

    def _report_missed(self, name: str, cause: str) -> None:
        self.report(self._LOSS(name, f"{name} successor", f"{self._MISSED.format(name=name)}: {cause}", 0))

    def _on_loss_elsewhere(self, loss: ForwarderLoss) -> bool:
        self._show(loss)
        if self._subscribed().get(loss.name):  # only the successor's node continues the count
            self._counters.add(self._COUNTER, loss.count)
        return True

    def _show(self, loss: ForwarderLoss) -> None:
        self._counters.problems.report("forwarder_lost_events", loss.message, loss.subject, for_s=LOSS_SHOWN_S)
