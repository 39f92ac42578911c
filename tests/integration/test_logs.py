"""The log of a real process: JSON from the first line to the last, and a level that changes while it runs."""

from __future__ import annotations

import fcntl
import json
import os
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support import warm
from tests.support.nodes import (
    ALL_RIGHTS,
    START_S,
    STOP_S,
    NodeProcess,
    client_settings,
    eventually,
    free_ports,
    serves,
    twistd,
)
from tests.support.wampclient import HELLO, ROLES, Session, connect

SECRET, PAYLOAD = "a-ticket-nobody-reads", "a-payload-nobody-reads"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    """A node with the default log format and ticket authentication."""
    (port,) = free_ports(1)
    auth = {
        "anonymous": {"role": "anonymous"},
        "ticket": {"principals": {"joe": {"ticket": SECRET, "role": "anonymous"}}},
    }
    settings = {
        "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth}],
        "log": {"format": "auto"},
    }
    node = NodeProcess(tmp_path, "node-0", port, settings)
    try:
        node.launch().wait_until_serving()
        yield node
    finally:
        node.end()


def lines(node: NodeProcess) -> list[dict[str, Any]]:
    return list(map(json.loads, node.log().splitlines()))


def test_each_line_is_an_object_with_node_realm_and_session(node: NodeProcess) -> None:
    os.kill(node.pid, signal.SIGUSR1)
    eventually(lambda: "log level is now debug" in node.log(), START_S, "the new level", node.log)
    with connect(node.port) as client:
        client.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": "joe"}])
        client.receive()
        client.send([5, SECRET, {}])
        session = client.receive()[1]
        client.send([16, 1, {"acknowledge": True}, "com.topic", [PAYLOAD]])
        client.receive()
        client.send_payload(f"[1, {PAYLOAD}".encode())  # a malformed message must not be logged either
    with connect(node.port) as client:
        client.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": "joe"}])
        client.receive()
        client.send([5, SECRET + "?", {}])
        client.receive()
    os.kill(node.pid, signal.SIGUSR2)
    eventually(lambda: '"message": "status {' in node.log(), START_S, "the status", node.log)
    os.kill(node.pid, signal.SIGUSR1)
    eventually(lambda: "log level is now info" in node.log(), START_S, "the former level", node.log)
    node.end()
    logged = lines(node)
    assert {line["node"] for line in logged} == {"node-0"}
    assert logged[0]["message"].startswith("twistd ") and logged[-1]["level"] == "info"
    assert [line["time"] for line in logged] == sorted(line["time"] for line in logged)
    (came,) = [line for line in logged if line.get("audit") == "authenticated" and line["authid"] == "joe"]
    assert (came["namespace"], came["realm"], came["session"]) == ("wampha.audit", "realm1", session)
    assert [line["cause"] for line in logged if line.get("audit") == "authentication_failed"] == ["wrong ticket"]
    assert not {"error", "critical"} & {line["level"] for line in logged}
    assert SECRET not in node.log() and PAYLOAD not in node.log()


@pytest.mark.parametrize("workers", [1, 2])
def test_a_node_keeps_serving_while_its_log_reader_hangs(tmp_path: Path, workers: int) -> None:
    (port,) = free_ports(1)
    config = tmp_path / "node.yaml"
    node = {"workers": workers, "data_dir": None}
    settings = {**client_settings(port), "node": node, "monitoring": None}
    config.write_text(json.dumps(settings))
    read, write = os.pipe()
    fcntl.fcntl(write, fcntl.F_SETPIPE_SZ, 4096)
    command = [twistd(), "-n", "--pidfile=", "wampha", "-c", str(config)]
    with ExitStack() as stack:
        log = stack.enter_context(os.fdopen(read))
        process = stack.enter_context(warm.Popen[bytes](command, stdout=write, stderr=subprocess.STDOUT))
        stack.callback(process.kill)  # clean up on failure
        os.close(write)
        eventually(lambda: serves(port), 2 * START_S, "a session")  # workers start one by one
        for _ in range(100):
            Session(port).leave()
        process.terminate()
        logged = log.read()  # only now read the log
        assert process.wait(STOP_S) == -signal.SIGTERM
    assert len(logged) > 2 * 4096
    assert logged.count("authenticated") >= 20
    assert "Main loop terminated." in logged


@pytest.mark.parametrize("workers", [1, 2])
def test_a_node_reports_lost_log_lines(tmp_path: Path, workers: int) -> None:
    port, page = free_ports(2)
    config = tmp_path / "node.yaml"
    monitoring = {"endpoint": f"tcp:{page}:interface=127.0.0.1"}
    node = {"workers": workers, "data_dir": None}
    settings = {**client_settings(port), "node": node, "monitoring": monitoring}
    config.write_text(json.dumps(settings))

    def lost() -> int:
        with urllib.request.urlopen(f"http://127.0.0.1:{page}/status") as answer:
            return int(json.load(answer)["nodes"][0]["log_lines_lost"])

    command = [twistd(), "-n", "--pidfile=", "wampha", "-c", str(config)]
    with open("/dev/full", "w") as full, warm.Popen[bytes](command, stdout=full, stderr=full) as process:
        try:
            eventually(lambda: serves(port), 2 * START_S, "a session")
            eventually(lost, STOP_S, "lines that are lost")
        finally:
            process.terminate()
