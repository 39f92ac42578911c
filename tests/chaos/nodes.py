"""A cluster whose nodes run on hosts of their own: real `twistd` processes in network namespaces."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final

from tests.chaos.namespaces import Host, Network
from tests.chaos.proxy import Proxy
from tests.support.nodes import (
    ALL_RIGHTS,
    REALM,
    SECRET,
    START_S,
    NodeProcess,
    Nodes,
    eventually,
)
from tests.support.wampclient import Session

CLIENT_PORT: Final = 8080
PEER_PORT: Final = 8071
DOMAIN: Final = "chaos.test"
VOTES_S: Final = 15.0  # a restarted voter votes again after little more than a second
_NOTHING: Final[Mapping[str, Any]] = MappingProxyType({})


class HostNode(NodeProcess):
    """A node on a host. Its `session`s connect from the same host, so network faults do not affect them."""

    def __init__(self, folder: Path, name: str, host: Host, settings: dict[str, Any]) -> None:
        super().__init__(folder, name, CLIENT_PORT, settings)
        self.host: Final = host

    def launch(self) -> HostNode:
        """Start the process on its host and return at once."""
        with self.host.inside():
            super().launch()
        return self

    def session(self, transport: str = "rawsocket", serializer: str = "json", realm: str = REALM) -> Session:
        """Open a session on this node, from its own host."""
        with self.host.inside():
            return super().session(transport, serializer, realm)

    def kill(self) -> None:
        """Kill the node together with its workers, as if their machine had failed, and wait for the node's exit."""
        if self.running():
            children = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
            for pid in (self.pid, *map(int, children)):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        super().kill()

    def status(self) -> dict[str, Any]:
        """Request the node's status. With workers, wait for the first one, because it misses an earlier request."""
        if self.settings["node"].get("workers", 1) > 1:
            eventually(lambda: f"] {self.name} serves" in self.log(self._launched), START_S, "it serves", self.log)
        return super().status()

    def _statuses(self, offset: int) -> list[str]:
        """Return the node's own status lines. Each further worker logs one too."""
        return [line for line in super()._statuses(offset) if json.loads(line)["name"] == self.name]

    def votes(self) -> int:
        """Count the log lines in which this node starts voting, as a founder or after a restart."""
        log = self.log()
        return log.count("votes again") + log.count("is a founding member")

    def resident_bytes(self) -> int:
        """Return the process's resident memory."""
        pages = int(Path(f"/proc/{self.pid}/statm").read_text().split()[1])
        return pages * 4096

    def descriptors(self) -> int:
        """Return the number of the process's open files and sockets."""
        return len(list(Path(f"/proc/{self.pid}/fd").iterdir()))


class HostCluster(Nodes[HostNode]):
    """Voters and observers, each on its own host. The context manager stops them and checks their logs."""

    def __init__(
        self,
        folder: Path,
        voters: str = "abc",
        observers: str = "",
        *,
        proxy: Proxy | None = None,
        named: bool = False,
        limits: Mapping[str, Any] = _NOTHING,
        clients: str = "clients",
    ) -> None:
        """Each letter names a node.

        Voters dial through `proxy`, if set. With `named`, nodes use host names, which `move` can assign to another
        host. `clients` is a host without a node.
        """
        self.folder: Final = folder
        self.voters = tuple(voters)
        self._limits: Final = limits
        self._proxy: Final = proxy
        self._names: Final[dict[str, str]] | None = {} if named else None  # node -> address
        self.network: Final = Network([*voters, *observers, clients])
        self.clients: Final = self.network[clients]
        self.nodes = {name: self._node(name) for name in (*voters, *observers)}
        self._write_names()

    def __enter__(self) -> HostCluster:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            self.network.heal()
            self.end()
        finally:
            self.network.close()
        if kind is None:
            self.check_logs()

    def address(self, name: str) -> str:
        """Return the address at which other nodes reach this one."""
        if self._names is not None:
            return f"{name}.{DOMAIN}:{PEER_PORT}"
        return f"{self.network[name].address}:{PEER_PORT}"

    def cluster_settings(self, name: str) -> dict[str, Any]:
        """Return the `cluster` section of a node's configuration."""
        return {
            "name": "chaos",
            "listen": f"tcp:{PEER_PORT}",
            "advertise": self.address(name),
            "secret": SECRET,
            "voters": [{"name": voter, "address": self._dialled(name, voter)} for voter in self.voters],
        }

    def _dialled(self, name: str, peer: str) -> str:
        """Return the address at which a node dials a voter. Of two voters, the one with the larger name dials."""
        if self._proxy is None or peer >= name:
            return self.address(peer)
        line = self._proxy.add((name, peer), self.network[name], (self.network[peer].address, PEER_PORT))
        return f"127.0.0.1:{line.port}"

    def _node(self, name: str) -> HostNode:
        settings = {
            "realms": [{"name": REALM, "roles": [ALL_RIGHTS]}],
            "listeners": [{"endpoint": f"tcp:{CLIENT_PORT}", "auth": {"anonymous": {"role": ALL_RIGHTS["name"]}}}],
            "cluster": self.cluster_settings(name),
            "limits": dict(self._limits),
        }
        return HostNode(self.folder, name, self.network[name], settings)

    def observer(self, name: str) -> HostNode:
        """Add an observer on a new host, without starting it."""
        self.network.add(name)
        self.nodes[name] = self._node(name)
        self._write_names()
        return self.nodes[name]

    def move(self, name: str) -> HostNode:
        """Move a node and its host name to a new host with another address, without starting it.

        The old process must have exited. The node keeps its name in `nodes` and its data, but not its run directory.
        """
        shutil.rmtree(self.folder / f"{name}.run", ignore_errors=True)
        self.network.replace(name)
        self.nodes[name] = self._node(name)
        self._write_names()
        return self.nodes[name]

    def remove(self, name: str) -> None:
        """Remove a stopped node and its host."""
        self.nodes.pop(name).check_log()
        self.network.remove(name)

    def _write_names(self) -> None:
        """Write all node addresses into each host's /etc/hosts."""
        if self._names is None:
            return
        lines = "".join(f"{self.network[name].address} {name}.{DOMAIN}\n" for name in self.nodes)
        for name, node in self.nodes.items():
            node.etc = self.network[name].write_names(lines)

    def others(self, *nodes: HostNode) -> list[HostNode]:
        """Return all nodes except these."""
        return [node for node in self if node not in nodes]

    def leader(self) -> HostNode:
        """Return the node that claims to lead. A partitioned leader may still claim it, so the latest term wins."""

        def found() -> list[tuple[int, str]]:
            said = [node.status() for node in self if node.running()]
            return [(status["term"], status["name"]) for status in said if status["leading"]]

        return self.nodes[max(eventually(found, VOTES_S, "a leader"))[1]]

    def follower(self) -> HostNode:
        """Return a voter that is not the leader."""
        leader = self.leader()
        return next(self.nodes[name] for name in self.voters if name != leader.name)

    def wait_until_whole(self) -> None:
        """Wait until every node serves and has its links, and every voter votes.

        The cluster then tolerates a failure.
        """

        def whole() -> bool:
            return all(
                status["serving"]
                and not (status["role"] == "voter" and status["recovering"])
                and sum(link["up"] for link in status["links"].values()) >= len(self.nodes) - 1
                for status in (node.status() for node in self)
            )

        eventually(whole, VOTES_S, "every node serves and has its links, and every voter votes")

    def restart(self, node: HostNode) -> None:
        """Start a stopped node, and wait until the cluster is healthy."""
        node.launch().wait_until_serving()
        self.wait_until_whole()

    def wait_until_equal(self, within_s: float) -> None:
        """Wait until all nodes have equal tables at the same index."""
        seen: list[tuple[Any, ...]] = []

        def equal() -> bool:
            seen[:] = [(s["name"], s["applied"], s["digest"], s["routes"]) for s in (node.status() for node in self)]
            return len({(applied, digest) for _, applied, digest, _ in seen}) == 1

        eventually(equal, within_s, "equal tables", lambda: str(seen))

    def end(self) -> None:
        """Stop all processes, including paused and unresponsive ones."""
        for node in self:
            node.ask_to_end()
        for node in self:
            with contextlib.suppress(AssertionError):
                node.wait_for_end()


class Watch:
    """A watcher that records when a log line appears, to a hundredth of a second."""

    def __init__(self, node: HostNode, says: Callable[[str], bool]) -> None:
        """Watch what `node` logs from now on, until a line for which `says` is true."""
        self.at: float | None = None
        self._node, self._says = node, says
        self._start = node.log_path.stat().st_size
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def end(self) -> float | None:
        """Return the line's `time.monotonic()`, or None if it did not appear."""
        self._ended.set()
        self._thread.join()
        return self.at

    def _watch(self) -> None:
        seen_bytes = self._start
        while not self._ended.wait(0.01):
            before, seen_bytes = seen_bytes, self._node.log_path.stat().st_size
            if seen_bytes > before and any(map(self._says, self._node.log(self._start).splitlines())):
                self.at = time.monotonic()
                return
