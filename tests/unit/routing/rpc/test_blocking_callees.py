"""A conflicting REGISTER probes the current callees on any node, and only disconnected ones lose the procedure."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Cluster, Node, Peer
from wampha.messages.model import Error, Registered
from wampha.routing.rpc.blocking_callees import KeptCallees
from wampha.routing.rules.realm_rules import ResumptionRules

TAKEN = "wamp.error.procedure_already_exists"


def holder(cluster: Cluster, node: str = "b", *procedures: str, **options: Any) -> Peer:
    """Join a callee that registers procedures (`p`). The test decides the result of its probes."""
    peer = cluster[node].join()
    for procedure in procedures or ("p",):
        peer.register(procedure, **options)
    cluster.settle()
    assert all(isinstance(each, Registered) for each in peer.take())
    peer.client.examined = []
    return peer


def finish_probes(cluster: Cluster, peer: Peer, *, answers: bool) -> None:
    """Finish the callee's probes: it either answers or loses its connection."""
    if not answers:
        peer.client_leaves()
    asked, peer.client.examined = peer.client.examined, []
    assert asked
    for told in asked:
        told(answers)
    cluster.settle()


def contender(cluster: Cluster, node: str, procedure: str = "p", **options: Any) -> Peer:
    """Join a client that tries to register a taken procedure."""
    peer = cluster[node].join()
    peer.register(procedure, **options)
    cluster.settle()
    return peer


@pytest.mark.parametrize("node", ["a", "b"])
def test_a_disconnected_callee_loses_its_procedure_at_once(cluster: Cluster, node: str) -> None:
    lost, again = holder(cluster), contender(cluster, node)
    assert again.take() == []
    finish_probes(cluster, lost, answers=False)
    assert isinstance(again.one(), Registered)
    caller = cluster["c"].join()
    caller.call("p")
    cluster.settle()
    assert len(again.take()) == 1


@pytest.mark.parametrize("node", ["a", "b"])
def test_a_callee_that_answers_the_probe_keeps_its_procedure(cluster: Cluster, node: str) -> None:
    busy, other = holder(cluster), contender(cluster, node)
    finish_probes(cluster, busy, answers=True)
    assert other.one().error == TAKEN
    assert cluster["b"].router._sessions[busy.session].registrations


def test_only_the_first_conflicting_register_on_each_node_causes_a_probe(cluster: Cluster) -> None:
    lost = holder(cluster)
    wanted = [contender(cluster, node) for node in "abc" for _ in range(50)]
    refused = [peer.one().error for peer in wanted if peer.client.sent]
    assert refused == [TAKEN] * 147
    assert len(lost.client.examined or ()) == 3
    finish_probes(cluster, lost, answers=False)
    answers = [peer.one() for peer in wanted if peer.client.sent]
    assert sorted(type(each).__name__ for each in answers) == ["Error", "Error", "Registered"]


@pytest.mark.limit("_QUESTIONS_MAX", "_ASKED_CALLEES_MAX")
def test_a_client_regains_all_its_procedures_with_few_requests(cluster: Cluster) -> None:
    names = [f"p{number}" for number in range(200)]
    lost, again = holder(cluster, "b", *names), cluster["a"].join()
    for name in names:
        again.register(name)
    cluster.settle()
    cluster["a"].clock.advance(0.1)
    cluster.settle()
    assert cluster["a"].counters["gathers"] <= 20
    finish_probes(cluster, lost, answers=False)
    assert [type(each) for each in again.take()] == [Registered] * 200


def test_a_callee_that_leaves_during_the_probe_frees_its_procedure(cluster: Cluster) -> None:
    leaver, again = holder(cluster), contender(cluster, "a")
    leaver.goodbye()
    finish_probes(cluster, leaver, answers=True)
    assert isinstance(again.one(), Registered)


def test_a_client_that_leaves_during_the_probe_leaves_no_state(cluster: Cluster) -> None:
    lost, gone = holder(cluster), contender(cluster, "a")
    gone.client_leaves()
    finish_probes(cluster, lost, answers=False)
    assert gone.take() == []
    assert cluster["c"].ledger.tables.registration("realm1", "exact", "p") is None


def test_a_shared_procedure_is_kept_while_one_callee_is_connected(cluster: Cluster) -> None:
    lost, there = holder(cluster, "b", "p", invoke="first"), holder(cluster, "c", "p", invoke="first")
    single = contender(cluster, "a")
    finish_probes(cluster, lost, answers=False)
    finish_probes(cluster, there, answers=True)
    assert single.one().error == "wamp.error.procedure_exists_with_different_invocation_policy"
    single.register("p")
    cluster.settle()
    finish_probes(cluster, there, answers=False)
    assert isinstance(single.one(), Registered)


def test_sharing_or_forcing_causes_no_probe(cluster: Cluster) -> None:
    callee = holder(cluster, "b", "p", invoke="first")
    assert isinstance(contender(cluster, "a", invoke="first").one(), Registered)
    assert isinstance(contender(cluster, "a", force_reregister=True).one(), Registered)
    assert callee.client.examined == []


@pytest.mark.limit("_CALLEES_MAX")
def test_a_registration_with_many_callees_is_not_probed(cluster: Cluster) -> None:
    callees = [holder(cluster, "b", "p", invoke="first") for _ in range(9)]
    assert isinstance(contender(cluster, "a").one(), Error)
    assert [callee.client.examined for callee in callees] == [[]] * 9


def test_callees_on_an_older_node_are_assumed_to_be_connected(cluster: Cluster) -> None:
    lost = holder(cluster)
    del cluster["b"].router.cluster_queries._kinds[KeptCallees]
    assert contender(cluster, "a").one().error == TAKEN
    assert lost.client.examined == []


def test_a_probe_request_to_a_silent_node_times_out(cluster: Cluster) -> None:
    holder(cluster)
    cluster.hold("b")
    again = contender(cluster, "a")
    cluster["a"].clock.advance(1.9)
    assert again.take() == []
    cluster["a"].clock.advance(0.2)
    assert again.one().error == TAKEN


def test_a_detached_session_keeps_its_procedures() -> None:
    cluster = Cluster("a", "b", resumption=ResumptionRules(30.0, 1000, 10))
    lost = cluster["b"].join(resumable=True)
    lost.register("p")
    cluster.settle()
    lost.client.examined = []
    other = contender(cluster, "a")
    finish_probes(cluster, lost, answers=False)
    assert other.one().error == TAKEN
    other.register("p")
    cluster.settle()
    assert other.one().error == TAKEN
    cluster["b"].clock.advance(31.0)
    cluster.settle()
    assert isinstance(contender(cluster, "a").one(), Registered)


def test_a_node_probes_again_after_it_was_fenced_during_a_probe(cluster: Cluster) -> None:
    busy = holder(cluster)
    for _ in range(20):
        contender(cluster, "a", "p").client_leaves()
    a = cluster["a"]
    a.router.fenced("This node was cut off.")
    busy.client.examined = None
    assert a.router._clients.holders._questions == 0


def test_a_standalone_node_probes_callees_too(  # its ledger decides at once
) -> None:
    node = Node()
    lost = node.join()
    lost.registered("p")
    lost.client.examined = []
    again = node.join()
    again.register("p")
    assert again.take() == []
    lost.client_leaves()
    lost.client.examined[0](False)
    assert isinstance(again.one(), Registered)
