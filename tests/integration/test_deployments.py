"""Backends that stop, reconnect or fork, as processes of the client packages and as components."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import Queue
from threading import Thread
from typing import Any, Final

import pytest
from websockets import Subprotocol
from websockets.sync.server import serve

from tests.integration.programs import answer
from tests.integration.scripted_node import Peer
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, eventually
from tests.support.wampclient import CALL, RESULT

CLIENTS: Final = Path(__file__).parents[2] / "clients"
PYTHON: Final = """
import asyncio, os, signal, sys, time
from wampha_client.{} import Client

async def work(call):
    if call.args:
        return os.fork() or time.sleep(60) or os._exit(0)
    try:
        await client.call("deployed.slow", timeout_s=0.2)
    except Exception as error:
        return error.uri

client = Client([sys.argv[1]], realm="realm1", heartbeat_s=60)
client.register("deployed.work", work)
"""
ASYNCIO: Final = """
async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with client.lifespan():
        await stop.wait()

asyncio.run(main())
"""
TWISTED: Final = """
from twisted.internet import reactor
reactor.addSystemEventTrigger("before", "shutdown", client.drain)
client.start()
reactor.run()
"""
JAVASCRIPT: Final = """
import { Client } from "./js/dist/node.js";
const client = new Client({ urls: [process.argv[1]], realm: "realm1", heartbeatS: 60 });
client.register("deployed.work", () => client.call("deployed.slow", [], { timeoutS: 0.2 }).catch(({ uri }) => uri));
process.once("SIGTERM", () => client.drain());
"""
COMMANDS: Final = {
    "asyncio": [sys.executable, "-c", PYTHON.format("asyncio") + ASYNCIO],
    "twisted": [sys.executable, "-c", PYTHON.format("twisted") + TWISTED],
    "javascript": ["node", "--input-type=module", "-e", JAVASCRIPT],
}
COMPONENT: Final = """
from autobahn.twisted.util import sleep
from autobahn.twisted.wamp import ApplicationSession

class Backend(ApplicationSession):
    def onJoin(self, details):
        self.register(lambda seconds: sleep(seconds).addCallback(lambda _: self.config.extra["version"]), "work")
"""


@contextmanager
def backend(library: str, url: str) -> Iterator[subprocess.Popen[bytes]]:
    environment = os.environ | {"PYTHONPATH": str(CLIENTS / "python/src")}
    with subprocess.Popen([*COMMANDS[library], url], cwd=CLIENTS, env=environment, start_new_session=True) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize("library", COMMANDS)
def test_a_backend_names_its_former_session_and_unregisters_if_its_drain_is_refused(library: str) -> None:
    connections: Queue[Any] = Queue()

    def handle(connection: Any) -> None:
        connections.put(connection)
        connection.recv_events_thread.join()

    with serve(handle, "127.0.0.1", 0, subprotocols=[Subprotocol("wamp.2.json")]) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        with backend(library, f"ws://127.0.0.1:{server.socket.getsockname()[1]}/{library}/a") as process:
            for former in ("", "handle"):
                peer = Peer(connection := connections.get(timeout=START_S), 0)
                assert peer.next()[2]["x_former"] == former
                peer.send(2, 1, {"authid": "ann", "authrole": "user", "x_handle": "handle"})
                peer.send(65, peer.next()[1], 7)
                if not former:
                    connection.close()
            process.terminate()
            _, request, _, procedure, *_ = peer.next()
            assert procedure == "wampha.session.drain"
            peer.send(8, 48, request, {}, "wamp.error.not_authorized")
            kind, request, registration = peer.next()
            assert (kind, registration) == (66, 7)
            peer.send(68, 1, 7, {})
            peer.send(67, request)
            request = peer.next()[1]
            assert peer.next() == [49, request, {"mode": "killnowait", "x_reason": "wamp.error.timeout"}]
            assert peer.next() == [70, 1, {}, ["wamp.error.timeout"]]
            assert peer.next()[0] == 6
            connection.close()
            assert process.wait(START_S) == 0


@pytest.mark.parametrize("library", ["asyncio", "twisted"])
def test_a_forked_child_does_not_keep_its_parents_session(node: NodeProcess, library: str) -> None:
    with node.session(realm="realm1") as session, backend(library, node.url) as process:
        answer(session, "deployed.work", "fork")
        process.kill()
        process.wait()
        eventually(lambda: not session.call("wamp.registration.lookup", ["deployed.work"])[0][0], 5, "the removal")


def test_a_component_finishes_its_calls_at_a_reload_and_a_stop(fresh_node: Any, tmp_path: Path) -> None:
    node = fresh_node()
    (tmp_path / "deployed.py").write_text(COMPONENT)
    component = {"name": "backend", "class": "deployed.Backend", "realm": "realm1", "role": ALL_RIGHTS["name"]}
    node.settings["components"] = [{**component, "extra": {"version": 1}}]
    with node.serving(), node.session() as session:
        assert answer(session, "work", 0) == 1
        session.start(CALL, {}, "work", [6])  # longer than a command has between SIGTERM and SIGKILL
        node.settings["components"] = [{**component, "extra": {"version": 2}}]
        (tmp_path / "node.yaml").write_text(json.dumps(node.settings))
        os.kill(node.pid, signal.SIGHUP)
        with node.session() as other:
            eventually(lambda: not other.call("wamp.registration.lookup", ["work"])[0][0], START_S, "the drain")
        session.start(CALL, {}, "work", [0])
        assert [session.next(RESULT, START_S)[3] for _ in range(2)] == [[1], [2]]
        session.start(CALL, {}, "work", [3])
        session.synchronize()
        node.ask_to_end()
        assert session.next(RESULT, START_S)[3] == [2]
