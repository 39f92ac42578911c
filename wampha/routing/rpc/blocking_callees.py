"""Check whether the callees that block a REGISTER are still connected.

A client that loses its connection silently (sleep, a network change) reconnects long before its old session times out.
So a conflicting REGISTER makes each callee's node probe that callee's connection at once. A callee loses its session
and procedures only if its machine does not answer. A busy callee keeps them, unless it is draining.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.order.kinds import MOOT
from wampha.routing.order.parts import OrderParts
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import Session
from wampha.state.commands import Incarnation
from wampha.state.tables import Registration

# A registration with more callees is assumed to have a live one. This limits the probes for each REGISTER.
_CALLEES_MAX: Final = 8
_QUESTIONS_MAX: Final = 16  # pending requests; further probes are batched for `_BATCH_S`
_BATCH_S: Final = 0.05
_ASKED_CALLEES_MAX: Final = 1000  # callees in one request, about 10 ms of work for their node

CalleeId = tuple[int, int]  # registration id, callee's session id
OnResult = Callable[[bool], None]


class KeptCallees(Question, frozen=True, tag="KeptOffers"):
    """Ask a node to check the connections of these callees, and to return those that are still registered.

    The node ends the sessions that it finds disconnected, and answers once their registrations are removed.
    """

    callees: tuple[CalleeId, ...]


class BlockingCalleeCheck(Part):
    """Checks that the callees that block a REGISTER are still connected, on any node. Serves all realms."""

    def __init__(
        self, ports: Ports, queries: ClusterQueries, order: OrderParts, *, sessions: Mapping[int, Session]
    ) -> None:
        # id of a draining session or relay -> removes its registrations with these ids, for a successor
        self.yielding: Final[dict[int, Callable[[Iterable[int]], None]]] = {}
        self._pipelines: Final = order.pipelines
        self._clock: Final = ports.clock
        self._cluster_queries: Final = queries
        self._rows: Final = order.rows
        self._sessions: Final = sessions  # this node's sessions by id
        self._questions = 0  # pending requests
        self._batch: dict[Incarnation, dict[CalleeId, list[OnResult]]] = {}  # callee's node -> probes not requested yet
        self._batch_scheduled = False  # True while a timer will send the batch
        queries.answer_later(KeptCallees, self._probe, answers=list[CalleeId])

    # ---- requesting probes

    def examine(self, registration: Registration, on_result: OnResult) -> None:
        """Probe the callees' connections. `on_result` gets True if any is alive, or if that cannot be checked.

        A session that waits to be resumed counts as alive. `on_result` may be called before this returns. If it gets
        False, these callees have been removed.
        """
        if len(registration.callees) > _CALLEES_MAX:
            on_result(True)
            return
        unknown = len(registration.callees)
        any_kept = False

        def found(kept: bool) -> None:
            nonlocal unknown, any_kept
            unknown -= 1
            any_kept |= kept
            if not unknown:
                on_result(any_kept)

        for callee in registration.callees:
            of_node = self._batch.setdefault(callee.owner, {})
            of_node.setdefault((registration.id, callee.session), []).append(found)
        if self._questions < _QUESTIONS_MAX:
            self._ask()
        elif not self._batch_scheduled:
            self._batch_scheduled = True
            self._clock.call_later(_BATCH_S, self._ask)

    def _ask(self) -> None:
        self._batch_scheduled = False
        batch = self._batch
        self._batch = {}
        for node, callees in batch.items():
            pairs = list(callees)
            for at in range(0, len(pairs), _ASKED_CALLEES_MAX):
                self._ask_node(node, {pair: callees[pair] for pair in pairs[at : at + _ASKED_CALLEES_MAX]})

    def _ask_node(self, node: Incarnation, callees: Mapping[CalleeId, list[OnResult]]) -> None:
        self._questions += 1
        try:
            self._cluster_queries.ask(
                KeptCallees(tuple(callees)), partial(self._answered, node, callees), nodes=(node,)
            )
        except Unavailable:
            self._answered(node, callees, QueryResult({}, (node.name,)))

    def _answered(
        self, node: Incarnation, callees: Mapping[CalleeId, list[OnResult]], query_result: QueryResult
    ) -> None:
        self._questions -= 1
        # Callees count as alive if their node cannot answer or does not, but not if it died.
        kept = set(callees if query_result.missing else query_result.answers.get(node, ()))
        for pair, waiting in callees.items():
            for found in waiting:
                found(pair in kept)

    def reset(self) -> None:
        """Forget all requested probes of callees without their callbacks. Called when this node is declared dead."""
        self._questions = 0
        self._batch = {}

    # ---- probing this node's sessions

    def _probe(self, question: KeptCallees, answer: Callable[[list[CalleeId]], None]) -> None:
        unknown = len(question.callees)

        def found() -> None:
            nonlocal unknown
            unknown -= 1
            if not unknown:
                kept = [pair for pair in question.callees if self._holds(*pair)]
                if len(kept) == len(question.callees):
                    answer(kept)
                else:
                    self._rows.after_removals(partial(answer, kept))

        for registration, session in question.callees:
            if session in self.yielding and self._holds(registration, session):
                self.yielding[session]([registration])
            if self._holds(registration, session):
                callee = self._sessions[session]
                callee.client.probe(partial(self._on_probed, callee, found))
            else:
                found()

    def _on_probed(self, callee: Session, found: Callable[[], None], is_alive: bool) -> None:
        """Call `found` now, or once a disconnected callee's last messages have taken effect."""
        if is_alive or not self._pipelines.delay(callee, found, ignoring=MOOT):
            found()

    def _holds(self, registration: int, session: int) -> bool:
        callee = self._sessions.get(session)
        return callee is not None and registration in callee.registrations
