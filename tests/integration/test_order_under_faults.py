"""Messages wait for their session's earlier requests only briefly and in limited memory, also while a node is down."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.pipelining import OWN, arrivals, counted, fresh
from tests.support.nodes import Cluster, NodeProcess
from tests.support.wampclient import (
    CALL,
    ERROR,
    EVENT,
    INVOCATION,
    PUBLISH,
    PUBLISHED,
    REGISTER,
    REGISTERED,
    SUBSCRIBE,
    SUBSCRIBED,
    YIELD,
    AnsweredError,
)

pytestmark = pytest.mark.leases

MIB: Final = 1 << 20


@contextmanager
def paused_follower(cluster: Cluster) -> Iterator[None]:
    """Pause a follower. A new subscription then stays pending until that node's lease has expired."""
    follower = next(node for node in cluster if node is not cluster.leader())
    follower.pause()
    try:
        yield
    finally:
        follower.resume()
        follower.wait_until_serving()


def peak_bytes(node: NodeProcess) -> int:
    """Return the most resident memory that the node's process has had."""
    return 1024 * int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[0])


@pytest.mark.alone
def test_the_timeout_of_a_call_includes_its_wait(cluster: Cluster) -> None:
    procedure, leader, timeout_s = fresh(), cluster.leader(), 1.5
    with leader.session() as caller, leader.session() as callee:
        callee.register(procedure)
        with paused_follower(cluster):
            sent = time.monotonic()
            _, short, long = caller.pipeline(
                [SUBSCRIBE, {}, fresh()],
                [CALL, {"timeout": 100}, procedure, ["short"]],
                [CALL, {"timeout": int(timeout_s * 1000)}, procedure, ["long"]],
            )
            first = caller.connection.receive()
            assert (first[0], first[2], first[-3:].count("wamp.error.timeout")) == (ERROR, short, 1), first
            assert callee.next(INVOCATION)[4] == ["long"], "a call that timed out never reaches its callee"
            waited_s = time.monotonic() - sent
        with pytest.raises(AnsweredError, match=r"wamp\.error\.timeout"):
            caller.answer(long)
        assert timeout_s * 0.9 < time.monotonic() - sent < timeout_s + waited_s / 2


@pytest.mark.parametrize("transport", ["websocket", "rawsocket"])
def test_megabytes_behind_a_pending_subscribe_are_not_lost_and_cost_little_memory(
    cluster: Cluster, transport: str
) -> None:
    """The large events have no subscriber, so that only waiting messages can use the node's memory."""
    topic, leader, count, padding = fresh(), cluster.leader(), 1000, bytes(48 * 1024)
    messages: list[list[Any]] = [[SUBSCRIBE, {}, topic]]
    for number in range(count):
        messages += [[PUBLISH, OWN, topic, [number]], [PUBLISH, {"acknowledge": True}, "test.unheard", [padding]]]
    with leader.session(transport, "msgpack") as client, leader.session() as other, ThreadPoolExecutor(1) as pool:
        frames = b"".join(
            client.connection.frame(client.connection.encode([code, request, *rest]))
            for request, (code, *rest) in enumerate(messages, 1)
        )
        other.subscribe(others := fresh())
        before = peak_bytes(leader)
        with paused_follower(cluster):
            client.connection.send_bytes(frames[: MIB // 8])
            sending = pool.submit(client.connection.send_bytes, frames[MIB // 8 :])
            other.publish(others, ["meanwhile"], **OWN)
            assert other.next(EVENT)[4] == ["meanwhile"]
            assert not sending.done()
            assert client.connection.receive()[0] == SUBSCRIBED
        received = list(islice(arrivals(client), 2 * count))
        sending.result()
    assert [message[4][0] for message in received if message[0] == EVENT] == list(range(count))
    assert [message[1] for message in received if message[0] == PUBLISHED] == list(range(3, 2 * count + 2, 2))
    assert peak_bytes(leader) - before < 8 * MIB


@pytest.mark.parametrize("victim", ["follower", "leader"])
def test_a_backend_that_registers_again_after_a_kill_keeps_answering_and_publishing(
    fresh_cluster: Callable[[], Cluster], victim: str
) -> None:
    """The REGISTER waits until the cluster declares the old node dead. The backend's other messages don't."""
    cluster = fresh_cluster().start()
    leader = cluster.leader()
    nodes = sorted(cluster, key=lambda node: (node is leader) != (victim == "leader"))
    with nodes[0].session() as old, nodes[1].session() as backend, nodes[2].session() as client:
        old.call("wamp.session.add_testament", ["test.gone", [], {}])
        old.subscribe("test.gone")  # so a lifeline does not end that wait at once (protocol rule 464)
        old.register("test.moved")
        backend.register("test.other")
        client.subscribe("test.news")
        call = client.start(CALL, {}, "test.other")
        invocation = backend.next(INVOCATION)
        nodes[0].kill()
        register, _ = backend.pipeline(
            [REGISTER, {}, "test.moved"], [PUBLISH, {}, "test.news", ["back"]], [YIELD, invocation[1], {}, ["done"]]
        )
        assert client.next(EVENT)[4] == ["back"]
        assert client.answer(call)[3] == ["done"]
        call = client.start(CALL, {}, "test.other", ["later"])
        backend.answer_invocation()
        assert client.answer(call)[3] == ["later"]
        backend.synchronize()
        assert REGISTERED not in [message[0] for message in backend.inbox]
        backend.answer(register)
        call = client.start(CALL, {}, "test.moved", ["moved"])
        backend.answer_invocation()
        assert client.answer(call)[3] == ["moved"]
    assert counted(nodes[1:], "order_waits_skipped") >= 1
    assert counted(nodes[1:], "order_waits_expired") == 0
