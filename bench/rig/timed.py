"""Real nodes with `node.data_dir`, which record the CPU time of their long event-loop iterations."""

from __future__ import annotations

import re
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.support.nodes import ALL_RIGHTS, Cluster, NodeProcess, client_settings, eventually, free_ports
from tests.support.wampclient import CALL, PUBLISH, AnsweredError, Session

LIMIT_S: Final = 0.1
PATIENCE_S: Final = 600.0
_WINDOW: Final = 1000  # publications per acknowledgement
ROLE: Final = {**ALL_RIGHTS, "permissions": [*ALL_RIGHTS["permissions"]]}
ROLE["permissions"].append({"uri": "wampha.", "match": "prefix", "allow": {"call": True, "subscribe": True}})


def megabytes(node: NodeProcess, field: str) -> float:
    return int(re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[0]) * 1024 / 10**6


class Run:
    """The nodes, and the measurements so far."""

    def __init__(self, folder: Path, voters: int, topics: int) -> None:
        self._folder: Final = folder
        self.topics: Final = topics
        self.longest_s = 0.0
        self.took_s: Final[dict[str, float]] = {}  # name of a measured block -> its duration
        (port,) = free_ports(1)
        cluster = Cluster(folder, voters, patient=False)
        self.nodes: Final = list(cluster) or [NodeProcess(folder, "a", port, client_settings(port))]
        self._monitoring: Final = dict(zip(self.nodes, free_ports(len(self.nodes)), strict=True))
        for node, monitoring in self._monitoring.items():
            node.prefix[:] = [sys.executable, "-m", "tests.chaos.timed_twistd", str(self._times(node))]
            node.environment["PYTHONPATH"] = str(Path(__file__).parents[2])
            node.settings["node"] |= {"data_dir": f"data-{node.name}", "run_dir": str(folder / node.name)}
            node.settings["monitoring"] = {"endpoint": f"tcp:{monitoring}:interface=127.0.0.1"}
            node.settings["realms"] = [{"name": "realm1", "roles": [ROLE]}]
            node.settings["limits"] = {"retained_topics_max": 2 * topics, "retained_bytes_max": 2**31}
            if voters:  # a busy machine must not end leases
                node.settings["cluster"]["election_timeout_s"] = 2
        self.socket: Final = folder / "a" / "admin.sock"

    def _times(self, node: NodeProcess) -> Path:
        return self._folder / f"{node.name}.times"

    def get(self, node: NodeProcess, path: str) -> bytes:
        assert node.running(), node.log()
        with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{self._monitoring[node]}{path}") as response:
            return bytes(response.read())
        return b""

    def metric(self, node: NodeProcess, name: str) -> float:
        return float(re.findall(rf"(?m)^wampha_{name}(?:{{.*}})? (\S+)", self.get(node, "/metrics").decode())[0])

    def take_longest_s(self) -> float:
        """Return the longest iteration of any node since the last call."""
        times = [0.0]
        for file in filter(Path.exists, map(self._times, self.nodes)):
            times += map(float, file.read_text().split())
            file.write_text("")
        return max(times)

    def start(self, nodes: list[NodeProcess]) -> None:
        for node in nodes:
            node.launch()
        for node in nodes:
            eventually(lambda: self.get(node, "/readyz"), PATIENCE_S, "readiness", node.log, poll_s=0.3)  # noqa: B023

    @contextmanager
    def measured(self, name: str) -> Iterator[None]:
        """Print the longest iteration during the `with` block and the second after it, in which nodes free memory."""
        self.take_longest_s()
        began = time.monotonic()
        yield
        self.took_s[name] = took = time.monotonic() - began
        time.sleep(1.2)
        longest = self.take_longest_s()
        self.longest_s = max(self.longest_s, longest)
        print(f"{name:58} {longest * 1000:5.0f} ms {took:7.2f} s{'  TOO LONG' * (longest > LIMIT_S)}", flush=True)

    def stop(self) -> None:
        for node in filter(NodeProcess.running, self.nodes):
            node.kill()

    def print_memory(self, when: str) -> None:
        sizes = (f"{each.name} {megabytes(each, 'VmRSS'):.0f} ({megabytes(each, 'VmHWM'):.0f})" for each in self.nodes)
        print(f"MB (peak) {when}: {', '.join(sizes)}", flush=True)

    def session(self) -> Session:
        return self.nodes[0].session("rawsocket")

    def topic(self, number: int) -> str:
        """Return the topics in an order that is unrelated to their names."""
        return f"big.device{number * 7919 % self.topics}.state"

    def publish(self, count: int) -> None:
        """Retain 100 bytes on the first `count` topics."""
        with self.session() as session:
            for first in range(0, count, _WINDOW):
                topics = map(self.topic, range(first, first + _WINDOW))
                messages = [[PUBLISH, {"retain": True}, topic, ["x" * 100]] for topic in topics]
                messages[-1][1] = {"retain": True, "acknowledge": True}
                session.answer(session.pipeline(*messages)[-1], PATIENCE_S)

    def call(self, procedure: str, *arguments: Any) -> None:
        with self.session() as session:
            try:
                session.answer(session.start(CALL, {}, f"wampha.retained.{procedure}", list(arguments)), PATIENCE_S)
            except AnsweredError as error:
                assert "too long" in str(error), error
