"""Pause the publishers of stored events for a rewrite of this node's journal (protocol rules 259, 425).

The commands that arrive during a rewrite wait in memory for the new file. Under a heavy load, the rewrite would never
catch up with them. So a node whose rewrite lags too far slows the publishers of all nodes (rule 259).

One slow disk would then slow the whole cluster. With `limits.abandon_slow_rewrites`, its node causes no pause while a
majority of the voters confirms that it stores the data without that disk (rule 425).
"""

from __future__ import annotations

import math
from functools import partial
from typing import Final

from wampha.routing.order.disk_waits import SyncJournal
from wampha.routing.order.pace import StoreThrottling
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Incarnation

_ASK_S: Final = 0.5  # between two questions to a voter
_VALID_S: Final = 2.0  # P13 needs each change on a majority of the disks within this time


class RewritePause(Part):
    """Slows all publishers while a rewrite lags. A slow disk may lag further while a majority stores without it."""

    def __init__(self, ports: Ports, *, cluster_queries: ClusterQueries, pace: StoreThrottling) -> None:
        self._stores_until: Final[dict[str, float]] = {}  # other voter -> until when its disk counts as keeping up
        self._ledger: Final = ports.ledger
        self._limits: Final = ports.limits
        self._clock: Final = ports.clock
        self._queries: Final = cluster_queries
        self._pace: Final = pace
        self._ask_at = -math.inf

    def ticked(self) -> None:
        journal = self._ledger.journal
        if journal is None:
            return
        if self._limits.abandon_slow_rewrites and journal.is_slow:
            self._ask_voters()
            if self._others_are_majority():
                journal.excuse_lag()
        if journal.needs_pause:
            self._pace.slow_down()

    def reset(self) -> None:
        self._stores_until.clear()

    def _others_are_majority(self) -> bool:
        now = self._clock.now()
        voters = self._ledger.voters
        storing = [name for name in voters if now < self._stores_until.get(name, -math.inf)]
        return 2 * len(storing) > len(voters)

    def _ask_voters(self) -> None:
        now = self._clock.now()
        if now < self._ask_at:
            return
        self._ask_at = now + _ASK_S
        question = SyncJournal(self._ledger.applied, unless_slow=True)
        for node in list(self._ledger.tables.up):
            if node.name in self._ledger.voters and node.name != self._ledger.incarnation.name:
                self._queries.ask(question, partial(self._on_answer, node, now), nodes=[node], is_limited=False)

    def _on_answer(self, voter: Incarnation, asked_at: float, result: QueryResult) -> None:
        if result.answers.get(voter) == "":
            self._stores_until[voter.name] = asked_at + _VALID_S
        elif voter in result.answers:
            self._stores_until.pop(voter.name, None)
