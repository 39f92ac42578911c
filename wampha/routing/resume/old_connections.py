"""Follow the calls that still run at the old node of a session that has moved here (protocol rule 406).

Those calls take the callee's `concurrency` slots at this node too. The callee would otherwise get more calls at once
than it has declared. This node keeps one question `OldSlots` pending, which the old node answers when a slot is free.
The old node's death frees all slots.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import LINK_DECIDED_S, ClusterQueries, QueryResult
from wampha.routing.sessions.migration_state import OldSlots
from wampha.routing.sessions.session import Session
from wampha.state.commands import Incarnation

_RETRY_S: Final = 0.1  # delay before asking a node again that did not answer


class OldConnections:
    """The sessions of this node that still have a connection to their old node."""

    def __init__(self, ports: Ports, cluster_queries: ClusterQueries) -> None:
        self._slots: Final[dict[Session, list[int]]] = {}  # session -> the INVOCATIONs there that take a slot here
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._cluster_queries: Final = cluster_queries

    def __contains__(self, session: Session | None) -> bool:
        return session in self._slots

    def add(self, session: Session, node: Incarnation, slots: list[int]) -> None:
        """Free each of these slots when its call ends at `node`, and forget the session when all calls there have."""
        self._slots[session] = slots
        self._ask(session, node)

    def discard(self, session: Session) -> None:
        self._slots.pop(session, None)

    def _ask(self, session: Session, node: Incarnation) -> None:
        if session not in self._slots:
            return
        question = OldSlots(session.id, len(self._slots[session]))
        answered = partial(self._answered, session, node)
        nodes = (node,) if node in self._ledger.tables.up else ()
        self._cluster_queries.ask(question, answered, nodes=nodes, extra_s=LINK_DECIDED_S, is_limited=False)

    def _answered(self, session: Session, node: Incarnation, result: QueryResult) -> None:
        if result.missing:
            self._clock.call_later(_RETRY_S, self._ask, session, node)
            return
        if session not in self._slots:
            return
        left: list[int] | None = result.answers.get(node)
        for request in sorted(set(self._slots.pop(session)).difference(left or ())):
            session.release_slot(request)
        if left is not None:
            self.add(session, node, left)
