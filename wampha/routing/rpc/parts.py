"""Build the parts that the dealers of all realms share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries
from wampha.routing.queries.gaps import MessageLossNotifier
from wampha.routing.rpc.call_answers import CallAnswers
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.choice.callee_health import CalleeHealth, HealthHost
from wampha.routing.rpc.flow.flow_control import FlowControl
from wampha.routing.rpc.pinned.pinned_calls import PinnedCalls
from wampha.routing.rpc.waiting.failover import Failovers
from wampha.routing.rpc.waiting.for_any_slot import CallQueues
from wampha.routing.rpc.waiting.for_failover import CallDelays
from wampha.routing.rpc.waiting.for_lease import HeldCalls
from wampha.routing.rpc.waiting.free_slots import FreeSlots, SlotHost
from wampha.routing.rpc.waiting.largest_users import LargestUsers
from wampha.routing.rpc.waiting.restarts import Restarts
from wampha.routing.rules.procedure_rules import ProcedureRule
from wampha.routing.runtime.life_cycle import Group


class CallHost(SlotHost, HealthHost, Protocol):
    """The `Router` methods through which these parts reach the realms and sessions."""

    def procedure_rules(self, realm: str) -> Sequence[ProcedureRule]: ...


class CallParts(Group):
    def __init__(self, ports: Ports, queries: ClusterQueries, *, host: CallHost) -> None:
        self.calls: Final = Calls(ports)
        self.answers: Final = CallAnswers(self.calls)
        self.pinned: Final = PinnedCalls(ports, self.calls)
        self.held: Final = HeldCalls(ports, self.calls)
        self.largest_users: Final = LargestUsers(ports)
        self.failovers: Final = Failovers(
            ports,
            calls=self.calls,
            held=self.held,
            cluster_queries=queries,
            restarts=Restarts(ports, queries, host.procedure_rules),
        )
        self.gaps: Final = MessageLossNotifier(ports, unlinked=self.failovers.unlinked)
        self.delays: Final = CallDelays(
            ports, calls=self.calls, failovers=self.failovers, cluster_queries=queries, largest_users=self.largest_users
        )
        self.away_callees: Final = AwayCallees(ports, cluster_queries=queries)
        self.flow: Final = FlowControl(ports, queries, self.calls, self.away_callees)
        self.health: Final = CalleeHealth(ports, self.away_callees, host)
        self.queues: Final = CallQueues(ports, queries, self.failovers.outages)
        self.free_slots: Final = FreeSlots(ports, queries, host)
