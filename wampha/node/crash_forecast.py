"""Predict for the status if this process's clients would make the leader wait after its crash (protocol rule 464)."""

from __future__ import annotations

from collections.abc import Collection, Generator
from typing import Final

import attrs

from wampha.config.cluster import ClusterSettings
from wampha.ledger.exits import workers_of
from wampha.ledger.timing import Timing
from wampha.routing.meta import death_notices
from wampha.routing.ports import Ports
from wampha.routing.router import Router
from wampha.routing.rpc.waiting import absent_callees
from wampha.routing.runtime.work import Steps, Task
from wampha.state.commands import Incarnation

SUBSCRIBER: Final = "a client there subscribes to a will or testament of the same node, or to on_node_down"
CALLEE: Final = "a procedure has all its callees there, and its calls would go to a pattern or fail"
LONG_SEARCH: Final = "the leader cannot check so many procedures in time"
_REUSE_FACTOR: Final = 100  # a result lasts this many times as long as its search
_REUSE_S: Final = 60.0  # but no longer than this

_Search = Generator[None, None, str | None]


@attrs.define(eq=False, repr=False)
class CrashForecast:
    """The leader's checks before an early death, applied to this process in short steps."""

    _ports: Ports
    _router: Router
    _reason: str | None = attrs.field(default=None, init=False)
    _reused_until: float = attrs.field(default=0.0, init=False)

    def reason_to_wait(self, cluster: ClusterSettings | None) -> str | None:
        """Return the reason, or None if there is none. The result of a long search serves a later call."""
        if cluster is None:
            return None
        ports = self._ports
        if self not in ports.work and ports.clock.now() >= self._reused_until:
            tables = ports.ledger.tables
            steps = self._update(Timing.of(cluster.election_timeout_s).silence_s)
            ports.work.run(self, Task(steps, wanted=lambda: ports.ledger.tables is tables, needs_lease=False))
        return self._reason

    def _update(self, silence_s: float) -> Steps:
        now = self._ports.clock.now
        began = now()
        ledger = self._ports.ledger
        absent = workers_of(ledger.incarnation, ledger.tables)
        reason = yield from self._search_subscribers(absent)
        if reason is None:
            reason = yield from self._search_callees(absent, silence_s)
        self._reason = reason
        self._reused_until = now() + min(_REUSE_FACTOR * (now() - began), _REUSE_S)

    def _search_subscribers(self, absent: Collection[Incarnation]) -> _Search:
        ledger = self._ports.ledger
        for is_missed in death_notices.search(ledger.tables, ledger.incarnation, absent):
            if is_missed:
                return SUBSCRIBER
            yield None
        return None

    def _search_callees(self, absent: Collection[Incarnation], silence_s: float) -> _Search:
        now = self._ports.clock.now
        ledger = self._ports.ledger
        steps = absent_callees.search(
            ledger.tables,
            ledger.incarnation,
            absent,
            rules_of=self._router.procedure_rules,
            limits=self._ports.limits,
            within_s=silence_s,
        )
        spent_s = 0.0  # without the pauses, because the leader makes none
        resumed_at = now()
        for is_missed in steps:
            if is_missed:
                return CALLEE
            spent_s += now() - resumed_at
            if spent_s > absent_callees.SEARCH_S:
                return LONG_SEARCH
            yield None
            resumed_at = now()
        return None
