"""Run the same tests on a standalone node, or with `--three-nodes` on three nodes with two workers each."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from tests.support.mqtt import accept_mqtt
from tests.support.mqtt_cluster import kill, mqtt_cluster
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, client_settings, eventually
from tests.support.plugins import reload
from tests.support.ports import free_ports

_WORKERS: Final = 2


class Deployment:
    """The nodes under test. With a standalone node, `a`, `b` and `c` are the same."""

    def __init__(self, folder: Path, nodes: list[NodeProcess]) -> None:
        self.folder: Final = folder  # of the configuration files
        self.nodes: Final = nodes
        self.is_cluster: Final = len(nodes) > 1
        self.a, self.b, self.c = nodes if self.is_cluster else nodes * 3

    def log(self) -> str:
        """Return the logs of all nodes."""
        return "".join(node.log() for node in self.nodes)

    def reload(self, change: Callable[[NodeProcess], object]) -> list[str]:
        """Let `change` edit each node's `settings`, reload them, and return the log lines with the results."""
        for node in self.nodes:
            change(node)
        return [
            reload(each, self.folder / f"{each.name}.yaml", json.dumps(each.settings).encode()) for each in self.nodes
        ]

    def start(self, configure: Callable[[NodeProcess], object]) -> Deployment:
        for node in self.nodes:
            configure(node)
            node.launch()
        for node in self.nodes:
            eventually(partial(self._is_ready, node), START_S, f"node {node.name} is ready", node.log, poll_s=0.1)
        return self

    def _is_ready(self, node: NodeProcess) -> bool:
        assert node.running(), node.log()
        if self.is_cluster and f"] {node.name} serves" not in node.log():
            return False  # a worker that is still starting ignores the signal for its status
        status = node.status()
        return bool(status["name"] == node.name and status["ready"] and status["listening"])


@contextmanager
def deployment(folder: Path, configure: Callable[[NodeProcess], object], *, three_nodes: bool) -> Iterator[Deployment]:
    """Yield ready nodes, and check their logs afterwards.

    `configure` edits each node's `settings` before its start. They have `realm1`, whose role `anonymous` may do
    everything, and an anonymous listener for WAMP and MQTT at the node's `port`.
    """
    if three_nodes:
        with mqtt_cluster(folder, workers=_WORKERS) as cluster:
            yield Deployment(folder, list(cluster)).start(configure)
        return
    (port,) = free_ports(1)
    node = NodeProcess(folder, "a", port, {**client_settings(port), "realms": [{"name": REALM, "roles": [ALL_RIGHTS]}]})
    accept_mqtt(node)
    try:
        yield Deployment(folder, [node]).start(configure)
        node.check_log()
    finally:
        kill(node)
