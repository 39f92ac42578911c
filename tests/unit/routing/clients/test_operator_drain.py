"""An operator drains a node that keeps running, and takes it back."""

from __future__ import annotations

import pytest

from tests.support import core
from tests.support.core import Cluster, Node, Peer, Reconnect, auth_for
from tests.unit.routing.drains import drain, outcomes, serve
from tests.unit.routing.resuming import RULES, back, joined, moved
from tests.unit.routing.steps import number, registered, run
from wampha.limits import RoleLimits
from wampha.routing.clients.drain import LINGER_S
from wampha.routing.sessions.end_reasons import DRAINED


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Three nodes. Clients come through a listener of node a."""
    limits = {"user": RoleLimits(session_messages_per_s=1000)}
    cluster = Cluster("a", "b", "c", resumption=RULES, role_limits=limits)
    listener = auth_for("user")
    cluster["a"].listener_auths.append(listener)
    monkeypatch.setattr(core, "auth_for", lambda _: listener)
    return cluster


def drain_clients(node: Node) -> None:
    node.router.session_manager.drain_clients(spread_s=10.0, answer_s=1.0)


def connected(peers: list[Peer]) -> int:
    return sum(peer.client_handler.established for peer in peers)


def test_taking_back_ends_the_drain_and_admits_clients_again(cluster: Cluster) -> None:
    node = cluster["a"]
    peers = [node.join() for _ in range(100)]
    hosted = node.router.connected(core.RecorderClient(), auth_for("user"))  # not from a listener, like a component
    hosted.receive(core.hello())
    drain_clients(node)
    node.run(0.3)
    assert peers[0].take() == [Reconnect(DRAINED.message or "", True)]
    assert not node.join().session
    node.router.session_manager.take_back()
    staying = connected(peers)
    node.run(2)
    assert 0 < connected(peers) == staying < 100
    assert node.join().session
    drain_clients(node)
    node.run(2)
    assert connected(peers) == 0 and hosted.established


def test_a_session_that_resumes_after_the_take_back_gets_its_calls_and_rate_limit(cluster: Cluster) -> None:
    node = cluster["a"]
    callee, caller = joined(node), cluster["c"].join()
    registered(cluster, callee, "p")
    drain_clients(node)
    caller.call("p", number(1))
    run(cluster, 0.5)
    assert not back(node, callee).session
    node.router.session_manager.take_back()
    again = back(node, callee)
    caller.call("p", number(2))
    run(cluster, 0.2)
    assert serve(again, [*again.opening, *again.take()]) == [1, 2]
    session = again.client_handler.session
    assert session is not None and session.departure is None and session.rate_limiter is not None


def test_a_stop_during_a_drain_loses_no_postponed_call(cluster: Cluster) -> None:
    callee, caller = joined(cluster["a"]), cluster["c"].join()
    registered(cluster, callee, "p")
    caller.call("p", number(1))
    cluster.settle()
    drain_clients(cluster["a"])
    caller.call("p", number(2))
    run(cluster, 0.2)
    drain(cluster["a"])
    assert serve(callee) == [1]
    run(cluster)
    again = moved(cluster, "b", callee)
    assert serve(again, again.opening) == [2]
    cluster.settle()
    assert outcomes(caller.take()) == [1, 2]


@pytest.mark.parametrize("taken_back", [True, False])
def test_shared_calls_do_not_wait_for_a_drained_callee_that_stays_away(cluster: Cluster, taken_back: bool) -> None:
    away, other, caller = joined(cluster["a"]), joined(cluster["b"]), cluster["c"].join()
    for callee in (away, other):
        registered(cluster, callee, "p", invoke="first")
    caller.call("p", number(1))
    drain_clients(cluster["a"])
    if taken_back:
        cluster["a"].router.session_manager.take_back()
    run(cluster, 1.0)
    assert serve(other) == []  # the drained callee may resume in a moment
    run(cluster, LINGER_S + 1.5)
    assert serve(other) == [1]


def test_the_audit_log_names_the_drain_as_the_reason_for_detaching(cluster: Cluster) -> None:
    node = cluster["a"]
    peer = joined(node)
    drain_clients(node)
    run(cluster, 0.2)
    peer.client_handler.lost()
    assert [fields["message"] for event, fields in node.audit if event == "detached"] == [DRAINED.message]


def test_a_watcher_learns_of_the_sessions_that_the_drain_closes(cluster: Cluster) -> None:
    node = cluster["a"]
    closed: list[str] = []
    node.router.session_manager.close_watchers.append(lambda _, audit: closed.append(audit))
    node.join()
    drain_clients(node)
    node.run(2)
    assert closed == ["sent_away"]
