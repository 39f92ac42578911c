"""Nodes for devices that use WAMP or MQTT, and a machine for all clients."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import ClientFactory, Protocol
from twisted.internet.task import deferLater

from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.timeline import Process
from tests.simulation.nodes.world import World
from wampha.names.workers import worker_name

HOME = "v0"  # the node of the subscribers and the operator; it is never a fault's victim
PREFIX = "state."
ORDERED = "state.ordered."
_LOG_ENTRIES_MAX = 4  # so that a node that lags needs a snapshot


class OnlineCluster(World):
    """A standalone node, or three voters. With `has_worker`, the last one has a second worker."""

    draws_silences = False

    def __init__(self, seed: int, *, voters: int, has_worker: bool) -> None:
        super().__init__(seed, voters, observers=0, log_entries_max=_LOG_ENTRIES_MAX)
        if has_worker:
            self.names.append(worker_name(self.voters[-1], 2))
            self.fresh_ids = True
        self.limits = {}
        self.process = Process(self.timeline, self.chance, "clients")
        self._reactor = SimReactor(self.network, self.process)
        self.network.boot("clients")

    def sections(self, name: str) -> dict[str, Any]:
        actions = dict.fromkeys(("call", "publish", "subscribe"), True)
        role = {"name": "user", "permissions": [{"uri": uri, "allow": actions} for uri in ("*", "wamp.*", "wampha.*")]}
        realm = {
            "name": REALM,
            "roles": [role],
            "resumable_sessions": {"grace_s": 1},
            "history": [{"uri": f"{ORDERED}*", "ordered": True}],
        }
        listener = {"endpoint": "tcp:8080", "protocols": ["rawsocket", "mqtt"], "auth": {"anonymous": {"role": "user"}}}
        given = super().sections(name) | {"realms": [realm], "listeners": [listener]}
        if len(self.names) == 1:
            del given["cluster"]
        return given

    def dial(self, node: str, protocol: Protocol) -> None:
        """Connect. If that fails, the protocol gets `connectionLost`."""
        factory = ClientFactory.forProtocol(lambda: protocol)
        factory.noisy = False
        factory.clientConnectionFailed = lambda _, reason: protocol.connectionLost(reason)
        self._reactor.connectTCP(node, 8080, factory)

    def sleep(self, seconds: float) -> Deferred[None]:
        return deferLater(self._reactor, seconds)
