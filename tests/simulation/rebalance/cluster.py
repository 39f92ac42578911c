"""Nodes behind a random load balancer, and an operator who uses the routes of `wampha rebalance`."""

from __future__ import annotations

from typing import Any, TypeVar
from unittest.mock import patch

import msgspec

from tests.simulation.moves.cluster import Machine, MovingCluster
from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.timeline import Process
from wampha.admin.actions.rebalance.report import RUNNING, Report
from wampha.admin.http.server import HttpRequest, HttpResponse

BALANCER = "balancer"
HOST = f"{BALANCER}:8080"
RUN_S = 60.0

_Machine = TypeVar("_Machine", bound=Machine)


class BalancedCluster(MovingCluster):
    def __init__(self, seed: int = 0, observers: int = 0, **changes: dict[str, Any]) -> None:
        """`changes` has, for a node's name, further keys of its sections."""
        super().__init__(seed, observers)
        self._changes = changes
        self.behind_balancer = list(self.names)
        self.handshake_s = 0.0  # if set, the load balancer needs this time for each connection, one after the other
        self._balancer_free_at = 0.0
        self.machines: list[Machine] = []
        self.network.boot(BALANCER)
        connect = SimReactor.connectTCP

        def balance(reactor: SimReactor, host: str, *rest: Any, **options: Any) -> Any:
            if host in (BALANCER, self.network.addresses[BALANCER]):
                ready = [name for name in self.behind_balancer if self._is_ready(name)]
                host = self.network.addresses[self.chance.choice(ready or self.behind_balancer)]
                if self.handshake_s:
                    self._delay_handshake(reactor.process)
            return connect(reactor, host, *rest, **options)

        self._systems.enter_context(patch.object(SimReactor, "connectTCP", balance))
        self.start_all()
        self.until_serving()
        self.run(5, lambda: all(map(self._is_ready, self.names)))

    def _delay_handshake(self, client: Process) -> None:
        self._balancer_free_at = max(self._balancer_free_at, self.timeline.time) + self.handshake_s
        client.stop()
        self.timeline.after(self._balancer_free_at - self.timeline.time, client.wake)

    def _is_ready(self, name: str) -> bool:
        return self.hosts[name].process.alive and self.hosts[name].node.lifecycle.ready

    def sections(self, name: str) -> dict[str, Any]:
        sections = super().sections(name)
        for section, keys in self._changes.get(name, {}).items():
            sections[section] = sections.get(section, {}) | keys
        return sections

    def connect(
        self, count: int, node: str, kind: type[_Machine] = Machine, urls: tuple[str, ...] = (BALANCER,)
    ) -> list[_Machine]:
        """Start clients, while the load balancer has only this node."""
        added = []
        with patch.object(self, "behind_balancer", [node]):
            for _ in range(count):
                name = f"client{len(self.machines) + len(added)}"
                for each in self.names:
                    self.network.path(name, each).delay_s = kind.one_way_s
                    self.network.path(each, name).delay_s = kind.one_way_s
                added.append(kind(self, name, list(urls)))
            assert self.run(5, lambda: all(each.client.session for each in added))
        self.machines += added
        self.run(0.3)
        return added

    def session_ids(self) -> dict[str, int | None]:
        return {each.name: each.client.session and each.client.session.id for each in self.machines}

    def spread(self) -> list[int]:
        return [self.hosts[name].node.router.sessions() for name in self.names]

    def counted(self, counter: str) -> int:
        return sum(host.node.counters[counter] for host in self.hosts.values())

    # ---- the operator

    def request(self, node: str, method: str, path: str, **query: str) -> HttpResponse:
        host = self.hosts[node]
        responses: list[HttpResponse] = []
        handler = host.node.monitor._private_routes()[path][method]
        host.process.enter(handler, HttpRequest(query, ""), responses.append)
        assert responses or self.run(RUN_S, lambda: bool(responses))
        return responses[0]

    def report(self, node: str, method: str = "GET", **query: str) -> Report:
        return msgspec.json.decode(self.request(node, method, "/rebalance", **query).body, type=Report)

    def begin(self, node: str = "v0", hosts: str = HOST) -> str:
        return self.report(node, "POST", hosts=hosts).run

    def result(self, run: str, node: str = "v0") -> Report:
        deadline = self.timeline.time + RUN_S
        while (report := self.report(node, run=run)).outcome == RUNNING:
            assert self.timeline.time < deadline, f"the run does not end: {report}"
            self.run(0.25)
        return report

    def rebalance(self, node: str = "v0", hosts: str = HOST) -> Report:
        return self.result(self.begin(node, hosts), node)
