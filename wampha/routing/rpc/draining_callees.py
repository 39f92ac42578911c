"""Find out which calls depend on a draining callee, and release those that can follow it to another node.

A drain should neither strand the calls that only this callee can take, nor let new work wait for its end (protocol
rules 122, 327). This module looks up the other callees and the queues. `retirement.py` and `clients/drain.py` decide
when each step happens.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from wampha.names.workers import node_of
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import PIN, Running
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.rpc.returned_calls import ReturnedCalls
from wampha.routing.sessions.session import Session
from wampha.state.tables import Registration


class DrainingCallees:
    """A drain's view of this node's callees in one realm."""

    def __init__(
        self, ports: Ports, rpc: CallParts, *, realm: str, registrations: LocalRegistrations, returns: ReturnedCalls
    ) -> None:
        self._realm: Final = realm
        self._ledger: Final = ports.ledger
        self._away: Final = rpc.away_callees
        self._free_slots: Final = rpc.free_slots
        self._reachable: Final = rpc.failovers.reachable
        self._registrations: Final = registrations
        self._active: Final = registrations.active
        self._returns: Final = returns

    def has_last_backlog(self, session: Session, *, is_late: bool) -> bool:
        """Return True if one of the session's shared procedures has queued calls, and no callee on another node.

        With `is_late`, there must be no other node at all, so that the calls cannot wait for a successor either.
        """
        tables = self._ledger.tables
        demands = self._free_slots.demands
        queued = (each for each in session.registrations if any(one.since for one in demands.get(each, {}).values()))
        for row in filter(None, (tables.registered(session.realm, each) for each in queued)):
            members = tables.up if is_late else [callee.owner for callee in row.callees]
            if len({node_of(member.name) for member in members}) == 1:
                return True
        return False

    def has_substitute(self, local: LocalRegistration) -> bool:
        """Return True if the procedure has another callee that is connected, reachable and not draining."""
        tables = self._ledger.tables
        row = tables.registered(self._realm, local.id)
        if row is None:
            return False
        for callee in self._reachable(self._away.present(row)):
            other = self._active.get((local.id, callee.session))
            is_departing = other is not None and other.session.departure is not None
            if not (other is local or is_departing or callee.session in tables.vacancies.drained):
                return True
        return False

    def may_move_with_runs(self, session: Session) -> bool:
        """Return True if a draining callee should reconnect at once, and then name its pinned calls' runs (rule 327).

        That is so if one of its procedures has no other callee, because new work would wait for the whole drain.
        """
        can_join = self._registrations.named_runs.can_join_elsewhere(session, self._ledger.tables)
        return can_join and not all(map(self.has_substitute, self._registrations.of(session)))

    def let_runs_move(self, session: Session) -> None:
        """Report a callee's pinned calls as lost without interrupting them, unless a drain awaits other calls of it."""
        calls: Iterable[Running] = session.invocations.values()
        if not session.calls and all(PIN in running.details for running in calls):
            self._returns.lose_calls(session, is_abrupt=False)

    def vacated_row(self, session: Session, procedure: str) -> Registration | None:
        """Return the draining session's removed registration for which a call of this URI would wait, if any."""
        vacancies = self._ledger.tables.vacancies.matching(self._realm, procedure)
        if not vacancies:
            return None
        for local in self._registrations.retired(session):
            if (local.key.match, local.key.uri) == (vacancies[0].match, vacancies[0].procedure):
                return local.former_row
        return None
