"""Test clusters with callers and backends that can fail."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tests.support.core import ALL, EVERYTHING, Cluster, Peer
from tests.support.default_rules import limits_with, procedure_with, rules_with
from wampha.config.section import parse_stars
from wampha.limits import Limits, RoleLimits
from wampha.messages.model import Invocation, Registered
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Permissions
from wampha.routing.rules.realm_rules import RealmRules

WAIT_S = Limits().call_wait_s
REALM = rules_with(
    "realm1", {"user": Permissions((ALL,))}, procedures=(procedure_with("prefix", "read.", repeatable=True),)
)
MISSING, UNAVAILABLE, CANCELED = "wamp.error.no_such_procedure", "wamp.error.unavailable", "wamp.error.canceled"


class Shop:
    """Three nodes with a caller on each, and copies of a backend on the nodes `homes`."""

    procedure = "p"

    def __init__(self, homes="abc", *, invoke="roundrobin", concurrency=None, queue=None, **rule):
        self.cluster = Cluster("a", "b", "c")
        self.configure(queue, **rule)
        self.options = {"invoke": invoke} | ({"concurrency": concurrency} if concurrency else {})
        self.callers = {name: node.join(features=EVERYTHING) for name, node in self.cluster.nodes.items()}
        self.copies = []
        self.made = 0
        for home in homes:
            self.add(home)

    def configure(self, queue=None, procedures=(), turns=False, rest_after=(), **rule):
        """With `turns`, the role `user` takes turns. The role `gateway` never does."""
        realm = rules_with(
            "realm1",
            dict.fromkeys(("user", "gateway"), Permissions((ALL,))),
            procedures=(procedure_with("exact", self.procedure, **rule),) if rule else procedures,
            role_limits={"user": RoleLimits(session_calls_max=10_000 if turns else None)},
            rest_after_errors=tuple(map(parse_stars, rest_after)),
        )
        if queue is not None:
            realm = replace(realm, call_queue_max=queue)
        for node in self.cluster.nodes.values():
            node.router.reconfigure([realm])

    def add(self, home, **options):
        copy = self.cluster[home].join(features=EVERYTHING)
        copy.register(self.procedure, **self.options, **options)
        self.cluster.settle()
        assert isinstance(copy.client.sent.pop(0), Registered)
        self.copies.append(copy)
        return copy

    def send(self, caller="a", **options):
        self.made += 1
        return self.callers.get(caller, caller).call(self.procedure, payload=Payload.of([self.made]), **options)

    def call(self, caller="a", **options):
        request = self.send(caller, **options)
        self.run(0.05)
        return request

    def run(self, seconds):
        self.cluster.settle()
        for _ in range(round(seconds / 0.05)):
            for node in self.cluster.nodes.values():
                node.tick()
            self.cluster.settle()

    def work(self, copy, error=None):
        """Let a copy answer until it gets no more calls. Return their numbers."""
        numbers = []
        self.cluster.settle()
        while invocations := [each for each in copy.take() if isinstance(each, Invocation)]:
            for each in invocations:
                numbers += each.payload.args()
                copy.error(each.request, error) if error else copy.result(each.request)
            self.cluster.settle()
        return numbers

    def shares(self, count, callers="abc", *, stuck=(), errors=None, **options):
        """Make 20 calls a second, and return how many each copy got. The `stuck` ones don't answer."""
        got = [0] * len(self.copies)
        for number in range(count):
            self.send(callers[number % len(callers)], **options)
            self.cluster.settle()
            for place, copy in enumerate(self.copies):
                if place in stuck:
                    got[place] += sum(isinstance(each, Invocation) for each in copy.take())
                else:
                    got[place] += len(self.work(copy, (errors or {}).get(place)))
            self.run(0.05)
        return got

    def freeze(self, *places):
        for place in places:
            self.copies[place].client.is_frozen = True

    def wake(self, place):
        self.copies[place].client.is_frozen = False
        self.copies[place].client.respond()
        self.run(0.05)

    def counted(self, name):
        return sum(node.counters[name] for node in self.cluster.nodes.values())

    def notes(self):
        return [each for node in self.cluster.nodes.values() for each in node.counters.problems.current()]


class Scene(Cluster):
    """Three nodes with a caller on node a. Procedures under `read.` are repeatable."""

    def __init__(self, **limits: Any) -> None:
        self.limits = limits_with(**limits)
        super().__init__("a", "b", "c", limits=self.limits)
        self.configure(REALM)
        self.caller = self["a"].join(features=EVERYTHING)

    def configure(self, rules: RealmRules) -> None:
        for node in self.nodes.values():
            node.router.reconfigure([rules])

    def backend(self, node: str, *procedures: str, **options: Any) -> Peer:
        backend = self[node].join(features=EVERYTHING)
        for procedure in procedures:
            backend.register(procedure, **options)
        self.settle()
        return backend

    def call(self, procedure: str, *values: Any, **options: Any) -> list[int]:
        requests = [self.caller.call(procedure, Payload.of([value]), **options) for value in values]
        self.settle()
        return requests

    def link(self, name: str, *, is_up: bool) -> None:
        """Break or restore the other nodes' links to a node."""
        (self.held.discard if is_up else self.held.add)(name)
        for node in self.nodes.values():
            if node is not self[name]:
                (node.local_node.unlinked.discard if is_up else node.local_node.unlinked.add)(name)
                node.router.link_changed(self[name].incarnation, is_up)

    def kill(self, name: str) -> None:
        self.link(name, is_up=False)
        self.die(name)
        self.held.discard(name)

    def run(self, seconds: float = 0.05) -> None:
        for _ in range(round(seconds / 0.05)):
            for node in self.nodes.values():
                node.tick()
            self.settle()

    def errors(self) -> list[str]:
        return [message.error for message in self.caller.take()]


def invoked(backend: Peer) -> list[Any]:
    """Return the first argument of each call that the backend has received."""
    return [message.payload.args()[0] for message in backend.take() if type(message) is Invocation]
