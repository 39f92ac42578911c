"""A node's child processes return after another release was installed over its files."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import REALM, START_S, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports
from tests.support.releases import LAST, ROOT, newest_profile, unpacked
from tests.support.wampclient import AnsweredError, ConnectionEndedError
from tests.support.web import ask
from wampha.node.workers.service import SPARE_S

APPLICATION: Final = """
import json, os
from autobahn.twisted.wamp import ApplicationSession

def application(environ, start_response):
    start_response("200 OK", [])
    return [json.dumps({"program": os.getpid(), "worker": os.getppid()}).encode()]

class Backend(ApplicationSession):
    def onJoin(self, details):
        self.register(os.getpid, "com.example.pid")
"""
RETURN_S: Final = 3 * START_S  # the spare process may fail first, and a fresh one compiles all its imports


def node_with_children(folder: Path) -> NodeProcess:
    """Return a standalone node with two workers, a component and a WSGI program. It runs the code in `folder`/site."""
    (folder / "app.py").write_text(APPLICATION)
    (port,) = free_ports(1)
    settings = client_settings(port)
    settings["node"] = {"name": "a", "workers": 2}
    wsgi = {"path": "/app", "type": "wsgi", "module": "app", "object": "application"}
    settings["listeners"][0]["paths"] = [{"path": "/ws", "type": "websocket"}, wsgi]
    # A value from the environment has a class of its own in the pickled settings.
    component = {"name": "backend", "realm": REALM, "role": "anonymous", "class": "app.Backend"}
    settings["components"] = [{**component, "extra": {"place": {"env": "PYTHONPATH"}}}]
    node = NodeProcess(folder, "a", port, settings)
    node.environment["PYTHONPATH"] = str(folder / "site")
    node.forks_children = False
    return node


def wsgi_answer(node: NodeProcess) -> dict[str, int]:
    """Return the process ids of any worker and of its WSGI program, or an empty dict if the request fails."""
    try:
        return json.loads(ask(node.port, "/app").body)
    except (OSError, ValueError):
        return {}


def programs_of(node: NodeProcess, workers: set[int]) -> set[int]:
    """Wait until the WSGI program of each of these workers has answered. Return the programs' process ids."""
    programs = {}  # worker -> its program

    def have_all_answered() -> bool:
        if answer := wsgi_answer(node):
            programs[answer["worker"]] = answer["program"]
        return programs.keys() >= workers

    eventually(have_all_answered, RETURN_S, "an answer from each WSGI program", node.log)
    return set(programs.values())


def component_of(node: NodeProcess) -> int:
    """Wait until the component answers, and return its process id."""

    def call() -> int | None:
        with suppress(OSError, AnsweredError, ConnectionEndedError), node.session() as session:
            return session.call("com.example.pid")[0][0]
        return None

    return eventually(call, RETURN_S, "an answer from the component", node.log)


def worker_of(node: NodeProcess, number: int) -> int:
    return int(re.findall(rf"worker {number} was started, pid (\d+)", node.log())[-1])


def spare_of(node: NodeProcess) -> int | None:
    """Return the process id of the node's spare worker, once that has imported its code and waits for its input."""
    started = set(re.findall(r"was started, pid (\d+)", node.log()))
    for pid in set(Path(f"/proc/{node.pid}/task/{node.pid}/children").read_text().split()) - started:
        process = Path("/proc", pid)
        is_waiting = "(sleeping)" in (process / "status").read_text()
        if is_waiting and b"workers.process" in (process / "cmdline").read_bytes():
            return int(pid)
    return None


@pytest.mark.integration
@pytest.mark.defaults(newest_profile(LAST))
@pytest.mark.parametrize("direction", ["upgrade", pytest.param("rollback", marks=pytest.mark.release)])
def test_a_killed_component_program_and_worker_return(direction: str, tmp_path: Path) -> None:
    packages = [unpacked(LAST, tmp_path / "release") / "wampha", ROOT / "wampha"]
    running, installed = packages if direction == "upgrade" else reversed(packages)
    site = tmp_path / "site" / "wampha"
    shutil.copytree(running, site)
    node = node_with_children(tmp_path)
    try:
        node.launch().wait_until_serving()
        component = component_of(node)
        workers = {worker_of(node, 1), worker_of(node, 2)}
        programs = programs_of(node, workers)
        eventually(lambda: spare_of(node), SPARE_S + RETURN_S, "a spare worker", node.log)

        shutil.rmtree(site)
        shutil.copytree(installed, site)

        os.kill(component, signal.SIGKILL)
        eventually(lambda: component_of(node) != component, RETURN_S, "a new component", node.log)

        for program in programs:
            os.kill(program, signal.SIGKILL)
        eventually(lambda: programs_of(node, workers).isdisjoint(programs), RETURN_S, "new WSGI programs", node.log)

        os.kill(worker_of(node, 2), signal.SIGKILL)
        known = {None, *workers}
        eventually(lambda: wsgi_answer(node).get("worker") not in known, RETURN_S, "a new worker", node.log)
    finally:
        node.end()
