"""Check that the latency of stored events does not grow under a steady load of mixed publishers (protocol rule 254)."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Any

from tests.simulation.declined import keeps_default
from tests.simulation.liveness.clients import PLAIN, WampVisitor
from tests.simulation.liveness.cluster import ORDERED, Cluster
from tests.simulation.nodes.wire import ClientProtocol

BETWEEN = ("event", "call", "result")  # the kinds of message that a backend sends between its stored events
_ROUNDS_PER_TRIP = 2.5
_JOIN_S = 10.0
_DISK_STEP_S = 0.005  # the usual disk runs only 60 operations a second, so its own queue would grow
_PUBLISHED = 17


class _Client(WampVisitor):
    """Publishes on topics of its own, and answers the calls of its procedure."""

    def __init__(self, world: Cluster, name: str, node: str) -> None:
        super().__init__(world, f"{name}-{node}", node)
        self.uri = f"steady.{name}.{node.replace('.', '_')}"

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self.ask(64, {}, self.uri)


class Backend(_Client):
    """Alternates stored events with messages of another kind, which go to other members."""

    def __init__(self, world: Cluster, node: str, between: str) -> None:
        super().__init__(world, "mixed", node)
        self.between = between
        self._is_ordered = world.chance.random() < 0.5

    def do_round(self, partner: _Client) -> None:
        """Send a stored event and another message. `partner` is the callee of a call, or the caller for a result."""
        if self.between == "result":
            partner.process.enter(partner.ask, 48, {}, self.uri)
            return
        self._store()
        if self.between == "call":
            self.ask(48, {}, partner.uri)
        else:
            self.ask(16, {}, PLAIN, [self.name, 0])

    def _store(self) -> None:
        if self._is_ordered:
            self.ask(16, {"acknowledge": True}, ORDERED, [self.name, 0])
        else:
            self.ask(16, {"acknowledge": True, "retain": True}, self.uri, [0])

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        super()._on_welcome(session, details)
        self.ask(32, {}, PLAIN)

    def _on_invocation(self, protocol: ClientProtocol, message: list[Any]) -> None:
        self._store()
        super()._on_invocation(protocol, message)


class Bystander(_Client):
    """Publishes one retained event after the other, and measures each until PUBLISHED."""

    def __init__(self, world: Cluster, node: str) -> None:
        super().__init__(world, "bystander", node)
        self.waits_s: list[float] = []

    def publish(self) -> None:
        self.ask(16, {"acknowledge": True, "retain": True}, self.uri, [0])

    def _on_answer(self, request: tuple[float, str], message: list[Any]) -> None:
        super()._on_answer(request, message)
        if message[0] == _PUBLISHED:
            self.waits_s.append(self.world.timeline.time - request[0])
            self.publish()


class Load:
    """A backend on each member, a partner for each on the next member, and a bystander. All are a round trip apart."""

    def __init__(self, world: Cluster, round_trip_s: float, between: Sequence[str] = BETWEEN) -> None:
        self._world = world
        self._round_trip_s = round_trip_s
        self.backends = [Backend(world, name, world.chance.choice(between)) for name in world.names]
        self._partners = [_Client(world, "partner", name) for name in (*world.names[1:], world.names[0])]
        self.bystander = Bystander(world, world.chance.choice(world.names))
        self.clients = (*self.backends, *self._partners, self.bystander)
        for source, target in itertools.permutations(world.names, 2):
            world.network.path(source, target).delay_s = (0.48 * round_trip_s, 0.52 * round_trip_s)
        assert world.run(_JOIN_S, lambda: all(each.is_joined and not each.pending for each in self.clients))
        self.bystander.process.enter(self.bystander.publish)

    def run(self, round_trips: float) -> list[float]:
        """Keep up the load for that long. Return the waits that the bystander has finished, in round trips."""
        self.bystander.waits_s.clear()
        for _ in range(round(round_trips * _ROUNDS_PER_TRIP)):
            for backend, partner in zip(self.backends, self._partners, strict=True):
                backend.process.enter(backend.do_round, partner)
            self._world.run(self._round_trip_s / _ROUNDS_PER_TRIP)
        return [each / self._round_trip_s for each in self.bystander.waits_s]

    def longest_pending(self) -> float:
        """Return the age of the oldest request without an answer, in round trips."""
        now = self._world.timeline.time
        ages_s = (now - asked for client in self.clients for asked, _ in client.pending.values())
        return max(ages_s, default=0.0) / self._round_trip_s


def check(world: Cluster, round_trips: int) -> None:
    """Run the load on a healthy cluster. Record a violation if any client's requests get slower, or are refused."""
    if keeps_default("limits.acknowledge_on_disk"):
        world.disk_step_s = _DISK_STEP_S
    load = Load(world, world.election_timeout_s / 10)
    waits = load.run(round_trips)
    longest = max([*waits, load.longest_pending()])
    world.note(f"steady load: the bystander has waited {[round(each) for each in waits]} round trips")
    if longest > round_trips_max(world):
        world.violated("steady", f"after {round_trips} round trips of steady load, a request has taken {longest:.1f}")
    for client in load.clients:
        if client.errors or client.joins != 1:
            world.violated("steady", f"{client.name} has joined {client.joins} times, with the errors {client.errors}")
    world.check()


def round_trips_max(world: Cluster) -> float:
    """Return the time limit of a request. Up to three batches of each member precede it, for a link delay each."""
    return 4 + 1.5 * len(world.names)
