"""Clients and operators get the same answers from any worker, as from a single process."""

from __future__ import annotations

import json
import os
import re
import signal
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any, Final

import pytest

from tests.support.nodes import REALM, START_S, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports
from tests.support.wampclient import HELLO, ROLES, connect

TRIES: Final = 16  # enough to reach both workers, except once in 30,000 runs
CHALLENGE: Final = 4
HARDLY_MEANT: Final = 'warning: role "idle" grants nothing'


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a standalone node with two workers."""
    (port,) = free_ports(1)
    settings: dict[str, Any] = {**client_settings(port), "node": {"name": "a", "workers": 2}}
    settings["realms"][0]["roles"] = [*settings["realms"][0]["roles"], {"name": "idle"}]
    listener = settings["listeners"][0]
    peter = {"secret": "x" * 43 + "=", "salt": "salt123", "iterations": 100, "keylen": 32, "role": "anonymous"}
    listener["auth"]["wampcra"] = {"users": {"peter": peter}}
    listener["paths"] = [{"path": "/", "type": "info"}, {"path": "/ws", "type": "websocket"}]
    process = NodeProcess(tmp_path_factory.mktemp("as_one"), "a", port, settings)
    with process.serving():
        for name in ("a", "worker-2.a"):
            process.wait_for_log(f" {name} accepts ")
        yield process


def test_an_unknown_name_always_gets_the_same_salt(node: NodeProcess) -> None:
    salts = set()
    for _ in range(TRIES):
        with connect(node.port, "websocket") as stranger:
            stranger.send([HELLO, REALM, {"roles": ROLES, "authmethods": ["wampcra"], "authid": "nobody"}])
            code, _, extra = stranger.receive()
            assert code == CHALLENGE
            salts.add(extra["salt"])
    assert len(salts) == 1


def test_the_page_of_a_listener_has_the_name_of_the_node(node: NodeProcess) -> None:
    for _ in range(TRIES):
        with urllib.request.urlopen(f"http://127.0.0.1:{node.port}/", timeout=10) as answer:
            assert b"<title>a - wampha</title>" in answer.read()


def test_clients_see_one_standalone_node(node: NodeProcess) -> None:
    with ExitStack() as stack:
        sessions = [stack.enter_context(node.session()) for _ in range(TRIES)]
        for session in sessions:
            ((status,),) = session.call("wampha.cluster.status")
            assert (list(status), status["a"]["role"], status["a"]["sessions"]) == (["a"], "single", TRIES)
            assert "leader" not in status["a"]


def test_configuration_warnings_are_logged_once_per_start_and_reload(node: NodeProcess) -> None:
    assert node.log().count(HARDLY_MEANT) == 1
    before = node.log().count("reloaded the configuration")
    os.kill(node.pid, signal.SIGHUP)
    eventually(lambda: node.log().count("reloaded the configuration") == before + 3, 10, "a reload", node.log)
    assert node.log().count(HARDLY_MEANT) == 2


def test_changes_that_need_a_restart_are_logged_once(node: NodeProcess) -> None:
    (first, *_) = node.settings["listeners"]
    more = {**first, "endpoint": f"tcp:{free_ports(1)[0]}:interface=127.0.0.1"}
    file = node.log_path.with_suffix(".yaml")
    as_it_was = file.read_text()
    file.write_text(json.dumps({**node.settings, "listeners": [*node.settings["listeners"], more]}))
    before = node.log().count("reloaded the configuration")
    os.kill(node.pid, signal.SIGHUP)
    eventually(lambda: node.log().count("reloaded the configuration") == before + 3, 10, "a reload", node.log)
    file.write_text(as_it_was)
    node.wait_for_log("take effect only after a restart")
    told = [line for line in node.log().splitlines() if "take effect only after a restart" in line]
    assert len(told) == 1 and told[0].endswith(f": listeners[{more['endpoint']}] (added)"), told


def test_the_reason_for_a_refused_configuration_is_logged_once(node: NodeProcess) -> None:
    node.expect_log("reload failed, keeping the old configuration; problems: 1|log.level: ")
    file = node.log_path.with_suffix(".yaml")
    as_it_was = file.read_text()
    file.write_text(json.dumps({**node.settings, "log": {"level": "loud"}}))
    os.kill(node.pid, signal.SIGHUP)
    eventually(lambda: node.log().count("reload failed, keeping the old configuration") == 3, 10, "a reload", node.log)
    file.write_text(as_it_was)
    assert node.log().count("reload failed, keeping the old configuration; problems: 1") == 1
    node.wait_for_log("log.level: ")
    assert node.log().count("log.level: ") == 1


def test_no_worker_listens_before_it_serves(node: NodeProcess) -> None:
    """Its clients would be disconnected when it stops listening, although another worker is serving."""
    assert node.log().count(f"the port for clients is starting on {node.port}\n") == 2


def test_a_restarted_worker_keeps_the_current_log_level(node: NodeProcess) -> None:
    node.expect_log("worker 2 was ended by SIGKILL")

    def toggle(shown: str) -> None:
        os.kill(node.pid, signal.SIGUSR1)
        told = f"log level is now {shown}"
        eventually(lambda: node.log().count(told) == 3, 10, "all workers have heard it", node.log)

    def starts() -> int:
        # Anchored, because the parent's report of the kill quotes the worker's last log lines.
        return len(re.findall(r"^\S+ \S+ worker-2\.a accepts ", node.log(), re.MULTILINE))

    accepts = starts()
    toggle("debug")
    time.sleep(1.5)  # workers report to the parent once a second
    (process,) = re.findall(r"worker 2 was started, pid (\d+)", node.log())
    os.kill(int(process), signal.SIGKILL)
    eventually(lambda: starts() > accepts, START_S, "it serves again", node.log)
    toggle("info")
