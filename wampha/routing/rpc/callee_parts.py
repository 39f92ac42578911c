"""Build the callee's side of one realm's dealer.

A call takes this way on its callee's node:

1. `incoming_calls.py` checks a call from another node. A call from this node comes from `call_sender.py` instead.
2. `callee_delivery.py` lets it wait for the callee's REGISTERED, and `callee_queues.py` for a concurrency slot.
3. `invocations.py` sends the INVOCATION.
4. `callee_answers.py` passes the YIELD or ERROR on. A call without an answer goes back through `returned_calls.py`.

Each part uses only those that are built before it. Other modules call the part that they need.
"""

from __future__ import annotations

from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.rpc.callee_answers import CalleeAnswers
from wampha.routing.rpc.callee_delivery import CalleeDelivery
from wampha.routing.rpc.callee_presence import CalleePresence
from wampha.routing.rpc.callee_queues import CalleeQueues
from wampha.routing.rpc.callee_watch import CalleeWatch
from wampha.routing.rpc.draining_callees import DrainingCallees
from wampha.routing.rpc.incoming_calls import IncomingCalls
from wampha.routing.rpc.invocations import Invocations
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistrations
from wampha.routing.rpc.returned_calls import LocalDealer, ReturnedCalls
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.sessions.realm_scope import RealmScope


class CalleeParts:
    """The parts that serve this node's callees in one realm."""

    def __init__(
        self,
        ports: Ports,
        scope: RealmScope,
        rpc: CallParts,
        *,
        registrations: LocalRegistrations,
        waits: WaitPolicy,
        dealer: LocalDealer,
    ) -> None:
        rules = scope.rules
        realm = rules.name
        self.returns: Final = ReturnedCalls(ports, rpc, dealer)
        self.watch: Final = CalleeWatch(rpc, rules, registrations=registrations, waits=waits)
        self.invocations: Final = Invocations(rpc, self.watch)
        self.queues: Final = CalleeQueues(
            ports,
            rpc,
            rules,
            waits=waits,
            invocations=self.invocations,
            returns=self.returns,
        )
        self.delivery: Final = CalleeDelivery(
            ports,
            rpc,
            realm=realm,
            registrations=registrations,
            queues=self.queues,
            returns=self.returns,
            watch=self.watch,
        )
        self.incoming: Final = IncomingCalls(
            ports,
            rpc,
            realm=realm,
            registrations=registrations,
            waits=waits,
            delivery=self.delivery,
            invocations=self.invocations,
        )
        self.answers: Final = CalleeAnswers(ports, scope, rpc, queues=self.queues, returns=self.returns)
        self.presence: Final = CalleePresence(
            ports, rpc, realm=realm, registrations=registrations, returns=self.returns
        )
        self.drains: Final = DrainingCallees(ports, rpc, realm=realm, registrations=registrations, returns=self.returns)
        registrations.attach(self.delivery, fill_slots=self.queues.fill_slots)
