"""A client on each node, and the check that those of the healthy nodes were served (G1)."""

from __future__ import annotations

from collections.abc import Collection
from itertools import count

from tests.checkers.history import OK, Operation
from tests.simulation.minority.cluster import Cluster
from tests.simulation.nodes.client import Client

TOPIC = "news"


class Users:
    """Clients that each send one request at a time. All subscribe to one topic, and call the healthy nodes' clients."""

    def __init__(self, cluster: Cluster, healthy: Collection[str], pause_s: float = 0.3) -> None:
        self._cluster = cluster
        self._healthy = sorted(healthy)
        self._pause_s = pause_s
        self._numbers = count()
        self._active = True
        self._clients = {name: cluster.client(node=name, reconnects=False) for name in cluster.names}
        for name, client in self._clients.items():
            client.connect(name)
            assert cluster.run(5, lambda client=client: bool(client.session))
            client.subscribe(TOPIC)
            client.register(f"backend.{name}")
        assert cluster.run(5, lambda: not any(client.busy() for client in self._clients.values()))
        for client in self._clients.values():
            self._act(client)

    def _act(self, client: Client) -> None:
        if not self._active or not client.session:
            return
        chance = self._cluster.chance
        requests = (
            lambda: client.publish(TOPIC, acknowledge=True),
            lambda: client.publish(TOPIC, acknowledge=True, retain=True),
            lambda: client.subscribe(f"topic.{next(self._numbers)}"),
            lambda: client.register(f"procedure.{next(self._numbers)}"),
            lambda: client.call(f"backend.{chance.choice(self._healthy)}"),
        )
        if not client.busy():
            chance.choice(requests)()
        client.later(chance.uniform(0, 2 * self._pause_s), lambda: self._act(client))

    def finish(self) -> list[Operation]:
        """Stop the clients, and return the healthy nodes' requests. Fail if a session, request or event was lost."""
        self._active = False
        clients = [self._clients[name] for name in self._healthy]
        self._cluster.run(20, lambda: not any(client.busy() for client in clients))
        self._cluster.run(0.5)
        for client in clients:
            assert client.session, f"the healthy node {client.node} has disconnected its client"
        requests = [each for each in self._cluster.history.operations if each.node in self._healthy]
        for request in requests:
            assert request.outcome == OK, f"a request has failed: {request}"
        for subscriber in clients:
            for publisher in clients:
                if publisher is not subscriber:
                    self._check_events(publisher, subscriber)
        return requests

    def _check_events(self, publisher: Client, subscriber: Client) -> None:
        history = self._cluster.history
        sent = [each.number for each in history.operations if (each.client, each.op) == (publisher.name, "publish")]
        pair = (publisher.session, subscriber.session)
        received = [each.number for each in history.events if (each.publisher, each.session) == pair]
        assert received == sent, f"{publisher.node} sent the events {sent}, but {subscriber.node} delivered {received}"


def waited_s(request: Operation) -> float:
    return request.returned - request.invoke
