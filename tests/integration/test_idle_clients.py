"""Idle and busy clients keep their sessions, for each library and transport."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support import warm
from tests.support.nodes import NodeProcess, client_settings, eventually
from tests.support.ports import free_ports
from tests.support.wampclient import CALL, PUBLISH, AnsweredError, Session

HERE: Final = Path(__file__).parent
PINGS: Final = {"ping_interval_s": 0.5, "ping_timeout_s": 1.0}
SILENCE_S: Final = 5.0  # more than three times the timeout for a lost client
JOIN_S: Final = 60.0  # eight interpreters start at once
CLIENTS: Final = tuple(
    (library, transport)
    for library in ("twisted", "asyncio", "xconn", "js")
    for transport in ("rawsocket", "websocket")
)


def launch(library: str, transport: str, port: int) -> subprocess.Popen[bytes]:
    """Start the client's process. It writes to the test's output."""
    if library == "js":
        command = ["node", str(HERE / "js" / "idle.js"), transport, str(port)]
    else:
        command = [sys.executable, str(HERE / "clients" / "idle_python.py"), library, transport, str(port)]
    imports = warm.ASYNCIO_CLIENTS if library in ("asyncio", "xconn") else warm.TWISTED_CLIENTS
    return warm.Popen(command, imports=imports, env={**os.environ, "NODE_PATH": str(HERE / "js" / "node_modules")})


def has_joined(caller: Session, name: str) -> bool:
    try:
        caller.call(f"{name}.heard")
    except AnsweredError:
        return False
    return True


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a node with short timeouts, after all clients have joined and been idle for a while."""
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path_factory.mktemp("idle"), "idle", port, {**client_settings(port), "limits": PINGS})
    clients: list[subprocess.Popen[bytes]] = []
    try:
        node.launch().wait_until_serving()
        clients.extend(launch(*client, port) for client in CLIENTS)
        with node.session() as caller:
            for library, transport in CLIENTS:
                name = f"test.idle.{library}.{transport}"
                eventually(lambda name=name: has_joined(caller, name), JOIN_S, f"{name} has joined", node.log)
        time.sleep(SILENCE_S)
        with node.session() as publisher:
            publisher.ask(PUBLISH, {"acknowledge": True}, "test.idle.news", ["still there?"])
        yield node
        node.check_log()
    finally:
        for client in clients:
            client.kill()
            client.wait()
        node.end()


@pytest.mark.parametrize(("library", "transport"), CLIENTS)
def test_an_idle_client_keeps_its_session_and_gets_events_and_calls(
    node: NodeProcess, library: str, transport: str
) -> None:
    with node.session() as caller:
        heard = caller.call(f"test.idle.{library}.{transport}.heard")
    assert heard[0] == [[["still there?"], 1]]
    assert "clients_cut_silent" not in node.status()["counters"]


def test_clients_that_are_busy_for_long_keep_their_session_and_answer(node: NodeProcess) -> None:
    names = [f"test.idle.{library}.{transport}" for library, transport in CLIENTS]
    with node.session() as caller:
        calls = [caller.start(CALL, {}, f"{name}.busy", [SILENCE_S]) for name in names]
        assert [caller.answer(call, 4 * SILENCE_S)[3] for call in calls] == [["done"]] * len(names)
        assert [caller.call(f"{name}.heard")[0][0][1] for name in names] == [1] * len(names)
