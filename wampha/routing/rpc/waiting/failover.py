"""Find out if a procedure's callee is failing over, and since when (protocol rules 120-123, 128).

A procedure is *failing over* in two phases. First its callees are still listed, but their nodes have an *outage*: no
link, or no lease. Then the log removes them, which leaves a *vacancy* (`state/vacancies.py`). A drain leads directly to
the second phase. `for_failover.py` keeps the calls that wait meanwhile.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice, takewhile
from typing import Final

import attrs

from wampha.errors import RetryLater, Unavailable
from wampha.names.patterns import PatternIndex
from wampha.names.uri import is_reserved
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import SLOW_LINK_S, ClusterQueries, QueryResult, Question
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.waiting.for_lease import HeldCalls
from wampha.routing.rpc.waiting.restarts import Restarts
from wampha.routing.rules.procedure_rules import longest_wait_s
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Incarnation
from wampha.state.tables import Callee, Registration, Tables
from wampha.state.vacancies import Vacancy, VacatedProcedures

_REPEAT_S: Final = 0.5  # between the announcements of a drained callee that is still connected
_LAPSE_S: Final = 1.0  # after its lease has returned, a node has noticed by then that a component was killed
_RELINK_S: Final = 3.0  # and by then, its links have resumed
_DRAINED_S: Final = 60.0  # time for the log to remove a drained callee's registrations
_VACANCIES_REPORTED_MAX: Final = 10_000  # vacancies in one answer, about 10 ms of work

Reported = tuple[
    str, int, float, list[tuple[str, str]]
]  # a `VacatedProcedures`: realm, index, age in seconds, procedures


class CalleesDrained(Question, frozen=True, tag="CalleesDrained"):
    """Announce that a drain removes these sessions' registrations, so that calls wait for them from now on."""

    sessions: tuple[int, ...]


class VacantProcedures(Question, frozen=True, tag="VacantProcedures"):
    """Ask a node for the procedures that recently lost their last callee. A snapshot does not show them."""


class IsServing(Question, frozen=True, tag="IsServing"):
    """Ask a node if it has a lease. The answer arrives after all calls that the node has sent back so far."""


@attrs.define(eq=False)
class _Outage:
    """A period in which another node takes no calls from this one."""

    since: float
    index: int  # callees with a higher log index have registered since
    is_given_up: bool = False  # the link stayed broken for so long that it has lost messages
    is_suspended: bool = False  # the node has sent calls back, and more may follow
    is_asked: bool = False  # an `IsServing` is pending


class Failovers(Part):
    """This node's knowledge of the callees that are failing over. One instance serves all realms."""

    def __init__(
        self, ports: Ports, *, calls: Calls, held: HeldCalls, cluster_queries: ClusterQueries, restarts: Restarts
    ) -> None:
        self.restarts: Final = restarts
        self.held: Final = held
        self.outages: Final[dict[Incarnation, _Outage]] = {}  # by node
        # The nodes among those that have no data link; others lack a lease.
        self.unlinked: Final[set[Incarnation]] = set()
        self.restarting: Final[set[int]] = set()  # the sessions of components that `announce_component` has delayed
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._node: Final = ports.node
        self._outbox: Final = ports.outbox
        self._calls: Final = calls
        self._cluster_queries: Final = cluster_queries
        self._limits: Final = ports.limits
        self._tables = ports.ledger.tables  # a snapshot or a new cluster replaces them
        self._tables.vacancies.on_left = restarts.note_left
        self._asking_since: float | None = None  # set while `VacantProcedures` is pending
        self._served_as: Incarnation | None = None  # the last incarnation of this node that had a lease
        self._serving_since = -math.inf  # when this node last regained its lease; infinity while it is suspended
        self._announcing: Final[dict[int, float]] = {}  # local session id -> time until which its drain waits
        self._leaving: Final[dict[int, Callable[[], None]]] = {}  # component's session id -> removes its callees
        self._batch: list[int] = []  # sessions for the next `CalleesDrained`
        cluster_queries.answer(CalleesDrained, self._note_drained, answers=bool)
        cluster_queries.answer(VacantProcedures, self._report_vacancies, answers=list[Reported])
        cluster_queries.answer(IsServing, self._report_lease, answers=bool)

    # ---- questions from the dealer

    def outage_since(self, registration: Registration) -> float | None:
        """Return since when the registration has had no callee that this node can reach, or None if it has one.

        A callee that registered during an outage counts only when the calls to that node have ended or returned.
        Otherwise later calls would overtake the repeated ones.
        """
        outages = {each.owner: self.outages[each.owner] for each in registration.callees if each.owner in self.outages}
        if not outages:
            return None
        undecided = [outage.index for peer, outage in outages.items() if self._calls.outgoing(peer)]
        newest = min(undecided, default=registration.callees[-1].index)
        if any(each.index <= newest for each in registration.callees if each.owner not in outages):
            return None
        return max(outage.since for outage in outages.values())

    def may_resume(self, registration: Registration) -> bool:
        """Return True if the link to a callee's node has just broken, and can still resume without a loss."""
        peers = self.unlinked.intersection(callee.owner for callee in registration.callees)
        return not all(self.outages[peer].is_given_up for peer in peers)

    def reachable(self, callees: Sequence[Callee]) -> list[Callee]:
        return [callee for callee in callees if callee.owner not in self.outages]

    def vacant_since(self, realm: str, procedure: str, best: Registration | None) -> float | None:
        """Return when the called URI lost its last callee, or None if it did not, or `best` replaces that callee.

        `best` is the best registration for the URI. A new one counts once all nodes know it. A less specific one counts
        only if it is older than the loss, because a backend may register its patterns before its other procedures.
        """
        if is_reserved(procedure):
            return None
        for vacancy in self._ledger.tables.vacancies.matching(realm, procedure):
            if best is None or not self._replaces(best, vacancy, procedure):
                return self._since(vacancy.loss)
        return self._asking_since if best is None else None

    def _replaces(self, registration: Registration, vacancy: Vacancy, procedure: str) -> bool:
        oldest = registration.callees[0]
        if oldest.index <= vacancy.loss.index and oldest.session not in self._ledger.tables.vacancies.drained:
            return True
        return oldest.index <= self._ledger.safe and not _is_more_specific(vacancy, registration, procedure)

    def has_vacancy(self, realm: str, procedure: str) -> bool:
        """Return True if the called URI has recently lost its last callee, even if it has a new one."""
        return bool(self._ledger.tables.vacancies.matching(realm, procedure))

    def _since(self, loss: VacatedProcedures) -> float:
        if loss.since is None:
            outage = None if loss.owner is None else self.outages.get(loss.owner)
            loss.since = self._clock.now() if outage is None else outage.since
        return loss.since

    # ---- outages

    def link_changed(self, peer: Incarnation, is_up: bool) -> None:
        """Begin or end the outage of a node whose data link has broken or resumed. A link proves no lease."""
        if is_up and peer in self.outages and self.outages[peer].is_suspended:
            self.unlinked.discard(peer)
        elif is_up:
            self._end_outage(peer)
        elif peer in self._ledger.tables.up:
            self._begin_outage(peer)
            self.unlinked.add(peer)
        self._remove_announced()

    def give_up(self, peer: Incarnation) -> None:
        """Note that the link to a node has lost messages."""
        if peer in self.outages:
            self.outages[peer].is_given_up = True

    def suspended(self, peer: Incarnation) -> None:
        """Begin the outage of a node that has sent a call back because it has no lease."""
        if peer != self._ledger.incarnation and peer in self._ledger.tables.up:
            self._begin_outage(peer)
            self.outages[peer].is_suspended = True

    def _begin_outage(self, peer: Incarnation) -> None:
        self.outages.setdefault(peer, _Outage(self._clock.now(), self._ledger.safe))

    def _end_outage(self, peer: Incarnation) -> None:
        self.outages.pop(peer, None)
        self.unlinked.discard(peer)

    def _ask_for_lease(self, peer: Incarnation, outage: _Outage) -> None:
        def answered(result: QueryResult) -> None:
            outage.is_asked = False
            if peer not in self.unlinked and (result.unable or result.answers.get(peer)):
                self._end_outage(peer)

        with suppress(Unavailable):  # the next tick asks again
            outage.is_asked = True
            self._cluster_queries.ask(IsServing(), answered, nodes=(peer,))
            return
        outage.is_asked = False

    def _report_lease(self, _: IsServing) -> bool:
        is_serving = self._ledger.serving() and not self._calls.is_closed
        if is_serving:
            self._confirm_returns()  # first, so that the calls that follow this answer are not returned (rule 2)
        return is_serving

    def _confirm_returns(self) -> None:
        """Ask each node whose calls were returned for an answer. It follows the calls that were on their way."""
        returning = self.held.returning

        def answered(peer: Incarnation, _: QueryResult) -> None:
            returning.pop(peer, None)

        for peer in [peer for peer, is_asked in returning.items() if not is_asked]:
            returning[peer] = True
            done = partial(answered, peer)
            nodes = () if self._ledger.tables.is_dead(peer) else (peer,)
            self._cluster_queries.ask(IsServing(), done, nodes=nodes, extra_s=SLOW_LINK_S, is_limited=False)

    # ---- drains

    def announce_drain(self, session: int, within_s: float, is_voluntary: bool = False) -> bool:
        """Announce to all nodes that a drain will remove this local callee. Return True once they know that.

        The log does not show why a callee was removed, so the announcement must arrive first. A silent node gets
        `within_s` for that. Call this repeatedly until the callee is disconnected: only then can it register again.
        """
        if len(self._ledger.tables.up) < 2 and not is_voluntary:
            return True  # the callee has no node to fail over to
        now = self._clock.now()
        drained = self._ledger.tables.vacancies.drained
        if session not in drained:
            self._announcing[session] = now + within_s
        if session not in drained or now >= drained[session] + _REPEAT_S:
            drained[session] = now
            self._batch.append(session)
            if len(self._batch) == 1:
                self._clock.call_later(0, self._announce)
        return now >= self._announcing.get(session, now)

    def announce_component(self, session: int, remove: Callable[[], None]) -> None:
        """Call `remove` for a component's callee that has left, normally at once.

        If this node has just been without a lease, its guard has probably killed the component, which now restarts.
        Then announce the callee like a drained one first, so that calls wait (rule 128).
        """
        has_lapsed = not self._ledger.serving() or self._clock.now() < self._serving_since + _LAPSE_S
        if has_lapsed and self._served_as == self._ledger.incarnation:
            self._remove_once_announced(session, remove)
        else:
            remove()

    def announce_relay(self, session: int, remove: Callable[[], None]) -> None:
        """Announce a relay that has left like a drained callee, and then call `remove`. Calls then wait (rule 634)."""
        self.announce_drain(session, _RELINK_S, is_voluntary=True)
        self._remove_once_announced(session, remove)

    def _remove_once_announced(self, session: int, remove: Callable[[], None]) -> None:
        self.restarting.add(session)
        self._clock.call_later(_DRAINED_S, self.restarting.discard, session)
        self._leaving[session] = remove
        self._remove_announced()

    def _remove_announced(self) -> None:
        """Announce the components that have left, and remove the callees of those that all nodes know of."""
        if not self._leaving or self._cluster_queries.stopped or self._served_as != self._ledger.incarnation:
            return  # an incarnation's end removes its callees
        is_linked = len(self.linked_nodes()) + 1 == len(self._ledger.tables.up)
        if self._ledger.serving() and (is_linked or self._clock.now() >= self._serving_since + _RELINK_S):
            for session in list(self._leaving):
                if session in self._leaving and self.announce_drain(session, _RELINK_S):
                    self._leaving.pop(session)()
                    self._outbox.unblock(self)

    def await_predecessor(self, realm: str, match: str, procedure: str) -> None:
        """Raise RetryLater while the procedure lists a component that has left, so that its calls come back first."""
        row = self._ledger.tables.registration(realm, match, procedure) if self._leaving else None
        if row is not None and any(callee.session in self._leaving for callee in row.callees):
            raise RetryLater(self)

    def drained_at(self, session: int) -> float | None:
        """Return when a drain last announced this callee, or None if it has not."""
        return self._ledger.tables.vacancies.drained.get(session)

    def _announce(self) -> None:
        sessions = tuple(self._batch)
        self._batch = []
        self._note_drained(CalleesDrained(sessions))
        done = partial(self._announced, sessions)
        try:
            self._cluster_queries.ask(CalleesDrained(sessions), done, nodes=self.linked_nodes())
        except Unavailable:
            done(QueryResult({}, ()))

    def _announced(self, sessions: tuple[int, ...], _: QueryResult) -> None:
        for session in sessions:
            self._announcing.pop(session, None)
        self._remove_announced()

    def _note_drained(self, question: CalleesDrained) -> bool:
        vacancies = self._ledger.tables.vacancies
        now = self._clock.now()
        sessions = set(question.sessions)
        vacancies.drained.update(dict.fromkeys(question.sessions, now))
        for loss in vacancies.losses:
            if not loss.sessions.isdisjoint(sessions):
                loss.since = now
        return True

    def linked_nodes(self) -> list[Incarnation]:
        own = self._ledger.incarnation.name
        return [each for each in self._ledger.tables.up if each.name != own and self._node.is_linked(each.name)]

    # ---- the ledger

    def ticked(self) -> None:
        """Forget expired vacancies and the outages of dead nodes, and ask suspended nodes if they serve again."""
        tables = self._ledger.tables
        now = self._clock.now()
        if tables is not self._tables:
            self._adopt(tables)
        if self.held.returning:
            self._confirm_returns()
        self.restarts.ticked()
        self._remove_announced()
        vacancies = tables.vacancies
        if not (vacancies.losses or vacancies.drained or self.outages):
            return
        realms = {loss.realm for loss in vacancies.losses}
        waits_s = {realm: longest_wait_s(self.restarts.rules_of(realm), self._limits) for realm in realms}
        for loss in list(vacancies.losses):
            if now >= self._since(loss) + waits_s[loss.realm]:
                vacancies.forget(loss)
        drained = vacancies.drained
        for session in list(takewhile(lambda each: now >= drained[each] + _DRAINED_S, drained)):
            del drained[session]
        for peer, outage in list(self.outages.items()):
            if peer not in tables.up:
                self._end_outage(peer)
            elif peer not in self.unlinked and not outage.is_asked:
                self._ask_for_lease(peer, outage)

    def on_suspended(self) -> None:
        """Begin a lapse that lasts until `on_serving`. The lease itself returns a little earlier (rule 128)."""
        self._serving_since = math.inf

    def on_serving(self) -> None:
        """Ask for the vacancies of the drains that were announced before this node joined."""
        former = self._served_as
        self._served_as = self._ledger.incarnation
        if former == self._served_as:
            self._serving_since = self._clock.now()
            self._remove_announced()
            return
        self._serving_since = -math.inf
        self._leaving.clear()
        self.restarts.note_unseen()
        if self.linked_nodes():
            self.installed()

    def installed(self) -> None:
        """Find the vacancies in the log entries that a snapshot has skipped. Unregistered calls wait meanwhile."""
        self._adopt(self._ledger.tables)
        with suppress(Unavailable):
            self._asking_since = self._clock.now()
            self._cluster_queries.ask(VacantProcedures(), self._add_reported, nodes=self.linked_nodes())
            return
        self._asking_since = None

    def _adopt(self, tables: Tables) -> None:
        """Carry the vacancies over to new tables, and add the procedures of the nodes that those no longer list."""
        former = self._tables
        self._tables = tables
        if former is tables:
            return
        self.restarts.note_unseen()
        tables.vacancies.on_left = self.restarts.note_left
        tables.vacancies.drained.update(former.vacancies.drained)
        for loss in former.vacancies.losses:
            self._add(
                VacatedProcedures(loss.realm, list(former.vacancies.of(loss)), loss.index, since=self._since(loss))
            )
        for peer in [each for each in former.up if each not in tables.up]:
            by_realm: dict[str, list[tuple[str, str]]] = {}
            for realm, row in former.registrations_of(peer):
                by_realm.setdefault(realm, []).append((row.match, row.procedure))
            for realm, procedures in by_realm.items():
                self._add(VacatedProcedures(realm, procedures, self._ledger.applied, peer))

    def _add(self, loss: VacatedProcedures) -> None:
        """Add a loss that this node has not seen in the log, without the procedures that have a callee."""
        tables = self._ledger.tables
        loss.index = min(loss.index, self._ledger.applied)  # a new cluster starts its log again
        loss.procedures = [key for key in loss.procedures if tables.registration(loss.realm, *key) is None]
        if loss.procedures:
            tables.vacancies.add(loss)

    def _report_vacancies(self, _: VacantProcedures) -> list[Reported]:
        vacancies = self._ledger.tables.vacancies
        now = self._clock.now()
        left = _VACANCIES_REPORTED_MAX
        reported = []
        for loss in reversed(vacancies.losses):
            if left and (procedures := list(islice(vacancies.of(loss), left))):
                left -= len(procedures)
                reported.append((loss.realm, loss.index, now - self._since(loss), procedures))
        return reported[::-1]

    def _add_reported(self, result: QueryResult) -> None:
        self._asking_since = None
        for reported in result.answers.values():
            for realm, index, age_s, procedures in reported:
                self._add(VacatedProcedures(realm, procedures, index, since=self._clock.now() - age_s))

    def reset(self) -> None:
        """Stop waiting for answers. Called when the cluster has declared this node dead."""
        self._asking_since = None
        self._announcing.clear()
        for outage in self.outages.values():
            outage.is_asked = False


def _is_more_specific(vacancy: Vacancy, registration: Registration, procedure: str) -> bool:
    """Return True if a call of `procedure` would prefer the vacant procedure or pattern to the registration."""
    if (vacancy.match, vacancy.procedure) == (registration.match, registration.procedure):
        return False
    both: PatternIndex[Vacancy | Registration] = PatternIndex()
    for each in (vacancy, registration):
        both.add(each.match, each.procedure, each)
    return both.first(procedure) is vacancy
