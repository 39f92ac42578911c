"""REGISTER of a name that is taken: is the callee that has it still there?

Whoever loses the connection without a word (sleep, another network, a router in between that was switched off) is back
long before the old session is found dead. So a REGISTER that is in the way of others has their clients examined at
once, each by its home node. Only whose system does not answer loses session and procedures; who is busy keeps them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Ports
from wampha.routing.reconciler import Rows
from wampha.routing.sessions.session import Session
from wampha.state.commands import Owner
from wampha.state.tables import Registration

# Of a registration that more share than that, one is there for sure; and a REGISTER costs no more than so many looks.
_CALLEES_MAX: Final = 8
_QUESTIONS_MAX: Final = 16  # that wait for their answers; with more, those of `_COLLECTED_S` are put as one
_COLLECTED_S: Final = 0.05
_OFFERS_MAX: Final = 1000  # callees in one question: some 10 ms of their home's time

Offered = tuple[int, int]  # a registration, and the session of one of its callees
Told = Callable[[bool], None]


class KeptOffers(Question, frozen=True, tag="KeptOffers"):
    """Which of these registrations do your sessions keep? Those whose client's system does not answer have ended by
    the time of the answer, and so have their rows."""

    offers: tuple[Offered, ...]


class _Wanted:
    """A registration that is in somebody's way."""

    __slots__ = ("kept", "told", "waiting")

    def __init__(self, callees: int, told: Told) -> None:
        self.waiting = callees  # of which nothing is known yet
        self.kept = False
        self.told: Final = told

    def found(self, kept: bool) -> None:
        self.waiting -= 1
        self.kept |= kept
        if not self.waiting:
            self.told(self.kept)


class Holders:
    """For all realms of one node; and what it answers other nodes."""

    def __init__(
        self, ports: Ports, *, cluster_queries: ClusterQueries, rows: Rows, sessions: Mapping[int, Session]
    ) -> None:
        """`sessions` are those of this node, by their ids."""
        self._clock: Final = ports.clock
        self._cluster_queries: Final = cluster_queries
        self._rows: Final = rows
        self._sessions: Final = sessions
        self._questions = 0  # that wait for their answers
        self._collected: dict[Owner, dict[Offered, list[_Wanted]]] = {}  # to be asked about: home -> callees
        self._timed = False  # whether they will be
        cluster_queries.answer_later(KeptOffers, self._asked, answers=list[Offered])

    # ---- somebody wants a procedure

    def examine(self, registration: Registration, told: Told) -> None:
        """Tell whether any of its callees keeps it, perhaps before this returns; if none does, its row is gone."""
        if len(registration.callees) > _CALLEES_MAX:
            told(True)
            return
        wanted = _Wanted(len(registration.callees), told)
        for callee in registration.callees:
            of_home = self._collected.setdefault(callee.owner, {})
            of_home.setdefault((registration.id, callee.session), []).append(wanted)
        if self._questions < _QUESTIONS_MAX:
            self._ask()
        elif not self._timed:
            self._timed = True
            self._clock.call_later(_COLLECTED_S, self._ask)

    def _ask(self) -> None:
        self._timed = False
        collected, self._collected = self._collected, {}
        for home, offers in collected.items():
            pairs = list(offers)
            for at in range(0, len(pairs), _OFFERS_MAX):
                self._ask_home(home, {pair: offers[pair] for pair in pairs[at : at + _OFFERS_MAX]})

    def _ask_home(self, home: Owner, offers: Mapping[Offered, list[_Wanted]]) -> None:
        self._questions += 1
        try:
            self._cluster_queries.ask(KeptOffers(tuple(offers)), partial(self._answered, home, offers), nodes=(home,))
        except Unavailable:
            self._answered(home, offers, QueryResult({}, (home.name,)))

    def _answered(self, home: Owner, offers: Mapping[Offered, list[_Wanted]], query_result: QueryResult) -> None:
        self._questions -= 1
        # Who could not be asked (the home is older, or does not answer) is taken for alive; who died with it is not.
        kept = set(offers if query_result.missing else query_result.answers.get(home, ()))
        for pair, waiting in offers.items():
            for wanted in waiting:
                wanted.found(pair in kept)

    def reset(self) -> None:
        """No question is answered any more, and nobody waits for that."""
        self._questions = 0
        self._collected = {}

    # ---- another node, or this one, asks about sessions of this node

    def _asked(self, question: KeptOffers, answer: Callable[[list[Offered]], None]) -> None:
        unknown = len(question.offers)

        def found(_: bool) -> None:
            nonlocal unknown
            unknown -= 1
            if not unknown:
                kept = [offered for offered in question.offers if self._keeps(*offered)]
                if len(kept) == len(question.offers):
                    answer(kept)
                else:
                    self._rows.after_removals(partial(answer, kept))

        for registration, session in question.offers:
            if self._keeps(registration, session):
                self._sessions[session].client.probe(found)
            else:
                found(False)

    def _keeps(self, registration: int, session: int) -> bool:
        there = self._sessions.get(session)
        return there is not None and registration in there.registrations
