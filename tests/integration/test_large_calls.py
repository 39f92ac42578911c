"""A callee that reads late stays connected, and its callers are slowed down. Real nodes, and all transports."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Final

import pytest

from tests.support.longpoll import LongPollClient
from tests.support.nodes import Cluster, NodeProcess, eventually
from tests.support.wampclient import CALL, INVOCATION, REGISTER, YIELD, AnsweredError, Session

PIECE: Final = "x" * 250_000
PIECES: Final = 120  # far more than the callee's queue and the sockets' buffers hold
LIMITS: Final = {
    "message_bytes_max": 500_000,
    "client_queue_bytes_max": 1_000_000,
    "calls_bytes_max": 8_000_000,
    "ping_timeout_s": 12,
}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("large_calls"))
    for node in cluster:
        node.settings["limits"] = LIMITS
        node.settings["listeners"][0]["paths"] = [
            {"path": "/ws", "type": "websocket"},
            {"path": "/lp", "type": "longpoll"},
        ]
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.end()


def upload(session: Session, procedure: str, pieces: int = PIECES) -> list[int]:
    session.connection.socket.settimeout(60)
    return [session.start(CALL, {}, procedure, [number, PIECE]) for number in range(pieces)]


def await_slowed(node: NodeProcess) -> None:
    """Wait for the node's note. It lasts a while, so each test needs a node of its own."""
    note = "callers are slowed down"
    eventually(lambda: note in str(node.status()["problems"]), 20.0, "the uploader is slowed down", node.log)


@pytest.mark.parametrize(("home", "transport"), [("a", "websocket"), ("b", "rawsocket")])
def test_an_upload_waits_for_a_callee_that_reads_late(nodes: Cluster, home: str, transport: str) -> None:
    procedure = f"test.late.{home}"
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        callee = stack.enter_context(nodes["a"].session(transport))
        uploader = stack.enter_context(nodes[home].session(transport))
        ordinary = stack.enter_context(nodes[home].session())
        callee.register(procedure)
        uploading = threads.submit(upload, uploader, procedure)
        await_slowed(nodes[home])
        request = ordinary.start(CALL, {}, procedure, ["ordinary"])
        ordinary.synchronize()
        assert 0 < nodes[home].status()["call_bytes"] < 2 * LIMITS["calls_bytes_max"]
        received = [callee.answer_invocation([])[4][0] for _ in range(PIECES + 1)]
        assert received.index("ordinary") < PIECES
        received.remove("ordinary")
        assert received == list(range(PIECES))
        ordinary.answer(request)
        for request in uploading.result():
            uploader.answer(request)
    assert nodes[home].status()["call_bytes"] == 0


def test_an_upload_waits_for_a_long_polling_callee(nodes: Cluster) -> None:
    callee = LongPollClient(nodes["c"].port).join()
    callee.send(REGISTER, 1, {}, "test.polled")
    callee.receive()
    with ThreadPoolExecutor() as threads, nodes["c"].session() as uploader:
        uploading = threads.submit(upload, uploader, "test.polled", 50)
        await_slowed(nodes["c"])
        for number in range(50):
            invocation = callee.receive()
            assert invocation[4][0] == number
            callee.send(YIELD, invocation[1], {})
        for request in uploading.result():
            uploader.answer(request)


def test_blocking_backends_that_call_each_other_go_on(nodes: Cluster) -> None:
    """Each reads only after it has sent all its calls. So the nodes must refuse some of them."""

    def call_then_read(backend: Session, procedure: str) -> None:
        upload(backend, procedure)
        backend.next(INVOCATION)

    with ThreadPoolExecutor() as threads, nodes["a"].session() as first, nodes["b"].session() as second:
        first.register("test.first")
        second.register("test.second")
        runs = [
            threads.submit(call_then_read, first, "test.second"),
            threads.submit(call_then_read, second, "test.first"),
        ]
        for run in runs:
            run.result(timeout=30)
    assert sum(node.status()["counters"].get("calls_refused_for_bytes", 0) for node in nodes) > 0


def test_a_callee_that_reads_nothing_is_disconnected(nodes: Cluster) -> None:
    with nodes["b"].session() as callee, nodes["a"].session() as uploader:
        callee.register("test.deaf")
        requests = upload(uploader, "test.deaf")
        with pytest.raises(AnsweredError, match=r"wamp\.error\.canceled"):
            uploader.answer(requests[0], timeout_s=30)
    nodes["b"].wait_for_log("it does not read: it has taken none of its calls for 12 s", 10.0)
