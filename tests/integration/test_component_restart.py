"""The only instance of a component keeps serving while its restart or its node's stop waits for a stream."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Iterator
from typing import Final

import pytest

from tests.integration.programs import WITHIN_S, answer
from tests.support.nodes import ALL_RIGHTS, Cluster, NodeProcess, eventually
from tests.support.wampclient import CALL, Session

BACKEND: Final = """
import os
from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp import RegisterOptions
from twisted.internet import defer, reactor

class Backend(ApplicationSession):
    async def onJoin(self, details):
        name = details.authid
        released = defer.Deferred()
        reactor.addSystemEventTrigger("before", "shutdown", print, f"{os.getpid()} drains")

        async def stream(details):
            details.progress("first")
            await released
            return await self.call(f"{name}.pid")

        await self.register(stream, f"{name}.stream", RegisterOptions(details_arg="details"))
        await self.register(lambda: released.callback(None), f"{name}.release")
        await self.register(os.getpid, f"{name}.pid")
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A voter `a` for the callers, and an observer `b` with two components."""
    folder = tmp_path_factory.mktemp("restart")
    (folder / "backend.py").write_text(BACKEND)
    (folder / "watched").mkdir()
    cluster = Cluster(folder, 1)
    backend = {"class": "backend.Backend", "realm": "realm1", "role": ALL_RIGHTS["name"]}
    cluster.observer("b").settings["components"] = [
        {**backend, "name": "each"},
        {**backend, "name": "one", "run": "one", "watch": ["watched"]},
    ]
    try:
        yield cluster.start()
        cluster.check_logs()
    finally:
        cluster.tear_down()


def open_stream(caller: Session, name: str) -> int:
    request = caller.start(CALL, {"receive_progress": True}, f"{name}.stream")
    assert caller.answer(request)[3] == ["first"]
    return request


def assert_keeps_serving(caller: Session, name: str, pid: int) -> None:
    for _ in range(5):
        time.sleep(0.1)
        assert caller.call(f"{name}.pid") == [[pid]]


def restart(node: NodeProcess, cause: str) -> None:
    folder = node.log_path.parent
    if cause == "watch":
        (folder / "watched" / "new.txt").touch()
    else:
        node.settings["components"][0]["extra"] = {"changed": True}
        (folder / "b.yaml").write_text(json.dumps(node.settings))
        os.kill(node.pid, signal.SIGHUP)


@pytest.mark.parametrize(("name", "cause"), [("each", "reload"), ("one", "watch")])
def test_a_restarting_component_serves_until_its_stream_ends(cluster: Cluster, name: str, cause: str) -> None:
    with cluster["a"].session() as caller:
        old = answer(caller, f"{name}.pid")
        stream = open_stream(caller, name)
        restart(cluster["b"], cause)
        cluster["b"].wait_for_log(f"{old} drains", WITHIN_S)
        assert_keeps_serving(caller, name, old)
        caller.call(f"{name}.release")
        assert caller.answer(stream)[3] == [old]
        eventually(lambda: caller.call(f"{name}.pid") != [[old]], WITHIN_S, "the successor answers")
        assert not caller.inbox


def test_all_components_of_a_stopping_node_serve_while_one_has_a_stream(cluster: Cluster) -> None:
    with cluster["a"].session() as caller:
        pids = {name: answer(caller, f"{name}.pid") for name in ("each", "one")}
        stream = open_stream(caller, "each")
        cluster["b"].ask_to_end()
        for name, pid in pids.items():
            assert_keeps_serving(caller, name, pid)
        caller.call("each.release")
        assert caller.answer(stream)[3] == [pids["each"]]
    cluster["b"].wait_for_log("b has stopped", WITHIN_S)
    cluster["b"].kill()
