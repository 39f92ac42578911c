"""Real nodes stop under busy clients that are 50 ms away, and that have logged in by cookie or by certificate."""

from __future__ import annotations

import json
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.proxy import Line, Weather, running
from tests.support import pki
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import START_S, Cluster, NodeProcess, client_settings
from tests.support.ports import free_ports

pytestmark = pytest.mark.long(".venv/bin/pytest tests/integration/packages/test_real_stops.py")

PROGRAM: Final = Path(__file__).with_name("stopping.mjs")
BUSY_S: Final = 0.2  # until requests are on their way
AUTH: Final = {
    "ticket": {"principals": {"joe": {"ticket": "secret", "role": "anonymous"}}},
    "cookie": {},
    "tls": {"role": "anonymous"},
}


class Users:
    """One client process for each login method."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        ca = pki.issue_ca("ca")
        self._ca_file: Final = pki.save(folder, "ca", ca)["certificate"]
        self._router: Final = pki.save(folder, "router", pki.issue("localhost", by=ca))
        self._device: Final = pki.save(folder, "device", pki.issue("device", by=ca))
        self._stack: Final = stack
        self._urls: Final[list[str]] = []
        self._processes: Final[list[subprocess.Popen[bytes]]] = []

    def add_listener(self, node: NodeProcess) -> None:
        (port,) = free_ports(1)
        tls = {**self._router, "client_ca": self._ca_file, "client_certificate": "optional"}
        node.settings["listeners"].append({"endpoint": f"tcp:{port}:interface=127.0.0.1", "tls": tls, "auth": AUTH})
        line = self._stack.enter_context(running(Line(port)))
        line.weather = Weather(delay_s=0.025)
        self._urls.append(f"wss://localhost:{line.port}/ws")

    def start_with_cookie(self) -> None:
        self._start("cookie")

    def start_with_certificate(self) -> None:
        self._start("tls", cert=self._device["certificate"], key=self._device["key"])

    def _start(self, method: str, **tls: str) -> None:
        plan = {"urls": self._urls, "method": method, "tls": {"ca": self._ca_file, **tls}}
        process = subprocess.Popen(["node", PROGRAM, json.dumps(plan)], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._stack.callback(self._stack.enter_context(process).kill)
        assert process.stdout and process.stdout.readline() == b"ready\n"
        self._processes.append(process)

    def finish(self) -> list[dict[str, Any]]:
        """Check that each request was refused, or has taken effect once and in order. Return the clients' reports."""
        reports = [json.loads(process.communicate(timeout=START_S)[0]) for process in self._processes]
        for report in reports:
            assert report["errors"] == []
            assert report["calls"] == [each for each in report["sent"] if each not in report["refused"]]
            assert report["events"] == report["sent"]
        return reports


def restart(node: NodeProcess) -> None:
    node.stop()
    wait_until_ready(node.launch())


@pytest.mark.parametrize("workers", [1, 2])
def test_a_standalone_node_leaves_no_request_in_doubt(tmp_path: Path, workers: int) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "a", port, client_settings(port))
    node.settings["node"]["workers"] = workers
    with ExitStack() as stack:
        users = Users(tmp_path, stack)
        users.add_listener(node)
        stack.enter_context(node.serving())
        users.start_with_certificate()
        time.sleep(BUSY_S)
        restart(node)
        for report in users.finish():
            first, last = report["sessions"]
            assert first != last


@pytest.mark.parametrize("workers", [1, 2])
def test_sessions_move_twice(tmp_path: Path, workers: int) -> None:
    cluster = Cluster(tmp_path)
    for node in cluster:
        cluster.peer_ports[node.name] = free_ports(workers + 1)[0]  # its workers take the next ports
    with ExitStack() as stack:
        users = Users(tmp_path, stack)
        for node in cluster:
            node.settings["node"]["workers"] = workers
            node.settings["cluster"] = cluster.cluster_settings(node.name)
            users.add_listener(node)
        stack.callback(cluster.tear_down)
        cluster.start()
        users.start_with_cookie()
        users.start_with_certificate()
        restart(cluster["a"])
        cluster["b"].stop()
        for report in users.finish():
            first, last = report["sessions"]
            assert first == last
            assert report["refused"] == []
        cluster.check_logs()
