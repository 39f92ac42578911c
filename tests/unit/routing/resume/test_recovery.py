"""A valid token recovers the identity of a dead node's session, but none of its other state."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Peer, Reconnect
from tests.unit.routing.resuming import (
    GRACE_S,
    NO_GAP,
    RULES,
    arrived,
    at_rest,
    back,
    gap_of,
    joined,
    moved,
    refusal,
    token_of,
)
from tests.unit.routing.steps import number, numbers, registered, reported, run, subscribed
from wampha.messages.model import Welcome
from wampha.state.commands import Report
from wampha.state.session_updates import SESSION, Kill


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c", resumption=RULES, reports_sessions=True)


def lost(cluster: Cluster) -> Peer:
    """Open a session with a subscription and a registration at node a, then kill that node."""
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    registered(cluster, peer, "p")
    reported(cluster)
    peer.client_handler.lost()
    cluster.die("a")
    return peer


def revived(cluster: Cluster, name: str, peer: Peer, **options: str) -> Peer:
    again = back(cluster[name], peer, **options)
    reported(cluster)
    return arrived(cluster, again)


def test_a_recovered_session_keeps_its_identity_and_the_gap_reports_the_loss(cluster: Cluster) -> None:
    peer = lost(cluster)
    again = revived(cluster, "b", peer)
    (welcome,) = again.opening
    assert (type(welcome), welcome.session) == (Welcome, peer.session)
    details, before = welcome.details, peer.opening[0].details
    for name in ("authid", "authrole", "authmethod", "authprovider", "realm"):
        assert details[name] == before[name]
    assert (details["resumed"], details["resumable"]) == (True, True)
    assert details["resume_token"].startswith("b:")
    assert gap_of(again) == {**NO_GAP, "node_lost": True}
    assert cluster["b"].counters["sessions_revived"] == 1
    assert cluster["b"].router.sessions() == 1

    publisher = cluster["c"].join()
    publisher.publish("t", number(1))
    run(cluster, 0.01)
    assert again.take() == []
    subscribed(cluster, again, "t")
    registered(cluster, again, "p")
    publisher.publish("t", number(2))
    run(cluster, 0.01)
    assert numbers(again.take()) == [2]
    at_rest(cluster)


def test_a_recovered_session_can_detach_and_resume_again(cluster: Cluster) -> None:
    peer = revived(cluster, "b", lost(cluster))
    reported(cluster)
    peer.client_handler.lost()
    again = moved(cluster, "c", peer)
    assert again.session == peer.session
    assert gap_of(again) == NO_GAP
    reported(cluster)
    again.client_handler.lost()
    cluster.die("c")
    last = revived(cluster, "b", again)
    assert (last.session, gap_of(last)["node_lost"]) == (peer.session, True)


def test_only_the_latest_token_recovers_a_session_and_only_once(cluster: Cluster) -> None:
    first = joined(cluster["a"])
    reported(cluster)
    first.client_handler.lost()
    last = back(cluster["a"], first)
    last.subscribe("t")
    reported(cluster)
    cluster.die("a")
    last.client_handler.lost()
    last.session = first.session
    for token in (token_of(first), "a:" + "0" * 64, ""):
        assert refusal(revived(cluster, "b", last, token=token)) == "wamp.error.no_such_session"
    assert refusal(revived(cluster, "b", last, realm="realm2")) == "wamp.error.no_such_session"
    assert revived(cluster, "b", last).session == first.session
    for name in "bc":
        assert refusal(revived(cluster, name, last)) == "wamp.error.no_such_session"


@pytest.mark.parametrize("names", ["bc", "bb"])
def test_exactly_one_of_two_concurrent_recoveries_wins(cluster: Cluster, names: str) -> None:
    peer = lost(cluster)
    tries = [back(cluster[name], peer) for name in names]
    reported(cluster)
    kinds = sorted(type(arrived(cluster, each).opening[0]).__name__ for each in tries)
    assert kinds == ["Abort", "Welcome"]
    assert sum(node.router.sessions() for node in cluster.nodes.values()) == 1


def test_a_lost_session_expires_after_the_grace_period(cluster: Cluster) -> None:
    peer = lost(cluster)
    for node in cluster.nodes.values():
        node.clock.advance(GRACE_S + 1)
    assert refusal(revived(cluster, "b", peer)) == "wamp.error.no_such_session"


def test_a_client_that_leaves_during_recovery_can_resume_later(cluster: Cluster) -> None:
    peer = lost(cluster)
    gone = back(cluster["b"], peer)
    gone.client_handler.lost()
    reported(cluster)
    assert cluster["b"].router.session_manager.resumes.status()["sessions"] == 1
    assert revived(cluster, "b", peer).session == peer.session


def test_an_undecided_recovery_is_refused_temporarily(cluster: Cluster) -> None:
    peer = lost(cluster)
    again = back(cluster["b"], peer)
    for _ in range(3):
        cluster["b"].clock.advance(5.0)
        cluster["b"].router.ticked()
    assert isinstance(again.one(), Reconnect)
    reported(cluster)  # the Revive is applied after all, but its client has left
    assert len(cluster["c"].ledger.tables.session_table) == 0


def test_a_session_killed_during_recovery_stays_ended(cluster: Cluster) -> None:
    peer = lost(cluster)
    again = back(cluster["b"], peer)
    for node in cluster.nodes.values():
        node.tick()
    cluster["b"].ledger.commit()
    kill = Kill("realm1", SESSION, peer.session, 0, "wamp.close.killed", None)
    owner = cluster["c"].incarnation
    cluster.log.append(Report(owner, cluster["c"].ledger.tables.session_table.reported(owner).number + 1, (kill,)))
    assert refusal(arrived(cluster, again)) == "wamp.error.no_such_session"
    reported(cluster)
    assert not cluster["c"].ledger.tables.session_table.has(peer.session)


def test_a_session_that_cannot_be_resumed_dies_with_its_node(cluster: Cluster) -> None:
    peer = cluster["a"].join()
    reported(cluster)
    cluster.die("a")
    again = cluster["b"].join(resume_session=peer.session, resume_token="a:1")
    assert refusal(again) == "wamp.error.no_such_session"


def moved_to_b(cluster: Cluster) -> tuple[Peer, Peer]:
    """Move a session from node a to b, and return its old and its new client."""
    peer = joined(cluster["a"])
    reported(cluster)
    peer.client_handler.lost()
    again = moved(cluster, "b", peer)
    reported(cluster)
    return peer, again


def test_a_moved_session_is_lost_only_with_its_new_node(cluster: Cluster) -> None:
    peer, again = moved_to_b(cluster)
    cluster.die("a")
    assert [member.id for member in cluster["c"].ledger.tables.session_table] == [peer.session]
    again.client_handler.lost()
    cluster.die("b")
    assert revived(cluster, "c", again).session == peer.session


@pytest.mark.parametrize("name", ["a", "c"])
def test_a_late_resume_at_a_former_node_is_refused_for_good(cluster: Cluster, name: str) -> None:
    peer, again = moved_to_b(cluster)
    cluster.die("b")
    for node in cluster.nodes.values():
        node.clock.advance(GRACE_S + 1)
    token = token_of(again if name == "a" else peer)  # node c asks node a, if WELCOME of node b was lost
    late = back(cluster[name], peer, token)
    run(cluster, 2.5)
    assert refusal(arrived(cluster, late)) == "wamp.error.no_such_session"
