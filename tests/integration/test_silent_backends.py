"""Real backends that freeze. `tests/unit/routing/rpc/test_backends.py` has the detailed rules."""

from __future__ import annotations

import os
import signal
import sys

import pytest

from tests.support.nodes import ALL_RIGHTS, NodeProcess, client_settings, eventually, free_ports
from tests.support.wampclient import CALL

BACKEND = """
import os, sys
from autobahn.twisted.component import Component, run
from autobahn.twisted.util import sleep
from autobahn.wamp.types import RegisterOptions

async def work(seconds=0, padding=""):
    await sleep(seconds)
    return os.getpid()

def join(session, details):
    session.register(work, os.environ["PROCEDURE"], RegisterOptions(invoke="roundrobin"))

if __name__ == "__main__":
    component = Component(transports={"type": sys.argv[1], "url": sys.argv[2]}, realm="realm1")
    component.on_join(join)
    run([component])
"""
KINDS = ("websocket", "rawsocket", "hosted")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder, (port,) = tmp_path_factory.mktemp("silent"), free_ports(1)
    (folder / "backend.py").write_text(BACKEND)
    settings = client_settings(port)
    settings["realms"][0]["roles"].append({**ALL_RIGHTS, "name": "backend"})
    settings["realms"][0]["procedures"] = [{"uri": "app.strict", "silence_s": 3, "repeatable": True, "wait_s": 60}]
    hosted = {"callbacks": {"join": "backend.join"}, "realm": "realm1", "role": "backend"}
    programs = {
        "websocket": {"command": [sys.executable, "backend.py", "websocket", f"ws://127.0.0.1:{port}/ws"]},
        "rawsocket": {"command": [sys.executable, "backend.py", "rawsocket", f"rs://127.0.0.1:{port}"]},
        "hosted": hosted,
        "strict": hosted,
    }
    settings["components"] = [
        {"name": name, "environment": {"PROCEDURE": "app.work" if name in KINDS else "app.strict"}, **program}
        for name, program in programs.items()
    ]
    node = NodeProcess(folder, "single", port, settings)
    node.expect_log("strict")
    with node.serving():
        yield node


def pid_of(node, name):
    return node.status()["components"][name]["pid"]


def answering(session):
    return {session.call("app.work")[0][0] for _ in range(6)}


@pytest.mark.parametrize("kind", KINDS)
def test_calls_avoid_a_frozen_backend_until_it_continues(node, kind):
    with node.session() as session:
        eventually(lambda: session.call("wamp.registration.lookup", ["app.work"])[0][0], 60, "a copy")
        eventually(lambda: len(answering(session)) == 3, 60, "three copies")
        pid = pid_of(node, kind)
        os.kill(pid, signal.SIGSTOP)
        try:

            def is_reported():
                requests.extend(session.start(CALL, {}, "app.work", []) for _ in range(3))
                return "has not responded" in str(node.status())

            requests = []
            eventually(is_reported, 30, "the note")
            assert pid not in answering(session)
        finally:
            os.kill(pid, signal.SIGCONT)
        assert pid in {session.answer(each)[3][0] for each in requests}
        eventually(lambda: pid in answering(session), 30, "its return")


def test_silence_s_spares_a_long_call_and_restarts_a_frozen_component(node):
    with node.session() as session:
        pid = session.answer(session.start(CALL, {}, "app.strict", [0, "\1\0\0\0" * 50_000]), 60)[3][0]
        assert session.answer(session.start(CALL, {}, "app.strict", [5]), 60)[3] == [pid]
        os.kill(pid, signal.SIGSTOP)
        assert session.answer(session.start(CALL, {}, "app.strict", []), 60)[3] == [pid_of(node, "strict")] != [pid]
