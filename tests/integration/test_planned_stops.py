"""A real node keeps the calls and messages of clients that are throttled, reconnect, or are drained."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.nodes import ALL_RIGHTS, RESUMABLE_REALM, Cluster, NodeProcess, eventually
from tests.support.wampclient import (
    CALL,
    HELLO,
    PUBLISH,
    RESULT,
    ROLES,
    SUBSCRIBE,
    WAIT_S,
    Connection,
    ConnectionEndedError,
    connect,
)

BURST = 30


BACKEND = """
from autobahn.twisted.util import sleep
from autobahn.twisted.wamp import ApplicationSession


class Hosted(ApplicationSession):
    async def onJoin(self, details):
        async def serve(caller, number):
            with open("served.txt", "a") as served:
                print(caller, number, file=served)
            await sleep(0.3)
            return number

        await self.register(serve, "slow")
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One voter `a` with a rate limit, and an observer `b` that has a component."""
    folder = tmp_path_factory.mktemp("planned")
    (folder / "backend.py").write_text(BACKEND)
    cluster = Cluster(folder, 1)
    backend = {"name": "each", "class": "backend.Hosted", "realm": RESUMABLE_REALM, "role": ALL_RIGHTS["name"]}
    cluster.observer("b").settings["components"] = [backend]
    cluster["a"].settings["limits"] = {"session_messages_per_s": 50, "session_messages_burst": 2}
    try:
        yield cluster.start()
        cluster.check_logs()
    finally:
        cluster.tear_down()


def join(node: NodeProcess, **details: Any) -> tuple[Connection, dict[str, Any]]:
    """Return a resumable session's connection, and the HELLO details that resume it."""
    connection = connect(node.port, "rawsocket")
    connection.send([HELLO, RESUMABLE_REALM, {"roles": ROLES, "resumable": True, **details}])
    _, session, welcome = connection.receive()
    return connection, {"resume-session": session, "resume-token": welcome["resume_token"]}


def subscriber(node: NodeProcess, topic: str) -> Connection:
    connection, _ = join(node)
    connection.send([SUBSCRIBE, 1, {}, topic])
    connection.receive()
    return connection


def test_throttled_messages_survive_a_lost_connection_and_precede_later_ones(cluster: Cluster) -> None:
    """The acknowledgements go to a closed socket, which resets the connection."""
    with subscriber(cluster["a"], "burst") as reader:
        lost, resume = join(cluster["a"])
        # One write, because the reset would discard those that this end's kernel has not sent yet.
        lost.send_many([PUBLISH, number + 1, {"acknowledge": True}, "burst", [number]] for number in range(BURST))
        lost.close()
        with join(cluster["a"], **resume)[0] as again:
            again.send([PUBLISH, BURST + 1, {}, "burst", [BURST]])
            assert [reader.receive()[4][0] for _ in range(BURST + 1)] == list(range(BURST + 1))


def test_a_stopping_node_finishes_its_component_calls_and_reads_until_the_client_closes(cluster: Cluster) -> None:
    stopping = cluster["b"]
    with subscriber(cluster["a"], "late") as reader, join(cluster["a"])[0] as caller, join(stopping)[0] as drained:

        def called() -> bool:
            caller.send([CALL, 1, {}, "slow", ["caller", 1]])
            return bool(caller.receive()[0] == RESULT)

        eventually(called, 3 * WAIT_S, "the component registers", stopping.log)
        caller.send([CALL, 2, {}, "slow", ["caller", 2]])
        served = stopping.log_path.with_name("served.txt")
        eventually(lambda: "caller 2" in served.read_text(), WAIT_S, "the component gets the call")
        stopping.ask_to_end()
        assert caller.receive() == [RESULT, 2, {}, [2]]
        with pytest.raises(ConnectionEndedError):
            drained.receive()
        drained.send([PUBLISH, 1, {}, "late", ["after the close"]])
        assert reader.receive()[4] == ["after the close"]
    stopping.kill()
