"""Remember when the backend of a procedure that `procedures` names may have begun to restart (protocol rule 129).

A callee that leaves by itself leaves no vacancy, so this node notes the time here.

The setting says that the backend is expected back, so its calls wait instead of failing at once. Each procedure has its
own time. With one time for a whole entry of the setting, other callees that leave could prolong a wait forever.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from wampha.limits import CALL_WAIT_LIMIT_S
from wampha.names.patterns import PatternIndex, overlap
from wampha.names.uri import EXACT
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, Question
from wampha.routing.rules.procedure_rules import ProcedureRule, ProcedureRules
from wampha.state.tables import Registration

_LEFT_MAX: Final = 20_000  # procedures and patterns, because clients can register and unregister any number


class Restart(NamedTuple):
    since: float
    last_index: int  # callees with a higher log index have registered since
    callee_index: int = 0  # of the log entry that had added the last callee


class CalleeUnregisters(Question, frozen=True, tag="CalleeUnregisters"):
    """Announce a callee's UNREGISTER, because the log does not show why a callee is removed."""

    callee_index: int


class Restarts:
    """The times at which backends left. One instance serves all realms."""

    def __init__(
        self, ports: Ports, queries: ClusterQueries, rules_of: Callable[[str], Sequence[ProcedureRule]]
    ) -> None:
        """`rules_of(realm)` returns the realm's `procedures` setting."""
        self.rules_of: Final = rules_of
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._limits: Final = ports.limits
        self._unseen = Restart(-math.inf, 0)  # any backend may have left until then
        self._left: Final[OrderedDict[tuple[str, str, str], float]] = OrderedDict()  # (realm, match, URI) -> time
        self._by_realm: Final[dict[str, PatternIndex[Restart]]] = {}  # the same procedures; an empty realm has no entry
        self._indexed: Final[dict[str, ProcedureRules]] = {}  # by realm, until the next tick
        self.unregistered: Final[OrderedDict[int, None]] = OrderedDict()  # values of `Restart.callee_index`
        self._queries: Final = queries
        queries.answer(CalleeUnregisters, self._note_unregistered, answers=bool)

    def announce_unregister(self, realm: str, row: Registration, session: int) -> None:
        if (callee := row.callee(self._ledger.incarnation, session)) and self._is_named(
            realm, row.match, row.procedure
        ):
            self._queries.ask(CalleeUnregisters(callee.index), lambda _: None, is_limited=False)

    def _note_unregistered(self, question: CalleeUnregisters) -> bool:
        self.unregistered[question.callee_index] = None
        if len(self.unregistered) > _LEFT_MAX:
            self.unregistered.popitem(last=False)
        return True

    def latest(self, realm: str, procedure: str) -> Restart:
        """Return the last time at which a called URI may have lost its callee."""
        left = self._by_realm.get(realm)
        return self._unseen if left is None else max((self._unseen, *left.matching(procedure)))

    def note_unseen(self) -> None:
        """Assume that all backends restart now. Call this when this node has missed a part of the log."""
        self._unseen = Restart(self._clock.now(), self._ledger.applied)
        self.unregistered.clear()  # a new cluster uses the indexes again

    def note_left(self, realm: str, match: str, procedure: str, index: int, callee_index: int) -> None:
        """Note that the last callee of a procedure or pattern has unregistered or left."""
        if not self._is_named(realm, match, procedure):
            return
        key = (realm, match, procedure)
        now = self._clock.now()
        if key in self._left:
            self._forget(*key)
        elif len(self._left) >= _LEFT_MAX:
            self._forget(*next(iter(self._left)))
        self._left[key] = now
        if realm not in self._by_realm:
            self._by_realm[realm] = PatternIndex()
        self._by_realm[realm].add(match, procedure, Restart(now, index, callee_index))

    def _is_named(self, realm: str, match: str, procedure: str) -> bool:
        entries = self.rules_of(realm)
        if not entries or match != EXACT:
            return any(overlap(entry.match, entry.uri, match, procedure) for entry in entries)
        if realm not in self._indexed:
            self._indexed[realm] = ProcedureRules(entries, self._limits)
        return bool(self._indexed[realm].of(procedure))

    def _forget(self, realm: str, match: str, procedure: str) -> None:
        del self._left[realm, match, procedure]
        self._by_realm[realm].remove(match, procedure)
        if not self._by_realm[realm].size:
            del self._by_realm[realm]

    def ticked(self) -> None:
        """Forget the restarts for which no setting lets a call wait any longer."""
        self._indexed.clear()
        while self._left and self._clock.now() >= next(iter(self._left.values())) + CALL_WAIT_LIMIT_S:
            self._forget(*next(iter(self._left)))
