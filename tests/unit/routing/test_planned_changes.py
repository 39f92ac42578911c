"""A planned stop, a replaced callee and a migrating session lose no call and no message."""

from __future__ import annotations

import random
from unittest.mock import patch

import pytest

from tests.support.core import Cluster, Node, Reconnect
from tests.unit.routing.drains import ANSWER_S, drain, outcomes, serve
from tests.unit.routing.resuming import RULES, arrived, back, joined, may_return, moved
from tests.unit.routing.steps import number, numbers, registered, run
from wampha.errors import TooFast
from wampha.limits import RoleLimits
from wampha.messages.model import Error, Result, Welcome
from wampha.messages.payload import Payload
from wampha.routing.resume.resumption import RESUMED


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c", resumption=RULES, call_queue_max=100)


def random_step(cluster: Cluster, rng: random.Random) -> None:
    """Advance one link, or one node's log or clock."""
    node = rng.choice(list(cluster.nodes.values()))
    kind = rng.randrange(8)
    if kind == 0:
        node.ledger.commit()
    elif kind == 1:
        node.ledger.apply()
    elif kind == 2:
        node.ledger.claim(min(each.ledger.applied for each in cluster.nodes.values()))
    elif kind == 3:
        node.tick(0.005)
    elif wires := [wire for wire, messages in cluster.wires.items() if messages]:
        cluster.carry(*rng.choice(wires), 1)


# ---- a callee is replaced or migrates


@pytest.mark.slow
@pytest.mark.parametrize("migrates", [False, True])
@pytest.mark.parametrize("seed", range(12))
def test_queued_and_new_calls_reach_the_next_callee_in_order(cluster: Cluster, seed: int, migrates: bool) -> None:
    rng = random.Random(seed)
    old, caller = joined(cluster["a"]), cluster[rng.choice("abc")].join()
    registered(cluster, old, "p", concurrency=1)
    if migrates:
        old.client_handler.lost()
    for value in range(5):
        caller.call("p", number(value))
    run(cluster, 0.01)
    if migrates:
        new = back(cluster[rng.choice("bc")], old)
    else:
        new = cluster[rng.choice("abc")].join()
        new.register("p", concurrency=1, force_reregister=True)
    for value in range(5, 30):
        for _ in range(rng.randrange(12)):
            random_step(cluster, rng)
        caller.call("p", number(value))
    run(cluster, 0.5)
    served = [] if migrates else serve(old)
    for _ in range(30):
        served += serve(new)
        cluster.settle()
    assert served == list(range(30))
    assert set(outcomes(caller.take())) == set(served)


@pytest.mark.parametrize("seed", range(8))
def test_calls_stay_in_order_if_one_log_batch_replaces_two_procedures(cluster: Cluster, seed: int) -> None:
    rng = random.Random(seed)
    old, new, caller = (cluster[name].join() for name in "abc")
    for procedure in "pq":
        registered(cluster, old, procedure, concurrency=1)
    for value in range(5):
        caller.call("p", number(value))
    run(cluster, 0.01)
    for procedure in "pq":
        new.register(procedure, concurrency=1, force_reregister=True)
    for value in range(5, 30):
        for _ in range(rng.randrange(12)):
            random_step(cluster, rng)
        caller.call("p", number(value))
    run(cluster, 0.5)
    served = serve(old)
    for _ in range(30):
        served += serve(new)
        cluster.settle()
    assert served == list(range(30))


@pytest.mark.parametrize("seed", range(12))
def test_no_call_fails_if_callees_are_replaced_before_their_registered(cluster: Cluster, seed: int) -> None:
    rng = random.Random(seed)
    homes = rng.choices(list(cluster.nodes.values()), k=3)
    first, second, caller = (node.join() for node in homes)
    registered(cluster, first, "p")
    for value in range(30):
        for callee, node in zip((first, second), homes, strict=False):
            if all(local.session.id != callee.session for local in node.router._realms["realm1"].registrations):
                callee.register("p", force_reregister=True)
        for _ in range(rng.randrange(20)):
            random_step(cluster, rng)
        caller.call("p", number(value))
    run(cluster, 0.5)
    served = [serve(first), serve(second)]
    cluster.settle()
    assert served == [sorted(each) for each in served]
    assert set(outcomes(caller.take())) == set(range(30))


def test_a_callee_of_a_formerly_standalone_node_is_replaced_without_a_failed_call(cluster: Cluster) -> None:
    """Its registration id is higher than all that the cluster assigns. The new callee's node applies the log last."""
    old, new, caller = (node.join() for node in cluster.nodes.values())
    for offset in (1 << 31, 0):
        for node in cluster.nodes.values():
            node.ledger.machine.set_id_offset(offset)
        if offset:
            registered(cluster, old, "p")
    new.register("p", force_reregister=True)
    with patch.object(cluster["b"].ledger, "apply"):
        cluster["b"].ledger.commit()
    cluster["c"].ledger.apply()
    for value in range(2):
        caller.call("p", number(value))
    cluster.carry("c", "b", 1)
    cluster["b"].ledger.apply()
    run(cluster, 0.5)
    assert serve(new) == [0, 1]


def test_removing_a_callee_that_a_drain_has_removed_changes_nothing() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    registration = callee.registered("p")
    caller.call("p", number(1))
    drain(node)
    assert not node.router._realms["realm1"].registrations.remove(
        registration, callee.session, "wamp.error.unavailable"
    )
    serve(callee)
    node.run(0.1)
    assert outcomes(caller.take()) == [1]


def test_a_held_call_does_not_delay_calls_to_other_callees(cluster: Cluster) -> None:
    old, new, other, caller = (cluster[name].join() for name in "abbb")
    registered(cluster, old, "p")
    registered(cluster, other, "q")
    caller.call("p", number(1))
    cluster.hold("a")  # it never says whether it returns that call
    registered(cluster, new, "p", force_reregister=True)
    caller.call("p", number(2))
    caller.call("q", number(3))
    assert (serve(new), serve(other)) == ([], [3])
    run(cluster, 4.1)
    assert serve(new) == [2]


def test_a_call_does_not_overtake_one_that_waits_for_registered() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    callee.registered("q")
    node.ledger.claim()
    node.ledger.claim_at_once = False
    callee.register("p")
    caller.call("p", number(1))
    caller.call("q", number(2))
    node.ledger.claim()
    assert serve(callee) == [1, 2]


@pytest.mark.limit("_EARLY_BYTES_MAX")  # the calls that wait are rerouted
def test_the_calls_that_wait_for_registered_are_limited() -> None:
    node = Node()
    node.ledger.claim_at_once = False
    callee, caller = node.join(), node.join()
    callee.register("p")
    for value in range(3):
        caller.call("p", Payload.of([value, b"x" * 600_000]))
    node.run(0.1)
    assert [type(each) for each in caller.take()] == [Error, Error]
    node.ledger.claim()
    assert serve(callee) == [2]


# ---- a callee of a shared procedure is away


@pytest.mark.parametrize("caller_at", ["a", "b", "c"])
def test_a_shared_procedure_skips_a_detached_callee_until_it_resumes(cluster: Cluster, caller_at: str) -> None:
    away, other, caller = joined(cluster["a"]), joined(cluster["b"]), cluster[caller_at].join()
    for callee in (away, other):
        registered(cluster, callee, "p", invoke="first")
    away.client_handler.lost()
    caller.call("p", number(0))  # its node may not know yet
    run(cluster, 4.0)
    for value in (1, 2):
        caller.call("p", number(value))
    cluster.settle()
    assert serve(other) == [0, 1, 2]
    again = moved(cluster, "a", away)
    caller.call("p", number(3))
    cluster.settle()
    assert (again.opening[1:], serve(again)) == ([], [3])


def test_a_call_waits_for_the_first_of_its_detached_callees_to_resume(cluster: Cluster) -> None:
    first, second, caller = joined(cluster["a"]), joined(cluster["b"]), cluster["c"].join()
    for callee in (first, second):
        registered(cluster, callee, "p", invoke="first")
        callee.client_handler.lost()
    run(cluster)
    caller.call("p", number(1))
    run(cluster, 1.5)
    again = moved(cluster, "b", second)
    run(cluster, 1.1)
    assert serve(again, again.opening + again.take()) == [1]


# ---- a node stops


def test_a_drained_resumable_callee_finishes_its_calls_and_takes_new_ones_along(cluster: Cluster) -> None:
    callee, caller = joined(cluster["a"]), cluster["c"].join()
    registered(cluster, callee, "p")
    caller.call("p", number(1))
    cluster.settle()
    drain(cluster["a"])
    caller.call("p", number(2))
    run(cluster, 0.5)
    assert serve(callee) == [1]
    run(cluster)
    assert [type(each) for each in callee.take()] == [Reconnect]
    again = moved(cluster, "b", callee)
    assert serve(again, again.opening) == [2]
    cluster.settle()
    assert outcomes(caller.take()) == [1, 2]


def test_a_drained_resumable_caller_gets_all_results(cluster: Cluster) -> None:
    caller, callee = joined(cluster["a"]), cluster["c"].join()
    registered(cluster, callee, "p")
    caller.call("p", number(1))
    drain(cluster["a"])
    run(cluster, 0.5)
    serve(callee)
    run(cluster)
    assert [type(each) for each in caller.take()] == [Result, Reconnect]
    caller.call("p", number(2))  # sent before it noticed the close
    again = back(cluster["b"], caller)
    run(cluster, 0.5)
    serve(callee)
    assert outcomes(arrived(cluster, again).opening) == [2]


def test_a_busy_caller_gets_no_canceled_call() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    callee.registered("p")
    caller.call("p", number(1))
    node.router.session_manager._connections.pop(callee.client_handler)  # drain only the caller
    drain(node)
    first = callee.take()
    caller.call("p", number(2))
    serve(callee, first)
    node.run(0.1)
    caller.call("p", number(3))
    caller.call("wamp.nothing")  # the router still answers calls to its own procedures
    serve(callee)
    node.run(0.1)
    assert outcomes(caller.take()) == [1, "wamp.error.unavailable", "wamp.error.no_such_procedure", 2]
    assert caller.client.finished


def test_a_drained_callee_works_off_its_queue_and_the_calls_under_way(cluster: Cluster) -> None:
    callee, caller = cluster["a"].join(), cluster["c"].join()
    registered(cluster, callee, "p", concurrency=1)
    for value in range(3):
        caller.call("p", number(value))
    cluster.carry("c", "a", 2)
    drain(cluster["a"])
    for _ in range(3):
        run(cluster, 0.1)
        serve(callee)
    run(cluster, 0.1)
    assert outcomes(caller.take()) == [0, 1, 2]
    assert callee.client.finished


def test_a_drained_callee_keeps_a_late_queue_until_the_cluster_has_removed_it(cluster: Cluster) -> None:
    """The callers' nodes still list the callee, so they would choose it again for the returned calls."""
    callee, caller = cluster["a"].join(), cluster["c"].join()
    registered(cluster, callee, "p", concurrency=1)
    for value in range(2):
        caller.call("p", number(value))
    cluster.carry("c", "a", 2)
    cluster["a"].ledger.hold = True
    cluster["a"].drain(spread_s=0.0, answer_s=ANSWER_S, calls_s=2 * ANSWER_S, done=lambda: None)
    cluster["a"].run(1.5 * ANSWER_S)
    assert serve(callee) + serve(callee) == [0, 1]


def test_a_drain_lifts_the_rate_limit_for_input_that_outlasts_answer_s() -> None:
    node = Node(role_limits={"user": RoleLimits(session_messages_per_s=0.1, session_messages_burst=1)})
    peer = node.join()
    peer.publish("t")
    peer.client.input_waits = True
    drain(node)
    node.run(ANSWER_S - 0.1)
    with pytest.raises(TooFast):
        peer.publish("t")
    node.run(0.2)
    peer.publish("t")
    assert not peer.client.finished
    node.run(ANSWER_S)
    assert peer.client.finished
    assert "input_discarded" in [kind for kind, _ in node.audit]


def test_a_session_is_found_although_a_node_on_its_way_has_left() -> None:
    cluster = Cluster("a", "b", "c", "d", resumption=RULES)
    peer = joined(cluster["a"])
    for name in "bcd":
        peer = moved(cluster, name, peer)
    cluster.die("c")
    assert moved(cluster, "a", peer).session == peer.session


# ---- a client resumes while its earlier input waits


@pytest.mark.parametrize("at", ["a", "b"])
def test_resuming_waits_for_the_input_of_the_old_connection(cluster: Cluster, at: str) -> None:
    peer, reader = joined(cluster["a"]), cluster.subscribed("c", "t")
    peer.client.input_waits = True
    again = back(cluster[at], peer)
    run(cluster, 1.0)
    assert again.take() == []
    peer.publish("t", number(1), acknowledge=True)
    peer.client.input_waits = False
    assert [type(each).__name__ for each in arrived(cluster, again).opening] == ["Welcome", "Published"]
    assert peer.one().reason == RESUMED
    assert numbers(reader.take()) == [1]


@pytest.mark.limit("_RESUME_RETRIES_MAX")
def test_a_client_must_reconnect_if_its_earlier_input_takes_too_long(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    peer.client.input_waits = True
    again = back(cluster["a"], peer)
    cluster["a"].clock.advance(16.0)
    assert may_return(arrived(cluster, again))
    peer.client.input_waits = False
    run(cluster)
    assert peer.client.finished
    assert type(moved(cluster, "b", peer).opening[0]) is Welcome
