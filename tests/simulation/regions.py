"""Simulated nodes that are far apart."""

from __future__ import annotations

import itertools
from typing import Any

from tests.checkers.history import OK
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.world import World

STEP_S = 0.05


class Regions(World):
    """Three voters with these round trips between them, and a steady stream of log entries."""

    def __init__(self, seed: int, timeout_s: float, round_trips_s: tuple[float, ...] = (), observers: int = 0) -> None:
        super().__init__(seed, observers=observers)
        self.timeout_s = timeout_s
        self.limits["order_wait_s"] = 2 * timeout_s
        for pair, seconds in zip(itertools.combinations(self.names, 2), round_trips_s, strict=False):
            for source, target in itertools.permutations(pair):
                self.network.path(source, target).delay_s = (0.48 * seconds, 0.52 * seconds)
        self.start_all(certified=True)
        self.until_ready(30.0)
        self._topics = itertools.count()

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["cluster"]["election_timeout_s"] = self.timeout_s
        return given

    def until_ready(self, seconds: float) -> None:
        assert self.run(seconds, lambda: all(host.node.lifecycle.ready for host in self.hosts.values()))

    def joined(self, node: str) -> Client:
        client = self.client(node=node, reconnects=False)
        client.connect(node)
        assert self.run(5.0, lambda: bool(client.session))
        return client

    def write(self, node: str) -> None:
        """Make a client of this node add 20 log entries a second, until its session ends."""
        self._write(self.joined(node))

    def _write(self, client: Client) -> None:
        if client.session:
            client.subscribe(f"topic.{next(self._topics)}")
            self.timeline.after(STEP_S, self._write, client)

    def count(self, counter: str) -> int:
        return sum(host.node.counters[counter] for host in self.hosts.values())

    def publish(self, source: str, target: str) -> tuple[list[Any], Client]:
        """Publish 20 events a second from one node to another. Return the growing list of them, and the subscriber."""
        publisher, subscriber, published = self.joined(source), self.joined(target), []
        subscribed = subscriber.subscribe("t")
        assert self.run(5.0, lambda: subscribed.outcome == OK)
        self.publishing = True
        self._publish(publisher, published)
        return published, subscriber

    def _publish(self, publisher: Client, published: list[Any]) -> None:
        if self.publishing:
            published.append(publisher.publish("t"))
            self.timeline.after(STEP_S, self._publish, publisher, published)
