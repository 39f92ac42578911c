"""Calls are queued briefly while the callee's node does not serve (protocol rules 2, 3)."""

from __future__ import annotations

import pytest

from tests.support.core import EVERYTHING, Cluster, Peer
from wampha.limits import Limits
from wampha.messages.model import Error, Invocation, Registered
from wampha.messages.payload import Payload

HELD_S = Limits().call_held_s


@pytest.fixture
def cluster() -> Cluster:
    """Return nodes at which a call that comes back fails at once, instead of waiting for a failover."""
    return Cluster("a", "b", "c", limits=Limits(call_wait_s=0))


@pytest.fixture
def callee(cluster: Cluster) -> Peer:
    """Join a callee at node b, which then stops serving."""
    callee = cluster["b"].join()
    callee.register("p")
    cluster.commit()
    assert isinstance(callee.one(), Registered)
    cluster["b"].ledger.serve(False)
    return callee


def called(callee: Peer) -> list[int]:
    """Return the first argument of each call that the callee has received."""
    return [message.payload.args()[0] for message in callee.take() if type(message) is Invocation]


def test_queued_calls_are_delivered_in_order_when_the_node_serves_again(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    for number in range(3):
        caller.call("p", Payload.of([number]))
    cluster.settle()
    assert called(callee) == [] and caller.take() == []
    cluster["b"].tick(HELD_S - 0.1)
    cluster["b"].ledger.serve(True)
    assert called(callee) == [0, 1, 2]
    assert cluster["b"].counters["calls_held"] == 3


def test_a_new_call_does_not_overtake_queued_calls(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    caller.call("p", Payload.of([1]))
    cluster.settle()
    cluster["b"].ledger.is_serving = True
    caller.call("p", Payload.of([2]))
    cluster.settle()
    assert called(callee) == [1, 2]


def test_a_later_part_does_not_overtake_queued_calls(cluster: Cluster) -> None:
    callee, caller = cluster["b"].join(features=EVERYTHING), cluster["a"].join(features=EVERYTHING)
    callee.register("p")
    cluster.commit()
    callee.take()
    request = caller.call("p", Payload.of([1]), progress=True)
    cluster.settle()
    cluster["b"].ledger.is_serving = False
    caller.call("p", Payload.of([2]))
    cluster.settle()
    cluster["b"].ledger.is_serving = True
    caller.call_on(request, "p", Payload.of([3]))
    cluster.settle()
    assert called(callee) == [1, 2, 3]


def test_queued_calls_are_delivered_after_an_unreported_lease_gap(cluster: Cluster, callee: Peer) -> None:
    """The ledger does not report a lease that ends and returns between two of its checks."""
    cluster["b"].ledger.serve(True)
    for number in range(2):
        cluster["b"].ledger.is_serving = False
        cluster["a"].join().call("p", Payload.of([number]))
        cluster.settle()
        cluster["b"].tick(HELD_S - 0.1)
        cluster["b"].ledger.is_serving = True
        cluster["b"].tick(0.1)
        assert called(callee) == [number]


@pytest.mark.limit("call_held_s")  # ERROR unavailable
def test_queued_and_new_calls_are_refused_after_the_deadline(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    caller.call("p")
    cluster.settle()
    cluster["b"].tick(HELD_S)
    cluster.settle()
    assert caller.one().error == "wamp.error.unavailable"
    caller.call("p")
    cluster.settle()
    assert caller.one().error == "wamp.error.unavailable"
    cluster["b"].ledger.serve(True)
    assert called(callee) == []
    assert cluster["b"].counters["calls_held_in_vain"] == 2


def test_the_next_suspension_queues_calls_again(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    caller.call("p", Payload.of([1]))
    cluster.settle()
    cluster["b"].tick(HELD_S)
    cluster["b"].tick()
    cluster.settle()
    cluster["b"].ledger.serve(True)
    cluster["b"].ledger.serve(False)
    caller.call("p", Payload.of([2]))
    cluster.settle()
    cluster["b"].ledger.serve(True)
    assert called(callee) == [2]


@pytest.mark.limit("calls_held_bytes_max")  # the node stops reading from the peer that sent the last call
@pytest.mark.parametrize("serves_again", [True, False])
def test_a_node_that_overfills_the_queue_is_paused_until_the_queue_empties(
    serves_again: bool,
) -> None:
    cluster = Cluster("a", "b", limits=Limits(calls_held_bytes_max=10_000, call_wait_s=0))
    callee, caller = cluster["b"].join(), cluster["a"].join()
    callee.register("p")
    cluster.commit()
    callee.take()
    outbox = cluster["b"].outbox
    cluster["b"].ledger.serve(False)
    for size, pauses in ((5000, 0), (15_000, 1)):
        caller.call("p", Payload.of(["x" * size]))
        cluster.settle()
        assert caller.take() == [] and outbox.pauses == pauses
    assert cluster["b"].counters["calls_held"] == 2
    if serves_again:
        cluster["b"].ledger.serve(True)
        assert [len(text) for text in called(callee)] == [5000, 15_000]
    else:
        cluster["b"].tick(HELD_S)
        cluster.settle()
        assert [error.error for error in caller.take()] == ["wamp.error.unavailable"] * 2
        assert cluster["b"].counters["calls_held_in_vain"] == 2
    assert outbox.pauses == 0


@pytest.mark.limit("calls_held_bytes_max")
def test_the_overhead_of_queued_calls_counts_until_they_are_canceled() -> None:
    cluster = Cluster("a", "b", limits=Limits(calls_held_bytes_max=10_000, call_wait_s=0))
    callee, caller = cluster["b"].join(), cluster["a"].join()
    callee.register("p")
    cluster.commit()
    cluster["b"].ledger.serve(False)
    for _ in range(3):
        requests = [caller.call("p") for _ in range(10)]
        cluster.settle()
        assert not cluster["b"].outbox.pauses
        for request in requests:
            caller.cancel(request)
        cluster.settle()
    for _ in range(20):
        caller.call("p")
    cluster.settle()
    assert cluster["b"].outbox.pauses and cluster["b"].counters["calls_held"] == 50


@pytest.mark.parametrize("mode", ["skip", "killnowait", "kill"])
def test_a_canceled_call_is_not_delivered(cluster: Cluster, callee: Peer, mode: str) -> None:
    caller = cluster["a"].join()
    request = caller.call("p")
    cluster.settle()
    caller.cancel(request, mode=mode)
    cluster.settle()
    assert caller.one().error == "wamp.error.canceled"
    cluster["b"].ledger.serve(True)
    assert callee.take() == []


def test_a_call_is_not_delivered_after_its_caller_left(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    caller.call("p")
    cluster.settle()
    caller.client_handler.lost()
    cluster.settle()
    cluster["b"].ledger.serve(True)
    assert callee.take() == []


def test_calls_from_a_lost_node_are_not_delivered(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    caller.call("p")
    cluster.settle()
    cluster["b"].router.node_lost(cluster["a"].incarnation)
    cluster["b"].ledger.serve(True)
    assert callee.take() == []


def test_a_stopping_node_reports_queued_calls_as_not_delivered(cluster: Cluster, callee: Peer) -> None:
    caller = cluster["a"].join()
    caller.call("p")
    cluster.settle()
    cluster["b"].router.close()
    cluster.settle()
    cluster.die("b")
    assert caller.one().error == "wamp.error.unavailable"


def test_queued_calls_are_dropped_when_the_incarnation_ends(cluster: Cluster, callee: Peer) -> None:
    cluster["a"].join().call("p")
    cluster.settle()
    cluster["b"].router.fenced("this node had no contact to the cluster for too long")
    cluster["b"].ledger.serve(True)
    assert called(callee) == []


def test_a_paused_node_is_read_again_when_the_incarnation_ends() -> None:
    cluster = Cluster("a", "b", limits=Limits(calls_held_bytes_max=10_000, call_wait_s=0))
    cluster["b"].join().register("p")
    cluster.commit()
    cluster["b"].ledger.serve(False)
    cluster["a"].join().call("p", Payload.of(["x" * 15_000]))
    cluster.settle()
    assert cluster["b"].outbox.pauses == 1
    cluster["b"].router.fenced("this node had no contact to the cluster for too long")
    assert cluster["b"].outbox.pauses == 0


def test_a_call_with_another_callee_is_not_queued(cluster: Cluster) -> None:
    callees = [cluster[name].join() for name in "bc"]
    for callee in callees:
        callee.register("p", invoke="first")
        cluster.commit()
        callee.take()
    cluster["b"].ledger.serve(False)
    cluster["a"].join().call("p", Payload.of([1]))
    cluster.settle()
    assert [called(callee) for callee in callees] == [[], [1]]


def test_a_progressive_call_is_not_queued(cluster: Cluster) -> None:
    callee, caller = cluster["b"].join(features=EVERYTHING), cluster["a"].join(features=EVERYTHING)
    callee.register("p")
    cluster.commit()
    callee.take()
    cluster["b"].ledger.serve(False)
    caller.call("p", progress=True)
    cluster.settle()
    assert isinstance(caller.one(), Error)
