"""Keep calls away from a local callee that is disconnected or draining, and give up its calls when its session ends.

A resumable session keeps its registrations without a connection. Its calls can wait for it, but another callee of a
shared procedure would answer sooner. `choice/away_callees.py` informs the other nodes, so that they prefer that one.
"""

from __future__ import annotations

from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistrations
from wampha.routing.rpc.returned_calls import ReturnedCalls
from wampha.routing.sessions.session import Session
from wampha.state.apply_registrations import SINGLE


class CalleePresence:
    """The handler for callees of one realm that leave this node, or reconnect to it."""

    def __init__(
        self, ports: Ports, rpc: CallParts, *, realm: str, registrations: LocalRegistrations, returns: ReturnedCalls
    ) -> None:
        self._realm: Final = realm
        self._ledger: Final = ports.ledger
        self._away: Final = rpc.away_callees
        self._health: Final = rpc.health
        self._registrations: Final = registrations
        self._returns: Final = returns

    def mark_away(self, session: Session) -> None:
        """Prefer other callees for the shared procedures of a resumable session that is disconnected or drained."""
        may_keep_serving = session.departure is not None and bool(session.invocations)  # but it must get no pinned call
        if may_keep_serving or any(local.terms.policy != SINGLE for local in self._registrations.of(session)):
            self._away.add(session, self)

    def mark_present(self, session: Session) -> None:
        self._away.discard(session)
        self._health.on_heard(session)

    def return_shared_calls(self, session: Session) -> None:
        """Reroute the calls that wait for a disconnected session, if a connected callee shares their procedure.

        Do nothing for a session that a running drain has disconnected, because it should resume soon.
        """
        resumes_soon = session.departure is not None and not session.departure.overdue
        is_serving = session.departure is None and session.connection is not None
        if resumes_soon or is_serving or not session.invocations:
            return
        for local in self._registrations.of(session):
            row = self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
            if row is not None and self._away.present(row):
                self._returns.reroute_waiting(local, NotTaken.SUSPENDED, recall=True)

    def leave(self, session: Session, *, is_abrupt: bool) -> None:
        """Fail the calls that a closed session was serving, with an unknown outcome.

        Try to reroute a call instead if the session registered its procedure with the option `_repeatable`.
        """
        session.slots.clear()
        self._health.leave(session)
        if session.invocations:
            self._returns.lose_calls(session, is_abrupt=is_abrupt)
