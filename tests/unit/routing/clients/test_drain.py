"""Draining a stopping node: the rate, the order, and calls in progress."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Cluster, Node, Peer, Reconnect, RecorderClient, auth_for, hello
from wampha.messages.model import Error, Event, Invocation, Registered, Result
from wampha.routing.clients.drain import BEAT_S, RATE_MIN
from wampha.routing.sessions.end_reasons import STOPPING

ANSWER_S = 2.0


class Drain:
    """A running drain."""

    def __init__(self, node: Node, spread_s: float = 10.0) -> None:
        self.node = node
        self.done = 0
        node.drain(spread_s=spread_s, answer_s=ANSWER_S, done=self._count)

    def _count(self) -> None:
        self.done += 1

    def wait(self, seconds: float = BEAT_S) -> None:
        for _ in range(round(seconds / BEAT_S)):
            self.node.tick(BEAT_S)


def gone(peers: list[Peer]) -> int:
    return sum(peer.client.finished for peer in peers)


def last_messages(messages: list[Any]) -> list[Any]:
    """Return all messages before the close, which comes without GOODBYE."""
    assert messages[-1] == Reconnect(STOPPING.message or "", True)
    return messages[:-1]


def test_a_few_clients_are_disconnected_at_once() -> None:
    node = Node()
    peers = [node.join() for _ in range(3)]
    drain = Drain(node)
    assert drain.done == 1
    assert [last_messages(peer.take()) for peer in peers] == [[]] * 3
    assert node.clock.pending() == 0


def test_an_idle_node_finishes_draining_at_once() -> None:
    assert Drain(Node()).done == 1


@pytest.mark.limit("_DRAINED_MAX")
@pytest.mark.parametrize(("count", "spread_s", "lasts_s"), [(100, 10.0, 1.0), (2000, 10.0, 10.0), (1200, 0.0, 0.1)])
def test_many_clients_are_spread_over_the_drain_period_at_a_minimum_rate(
    count: int, spread_s: float, lasts_s: float
) -> None:
    node = Node()
    peers = [node.join() for _ in range(count)]
    drain = Drain(node, spread_s)
    numbers = [gone(peers)]
    while not drain.done:
        drain.wait()
        numbers.append(gone(peers))
    assert (len(numbers) - 1) * BEAT_S == pytest.approx(lasts_s, abs=BEAT_S * 1.5)
    steps = [after - before for before, after in zip([0, *numbers], numbers, strict=False)]
    assert max(steps) <= max(RATE_MIN, count / max(spread_s, BEAT_S)) * BEAT_S + 1
    assert max(steps) <= 500, "each event-loop iteration stays short"
    assert numbers[-1] == count and drain.done == 1


def test_a_session_is_served_until_it_is_drained() -> None:
    node = Node()
    peers = [node.join() for _ in range(50)]
    first, last = peers[0], peers[-1]
    drain = Drain(node)
    assert first.client.finished and not last.client.finished
    last.subscribed("com.topic")
    last.publish("com.topic", exclude_me=False)
    assert isinstance(last.one(), Event)
    drain.wait(1.0)
    assert last_messages(last.take()) == []


def test_a_client_without_a_session_is_disconnected() -> None:
    node = Node()
    for _ in range(50):
        node.join()
    clients = [RecorderClient(), RecorderClient()]
    node.router.connected(clients[0], auth_for("user"))
    drain = Drain(node)
    node.router.connected(clients[1], auth_for("user")).receive(hello())
    for client in clients:
        assert client.take() == [Reconnect(STOPPING.message or "", False)]
    drain.wait(1.0)
    assert drain.done == 1


def test_procedures_are_free_before_their_callee_is_disconnected() -> None:
    cluster = Cluster("a", "b")
    callee, successor = cluster["a"].join(), cluster["b"].join()
    callee.register("p")
    cluster.settle()
    assert isinstance(callee.one(), Registered)
    drain = Drain(cluster["a"])
    drain.wait()
    cluster.hear("a")  # the drain is announced
    drain.wait()
    assert callee.take() == [], "its row still exists, so registering on another node would fail"
    cluster.settle()
    drain.wait()
    assert last_messages(callee.take()) == []
    successor.register("p")
    cluster.settle()
    assert isinstance(successor.one(), Registered)


def test_pending_calls_finish_first_and_no_new_calls_arrive() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    invocation = callee.one()
    assert isinstance(invocation, Invocation)
    drain = Drain(node)
    drain.wait(1.0)
    assert not callee.client.finished and not caller.client.finished
    late = caller.call("p")
    refusal = caller.one()
    assert isinstance(refusal, Error) and (refusal.request, refusal.error) == (late, "wamp.error.no_such_procedure")
    callee.result(invocation.request)
    result = caller.one()
    assert isinstance(result, Result) and result.request == request
    drain.wait()
    assert last_messages(callee.take()) == [] and last_messages(caller.take()) == []
    assert drain.done == 1 and node.counters["calls"] == node.counters["calls_ended"] == 2


def test_p6_an_unanswered_call_ends_once_before_its_caller_is_disconnected() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    callee.take()
    drain = Drain(node)
    drain.wait(ANSWER_S - 0.1)
    assert caller.take() == [] and callee.take() == []
    drain.wait(0.2)
    (error,) = last_messages(caller.take())
    assert isinstance(error, Error) and (error.request, error.error) == (request, "wamp.error.canceled")
    assert last_messages(callee.take()) == []
    assert drain.done == 1 and node.counters["calls_ended"] == 1


def test_p6_calls_between_nodes_end_once_at_the_caller() -> None:
    cluster = Cluster("a", "b")
    callee, caller = cluster["a"].join(), cluster["b"].join()
    callee.register("p")
    cluster.settle()
    callee.take()
    request = caller.call("p")
    cluster.settle()
    drain = Drain(cluster["a"])
    drain.wait(ANSWER_S + 0.1)
    cluster.settle()
    error = caller.one()
    assert isinstance(error, Error) and (error.request, error.error) == (request, "wamp.error.canceled")
    cluster["a"].router.close()
    cluster.settle()
    assert caller.take() == [] and cluster["b"].counters["calls_ended"] == 1


def test_a_drained_caller_leaves_no_calls_at_the_remote_callee() -> None:
    cluster = Cluster("a", "b")
    callee, caller = cluster["a"].join(), cluster["b"].join()
    callee.register("p")
    cluster.settle()
    callee.take()
    caller.call("p")
    cluster.settle()
    invocation = callee.one()
    Drain(cluster["b"]).wait(ANSWER_S + 0.1)
    (error,) = last_messages(caller.take())
    assert isinstance(error, Error) and error.error == "wamp.error.canceled"
    cluster.settle()
    callee.result(invocation.request)
    cluster.settle()
    assert cluster["a"].counters["late_yields"] == 1 and cluster["b"].counters["calls_ended"] == 1


def test_a_callee_is_disconnected_at_its_deadline_without_a_decision() -> None:
    node = Node()
    callee = node.join()
    callee.registered("p")
    node.ledger.hold = True
    drain = Drain(node)
    drain.wait(ANSWER_S - 0.1)
    assert callee.take() == []
    drain.wait(0.2)
    assert last_messages(callee.take()) == [] and drain.done == 1


def test_sessions_may_end_during_the_drain() -> None:
    node = Node()
    peers = [node.join() for _ in range(50)]
    drain = Drain(node)
    for peer in peers[25:]:
        peer.client_handler.lost()
    drain.wait(1.0)
    assert drain.done == 1 and gone(peers) == 25


def test_closing_during_a_drain_disconnects_all_and_leaves_no_timer() -> None:
    node = Node()
    peers = [node.join() for _ in range(50)]
    drain = Drain(node)
    node.router.close()
    assert gone(peers) == 50
    assert node.clock.pending() == 0 and not drain.done


def test_fencing_during_a_drain_disconnects_all_and_finishes_it() -> None:
    node = Node()
    peers = [node.join() for _ in range(50)]
    drain = Drain(node)
    node.router.fenced("this node was cut off")
    assert gone(peers) == 50
    drain.wait(1.0)
    assert drain.done == 1 and node.clock.pending() == 0
