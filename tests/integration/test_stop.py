"""On SIGTERM a node drains its clients gradually, notifies the cluster and always stops in time."""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any, Final

import pytest

from tests.support.nodes import Cluster, NodeProcess, eventually
from tests.support.wampclient import CALL, EVENT, INVOCATION, YIELD, AnsweredError, Session

SOON_S: Final = 4.0  # an idle node needs about 0.3 s; two cores may be shared by a whole test run
SLACK_S: Final = 2.0
SIGNALED_EARLY: Final = """
import os, sys
from twisted.scripts import twistd
from wampha.tap import NodeService

def start(service, started=NodeService.startService):
    started(service)
    for _ in range(3):
        os.kill(os.getpid(), number)

NodeService.startService = start
_, number, *sys.argv = sys.argv
number = int(number)
twistd.run()
"""
INTERRUPT: Final = 69  # sent to the callee when its caller is disconnected


def draining(node: NodeProcess, **drain: float) -> NodeProcess:
    """Apply these drain settings to the node and return it."""
    node.settings["node"]["drain"] = drain
    return node


def stopped_after(node: NodeProcess) -> float:
    """Wait for the node to exit, and return the seconds that it took."""
    began = time.monotonic()
    node.exit_status()
    return time.monotonic() - began


@contextmanager
def many(node: NodeProcess, count: int) -> Iterator[list[Session]]:
    """Open `count` sessions on the node during the `with` block."""
    with ExitStack() as stack:
        yield [stack.enter_context(node.session("rawsocket", "msgpack")) for _ in range(count)]


def terminate(node: NodeProcess, number: int = signal.SIGTERM) -> None:
    os.kill(node.pid, number)


def test_an_idle_node_and_one_with_a_few_clients_stop_at_once(fresh_node: Callable[..., NodeProcess]) -> None:
    for count in (0, 3):
        node = fresh_node(f"with{count}")
        node.launch().wait_until_serving()
        with many(node, count) as sessions:
            terminate(node)
            for session in sessions:
                assert session.is_sent_away()
        assert stopped_after(node) < SOON_S


def test_a_background_node_ignores_only_sigint(
    fresh_node: Callable[..., NodeProcess],
) -> None:
    node = fresh_node()
    node.prefix += ["/bin/sh", "-c", 'trap "" INT; exec "$@"', "sh"]
    node.launch().wait_until_serving()
    terminate(node, signal.SIGINT)
    node.session().leave()
    terminate(node)
    assert stopped_after(node) < SOON_S


def test_a_drain_disconnects_clients_gradually_and_refuses_new_ones(
    fresh_node: Callable[..., NodeProcess],
) -> None:
    node = fresh_node()
    node.launch().wait_until_serving()
    with many(node, 300) as sessions:
        last = sessions[-1]
        last.subscribe("test.topic")
        terminate(node)
        assert sessions[0].is_sent_away()
        eventually(node.refuses, 0.5, "the port is closed")
        status = node.status()
        assert (status["stage"], status["ready"]) == ("draining", False)
        last.publish("test.topic", ["still served"], exclude_me=False)
        assert last.next(EVENT)[4] == ["still served"]
        for session in sessions[1:]:
            assert session.is_sent_away()
    assert stopped_after(node) < SOON_S


@pytest.mark.parametrize("second", [signal.SIGTERM, signal.SIGINT])
def test_a_second_signal_disturbs_nothing(fresh_node: Callable[..., NodeProcess], second: int) -> None:
    node = draining(fresh_node(), answer_s=1.0)
    node.launch().wait_until_serving()
    with node.session() as callee, node.session() as caller:
        callee.register("test.procedure")
        request = caller.start(CALL, {}, "test.procedure", [1])
        invocation = callee.next(INVOCATION)
        terminate(node)
        for _ in range(20):
            terminate(node, second)
        callee.connection.send([YIELD, invocation[1], {}, [2]])
        assert caller.answer(request)[3:] == [[2]]
        for session in (callee, caller):
            assert session.is_sent_away()
    assert stopped_after(node) < SOON_S


def test_a_standalone_node_admits_clients_until_its_call_ends(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    node.launch().wait_until_serving()
    with node.session() as callee, node.session() as caller:
        callee.register("test.procedure")
        request = caller.start(CALL, {}, "test.procedure")
        invocation = callee.next(INVOCATION)
        terminate(node)
        eventually(lambda: "is stopping" in node.log(), SOON_S, "the stop")
        terminate(node)
        with node.session() as newcomer:
            short = newcomer.start(CALL, {}, "test.procedure", [1])
            callee.answer_invocation()
            assert newcomer.answer(short)[3:] == [[1]]
        callee.connection.send([YIELD, invocation[1], {}, [2]])
        assert caller.answer(request)[3:] == [[2]]
        assert callee.is_sent_away()
    assert stopped_after(node) < SOON_S


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signals_before_the_reactor_runs_cause_a_clean_stop(
    fresh_node: Callable[..., NodeProcess], number: int
) -> None:
    node = fresh_node()
    node.prefix += [sys.executable, "-c", SIGNALED_EARLY, str(int(number))]
    node.launch()
    assert node.exit_status() in (0, -number)
    assert "node has stopped" in node.log()


def test_a_client_that_never_reads_does_not_delay_the_stop(fresh_node: Callable[..., NodeProcess]) -> None:
    node = draining(fresh_node(), spread_s=0.0, answer_s=0.0, deadline_s=6.0)
    node.launch().wait_until_serving()
    with node.session() as deaf, node.session() as publisher:
        deaf.subscribe("test.topic")
        for _ in range(100):
            publisher.publish("test.topic", ["x" * 100_000])
        terminate(node)
        assert publisher.is_sent_away()
        publisher.close()
        assert stopped_after(node) < 6.0 + SLACK_S


def test_queued_data_reaches_a_slow_client_before_the_close(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    node.launch().wait_until_serving()
    with node.session() as slow, node.session() as publisher:
        slow.subscribe("test.topic")
        for number in range(80):
            publisher.publish("test.topic", [number, "x" * 100_000])
        terminate(node)
        assert publisher.is_sent_away()
        assert slow.is_sent_away()
        assert [message[4][0] for message in slow.inbox] == list(range(80))


@pytest.mark.leases
def test_without_a_quorum_it_stops_within_its_deadline(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    node = draining(cluster["c"], spread_s=1.0, answer_s=1.0, deadline_s=8.0)
    cluster.start()
    with node.session() as session:
        session.register("test.procedure")
        for other in ("a", "b"):
            cluster[other].pause()  # their connections stay open but hang
        try:
            time.sleep(2.0)  # longer than the lease
            terminate(node)
            assert session.is_sent_away()
            session.close()
            assert stopped_after(node) < 8.0 + SLACK_S
        finally:
            for other in ("a", "b"):
                cluster[other].resume()


def test_a_procedure_is_released_as_soon_as_its_callee_is_drained(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    leaving = cluster.leader()
    other = next(node for node in cluster if node is not leaving)
    with other.session() as again, other.session() as caller, many(leaving, 60) as sessions:
        for number, session in enumerate(sessions):
            session.register(f"test.procedure{number}")
        terminate(leaving)
        for number, session in enumerate(sessions):
            assert session.is_sent_away()
            session.close()
            again.register(f"test.procedure{number}")  # refused if it were still registered
        request = caller.start(CALL, {}, "test.procedure7", ["here"])
        again.answer_invocation()
        assert caller.answer(request)[3:] == [["here"]]
        assert stopped_after(leaving) < SOON_S


def test_p6_calls_to_and_from_a_node_that_stops_end_once(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    leaving = draining(cluster["a"], answer_s=1.0, spread_s=1.0, deadline_s=10.0)  # no further time for the calls
    cluster.start()
    with leaving.session() as inside, cluster["b"].session() as outside:
        inside.register("test.inside")
        outside.register("test.outside")
        outward = inside.start(CALL, {}, "test.outside")
        inward = [outside.start(CALL, {}, "test.inside", [number]) for number in range(2)]
        outside.next(INVOCATION)
        answered, _unanswered = inside.next(INVOCATION), inside.next(INVOCATION)
        terminate(leaving)
        time.sleep(0.2)
        inside.connection.send([YIELD, answered[1], {}, ["answered"]])
        with pytest.raises(AnsweredError) as ended:
            inside.answer(outward)
        assert ended.value.uri == "wamp.error.canceled"
        assert inside.is_sent_away()
        inside.close()
        ends = [end_of(outside, request) for request in inward]
        assert ends == [["answered"], "wamp.error.canceled"]
        eventually(lambda: not leaving.running(), SOON_S, "the node has stopped")
        outside.synchronize()
        assert [message[0] for message in outside.inbox] == [INTERRUPT], "each call ends once"


def end_of(session: Session, request: int) -> Any:
    """Return the arguments of the RESULT, or the URI of the ERROR."""
    try:
        return session.answer(request)[3]
    except AnsweredError as error:
        return error.uri
