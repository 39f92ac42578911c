"""What each worker of a node is: its settings, made of the node's, and how the workers reach one another.

Worker 1 is the node as it would be without others: its name, its vote, its status page, its components. All others are
observers of the cluster, with the same listeners and realms. A node without a cluster is one by itself: its first three
workers vote, so that any of them can die. If there are only two, a third process votes and serves nobody.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, MutableMapping
from dataclasses import asdict, dataclass, field
from itertools import count, islice
from typing import Any, Final

from wampha.config.endpoints import bind_address
from wampha.config.paths import LongPollPath, WebSocketPath
from wampha.config.schema import ClusterSettings, ListenerSettings, Settings, Voter
from wampha.names.workers import VOTERS, socket_address, worker_name

VARIABLE: Final = "WAMPHA_WORKER"  # by which a process learns which worker it is
LOST: Final = "lost"  # a file whose size says it: that can grow on a full disk


@dataclass(frozen=True)
class Worker:
    """One process of a node."""

    number: int  # from 1
    count: int  # how many serve clients
    folder: str  # of sockets between them, for this user only
    secret: str  # that those of a node without a cluster know
    log: str  # text or json
    log_levels: str = ""  # `Logs.by_hand`
    paths: Mapping[str, int] = field(default_factory=dict)  # of listeners at a path: the descriptor of the socket
    fresh_ids: bool = False  # see `Node`; a parent of an earlier release, whose workers have none, does not say so
    counts: int | None = None  # the descriptor of the shared counts; a parent of an earlier release has none

    @classmethod
    def of(cls, environment: MutableMapping[str, str]) -> Worker | None:
        """The one that this process is; what says so is taken away, or components would be workers too."""
        told = environment.pop(VARIABLE, None)
        return None if told is None else cls(**json.loads(told))

    def told(self) -> Mapping[str, str]:
        """The variable of its process."""
        return {VARIABLE: json.dumps(asdict(self))}

    @property
    def serves(self) -> bool:
        """Whether clients can connect to it."""
        return self.number <= self.count

    @property
    def log_lines_lost(self) -> int:
        """How many lines the parent could not write since the last one that was."""
        try:
            return os.stat(os.path.join(self.folder, LOST)).st_size
        except OSError:  # somebody has tidied up
            return 0

    def socket(self, number: int) -> str:
        """Where the worker of that number listens for the others."""
        return os.path.join(self.folder, str(number))


def processes(count: int, *, alone: bool) -> int:
    """How many there are for so many workers that serve clients; `alone`: the node has no cluster."""
    return max(count, VOTERS) if alone else count


def settings_of(worker: Worker, node: Settings) -> Settings:
    """Those of one worker."""
    own: dict[str, Any] = {
        "node": node.node.model_copy(
            update={
                "name": worker_name(node.node.name, worker.number),
                # There it proves to be the successor of the process that it replaces.
                "run_dir": (node.node.run_dir if worker.number == 1 else None) or worker.folder,
            }
        ),
        "cluster": _beside(worker, node, node.cluster) if node.cluster else _alone(worker, node.node.name),
        "log": node.log.model_copy(update={"format": worker.log}),
    }
    if worker.number > 1:
        own |= {"monitoring": None, "components": ()}
    if not worker.serves:
        own["listeners"] = tuple(_hidden(worker, index, each) for index, each in enumerate(node.listeners))
    return node.model_copy(update=own)


def _hidden(worker: Worker, index: int, listener: ListenerSettings) -> ListenerSettings:
    """Where nobody looks for it; who may come in stays, since all nodes compare that."""
    endpoint = f"unix:{escaped(worker.socket(worker.number))}-{index}:mode=600:lockfile=0"
    paths = tuple(path for path in listener.paths if isinstance(path, WebSocketPath | LongPollPath))
    return listener.model_copy(update={"endpoint": endpoint, "paths": paths, "trusted_proxies": None})


def _beside(worker: Worker, node: Settings, cluster: ClusterSettings) -> ClusterSettings:
    """In the cluster of the node, as an observer. Other observers find each worker at a port of its own."""
    if worker.number == 1:
        return cluster
    place = bind_address(cluster.listen)
    assert place is not None and place.port is not None, "config/workers.py has seen to it"
    interface = f":interface={escaped(place.interface)}" if place.interface else ""
    return cluster.model_copy(
        update={
            "listen": f"{cluster.listen.partition(':')[0]}:{place.port + _offset(node, worker.number)}{interface}",
            "advertise": _address(node, worker.number),
        }
    )


def _offset(node: Settings, number: int) -> int:
    """How far the port of a worker is behind that of the node: at the next one that the node does not need itself."""
    endpoints = [listener.endpoint for listener in node.listeners]
    if node.monitoring is not None:
        endpoints.append(node.monitoring.endpoint)
    own = bind_address(node.cluster.listen) if node.cluster else None
    first = (own and own.port) or 0
    taken = {place.port for endpoint in endpoints if (place := bind_address(endpoint)) is not None}
    free = (offset for offset in count() if offset == 0 or first + offset not in taken)
    return next(islice(free, number - 1, None))


def _alone(worker: Worker, node: str) -> ClusterSettings:
    """A cluster of workers only, of which the first three vote."""
    return ClusterSettings(
        name=node,
        listen=f"unix:{escaped(worker.socket(worker.number))}",
        advertise=socket_address(worker.number),
        secret=worker.secret,
        voters=tuple(
            Voter(name=worker_name(node, number), address=socket_address(number)) for number in range(1, VOTERS + 1)
        ),
    )


def sockets(worker: Worker, node: Settings) -> Mapping[str, str]:
    """By the address that the cluster knows of each worker, the path of its socket."""
    numbers = range(1, processes(worker.count, alone=node.cluster is None) + 1)
    return {_address(node, number): worker.socket(number) for number in numbers}


def _address(node: Settings, number: int) -> str:
    if node.cluster is None:
        return socket_address(number)
    host, _, port = node.cluster.advertise.rpartition(":")
    return f"{host}:{int(port) + _offset(node, number)}"


def escaped(text: str) -> str:
    """In a description of an endpoint, colons and backslashes mean something."""
    return text.replace("\\", "\\\\").replace(":", "\\:")
