"""Run 10,000 calls of shared procedures while calls are ended or rerouted and nodes die.

Each call carries a token that its callees return, and each INVOCATION is counted. A call is invoked again only if its
callee answered "unavailable", or was lost and had declared its work repeatable (P6). Each callee gets a caller's calls
in their original order (P3).
"""

from __future__ import annotations

import random
from collections import Counter, defaultdict
from typing import Any

import pytest

from tests.model.callers import MODES, Caller
from tests.support.core import EVERYTHING, Cluster, Node, Peer
from wampha.limits import Limits
from wampha.messages.model import Abort, Error, Goodbye, Interrupt, Invocation, Registered, Revoked
from wampha.messages.payload import Payload
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.state.commands import Down

CALLS = 2500
POLICIES = {"p0": "roundrobin", "p1": "first", "p2": "last", "p3": "random", "p4": "single"}
REPEATABLE = ("p0", "p3")  # these procedures may be repeated
CALLEES = 11
FEATURES = {role: (*names, "call_reroute", "registration_revocation") for role, names in EVERYTHING.items()}
WAITED: dict[str, int] = {}  # token of a call that has waited for a failover -> the log index at which that began


@pytest.fixture(autouse=True)
def record_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    begin = WaitPolicy.begin

    def recording(policy, pending, *more):
        WAITED.setdefault(
            pending.call.payload.args()[0],
            min([policy._ledger.safe, *(each.index for each in policy._failovers.outages.values())]),
        )
        begin(policy, pending, *more)

    WAITED.clear()
    monkeypatch.setattr(WaitPolicy, "begin", recording)


class Callee:
    """A session that registers a shared procedure and answers calls at random."""

    def __init__(self, node: Node, procedure: str, chance: random.Random, delivered: dict[str, list[Callee]]) -> None:
        self.node, self.procedure, self._delivered = node, procedure, delivered
        self.peer = node.join(features=FEATURES if chance.random() < 0.7 else EVERYTHING)
        self.options: dict[str, Any] = {"invoke": POLICIES[procedure], "_repeatable": procedure in REPEATABLE}
        if chance.random() < 0.5 or procedure in ("p0", "p1"):  # only then do all calls share one queue
            self.options["concurrency"] = chance.randint(1, 3)
        if chance.random() < 0.1:
            self.options["force_reregister"] = True
        self.peer.register(procedure, **self.options)
        self.working: dict[int, Payload] = {}
        self.declined: set[str] = set()  # tokens of calls that it answered with "unavailable"
        self.told: set[int] = set()  # INVOCATIONs that were interrupted
        self.latest: dict[str, int] = {}  # caller -> its last call that came here
        self.newest = 0  # id of the latest INVOCATION
        self.before = 0  # last INVOCATION of its previous registration, if that was revoked
        self.lost = False

    def hear(self) -> None:
        for message in self.peer.take():
            if isinstance(message, Invocation):
                if message.request > self.newest:  # else a later part of a progressive call
                    self.newest = message.request
                    self._take(message)
            elif isinstance(message, Interrupt):
                self.told.add(message.request)
            elif isinstance(message, Error):  # the procedure currently has another policy, or a single callee
                self.peer.register(self.procedure, **self.options)
            elif isinstance(message, Revoked):
                self.peer.register(self.procedure, **{**self.options, "force_reregister": False})
            else:
                assert isinstance(message, Registered), message
                self.before = self.newest

    def _take(self, invocation: Invocation) -> None:
        self.working[invocation.request] = invocation.payload
        (token,) = invocation.payload.args()
        self._delivered[token].append(self)
        caller, _, number = token.rpartition(":")
        latest = self.latest.get(caller, 0)
        assert int(number) >= latest or self._was_awaited(token), f"{token} was overtaken"
        self.latest[caller] = max(latest, int(number))
        limit = self.options.get("concurrency")
        at_once = [each for each in self.working if each > self.before and each not in self.told]
        assert limit is None or len(at_once) <= limit, "more than it wants"

    def _was_awaited(self, token: str) -> bool:
        """Return True if this callee registered after the call began to wait for a failover (rules 124, 127)."""
        row = self.node.ledger.tables.registration("realm1", "exact", self.procedure)
        callee = row and row.callee(self.node.incarnation, self.peer.session)
        return token in WAITED and (not callee or callee.index > WAITED[token])

    def work(self, chance: random.Random) -> None:
        if not self.working:
            return
        invocation = chance.choice(list(self.working))
        kind = chance.choice(("progress", "result", "result", "error", "unavailable"))
        if kind == "progress":
            self.peer.result(invocation, self.working[invocation], progress=True)
        elif kind == "result":
            self.peer.result(invocation, self.working.pop(invocation))
        else:
            if kind == "unavailable":
                self.declined.update(self.working[invocation].args())
            self.working.pop(invocation)
            self.peer.error(invocation, "wamp.error.unavailable" if kind == "unavailable" else "com.failed")


class Fire:
    """One run."""

    def __init__(self, seed: int, queue: int) -> None:
        self.chance = random.Random(seed)
        self.cluster = Cluster("n0", "n1", "n2", call_queue_max=queue)
        self.named = 3
        self.made = 0
        self.joined = 0
        self.nodes = list(self.cluster.nodes.values())  # includes dead nodes
        self.delivered: dict[str, list[Callee]] = defaultdict(list)  # token -> who got an INVOCATION, in order
        self.callers: list[Caller] = []
        self.callees: list[Callee] = []
        self.leaving: list[Peer] = []  # disconnected, but a forced REGISTER must still take effect
        self.gone: list[Peer] = []

    def node(self) -> Node:
        node = self.cluster.nodes[self.chance.choice(sorted(self.cluster.nodes))]
        node.ledger.serve(True)
        return node

    def populate(self) -> None:
        while len(self.callers) < 4:
            self.joined += 1
            self.callers.append(Caller(self.node(), f"caller{self.joined}"))
        while len(self.callees) < CALLEES:
            offered = Counter({name: 0 for name in POLICIES})
            offered.update(callee.procedure for callee in self.callees)
            procedure = min(offered, key=lambda name: (offered[name], name))
            self.callees.append(Callee(self.node(), procedure, self.chance, self.delivered))

    def step(self) -> None:
        chance, cluster = self.chance, self.cluster
        kind = chance.random()
        caller = chance.choice(self.callers)
        if kind < 0.3:
            self.made += 1
            caller.call(chance, chance.choice(list(POLICIES)))
        elif kind < 0.34 and caller.parts:
            request = chance.choice(list(caller.parts))
            more = chance.random() < 0.6
            procedure = caller.parts[request] if more else caller.parts.pop(request)
            caller.peer.call_on(request, procedure, progress=more)
        elif kind < 0.4:
            caller.peer.cancel(chance.randint(1, caller.peer._request + 1), mode=chance.choice(MODES))
        elif kind < 0.74:
            chance.choice(self.callees).work(chance)
        elif kind < 0.77:
            for node in cluster.nodes.values():
                node.clock.advance(0.01)
        elif kind < 0.93:
            self.remove_node()
            wires = [wire for wire in sorted(cluster.wires) if cluster.wires[wire]]
            if wires:
                wire = chance.choice(wires)
                cluster.carry(*wire, chance.randint(1, len(cluster.wires[wire])))
        elif kind < 0.965:
            cluster.commit()
        elif kind < 0.972:
            self.lose(chance.choice([*self.callers, *self.callees]))
        elif kind < 0.998:
            self.suspend()
        else:
            self.kill(chance.choice(sorted(cluster.nodes)))
        self.hear()

    def hear(self) -> None:
        for each in (*self.callers, *self.callees):
            each.hear()
        for peer in [peer for peer in self.leaving if not peer.client_handler.established]:
            peer.take()
            self.leaving.remove(peer)
            self.gone.append(peer)

    def lose(self, who: Caller | Callee) -> None:
        """Drop a client's connection without GOODBYE."""
        self.hear()
        if isinstance(who, Callee):
            who.lost = True
            self.callees.remove(who)
        else:
            self.callers.remove(who)
        who.peer.take()
        who.peer.client_handler.lost()
        (self.leaving if who.peer.client_handler.established else self.gone).append(who.peer)
        self.populate()

    def kill(self, name: str) -> None:
        """Kill a node with its clients, and add a new node."""
        self.hear()
        dead = self.cluster.nodes.pop(name)
        for wire in [wire for wire in self.cluster.wires if name in wire]:
            del self.cluster.wires[wire]
        for callee in self.callees:
            callee.lost = callee.lost or callee.node is dead
        self.callers = [each for each in self.callers if each.node is not dead]
        self.callees = [each for each in self.callees if each.node is not dead]
        self.cluster.log.append(Down(dead.incarnation, 1))
        self.nodes.append(self.cluster.add(f"n{self.named}"))
        self.named += 1
        self.populate()

    def suspend(self) -> None:
        """Suspend a node for a while, or so briefly that its ledger does not notice."""
        if self.chance.random() < 0.3:
            self.node().ledger.serve(self.chance.random() < 0.7)
            return
        self.remove_node()
        name = self.chance.choice(sorted(self.cluster.nodes))
        node = self.cluster.nodes[name]
        served, node.ledger.is_serving = node.ledger.is_serving, False
        for wire in [wire for wire in sorted(self.cluster.wires) if wire[1] == name]:
            self.cluster.carry(*wire)
        node.ledger.is_serving = served
        if self.chance.random() < 0.5:
            node.tick()

    def remove_node(self) -> None:
        """Remove a node and drop the messages in flight to it."""
        nodes = self.cluster.nodes
        for wire in [wire for wire in self.cluster.wires if not nodes.keys() >= set(wire)]:
            del self.cluster.wires[wire]

    def rest(self) -> None:
        """Run until all calls are answered, including rerouted and queued ones."""
        for node in self.cluster.nodes.values():
            node.ledger.is_serving = True
            node.tick()  # without a notification
        self.remove_node()
        for seconds in range(200):
            self.cluster.settle()
            self.hear()
            busy = [callee for callee in self.callees if callee.working]
            if not busy and seconds > Limits().call_wait_s:
                return
            for node in self.cluster.nodes.values():
                node.tick(1.0)
            for callee in busy:
                for invocation, payload in list(callee.working.items()):
                    callee.peer.result(invocation, payload)
                callee.working.clear()
        raise AssertionError("work without end")

    def check(self) -> None:
        for caller in self.callers:
            assert caller.peer.client_handler.established
            assert not caller.open, "calls that never ended"
        for node in self.cluster.nodes.values():
            assert not [peer for peer in self.leaving if peer.session in node.router._sessions], "sessions without end"
        for peer in self.gone:
            assert not [each for each in peer.take() if not isinstance(each, Abort | Goodbye)], "said to who is gone"
        for node in self.cluster.nodes.values():
            self.check_node(node)
        for token, callees in self.delivered.items():
            steady = [id(callee) for callee in callees if not callee.before]
            assert len(set(steady)) == len(steady), "no callee is asked twice under one registration"
            for callee in callees[:-1]:
                repeated = callee.lost and callee.procedure in REPEATABLE
                assert repeated or token in callee.declined, f"{token} was delivered twice for no reason"

    def counted(self, name: str) -> int:
        return sum(node.counters[name] for node in self.nodes)

    def check_node(self, node: Node) -> None:
        calls = node.router._rpc.calls
        assert not any(calls._outgoing.values())
        assert not any(calls._incoming.values())
        assert not calls._loads
        assert not (node.router._rpc.held.has_calls or node.router._rpc.held._free_slots)
        assert not calls._timeouts._heap
        assert calls._timeouts._timer is None
        assert node.counters["calls"] == node.counters["calls_ended"]
        for session in node.router._sessions.values():
            assert not session.calls
            assert not session.invocations
            assert not session.slots
        for local in node.router._realms["realm1"].registrations:
            assert local.slots is None or (not local.slots.queue and not local.slots._taken)


@pytest.mark.fault(42)
@pytest.mark.parametrize(("seed", "queue"), [(0, 0), (1, 3), (2, 50), (3, 1)])
def test_every_call_ends_once_and_is_delivered_again_only_where_that_is_allowed(seed: int, queue: int) -> None:
    fire = Fire(seed, queue)
    fire.populate()
    fire.cluster.commit()
    while fire.made < CALLS:
        fire.step()
    fire.rest()
    fire.check()
    assert sum(caller.ended for caller in fire.callers)
    assert fire.named > 10, "nodes died"
    counts = Counter(len(callees) for callees in fire.delivered.values())
    assert counts[2] > 20, "some calls were sent elsewhere"
    assert queue == 0 or fire.counted("calls_queued")
    assert fire.counted("calls_held") and fire.counted("calls_waited")
