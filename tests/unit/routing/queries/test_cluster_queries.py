"""Queries to other nodes: each ends within a timeout, and its result names the nodes that did not answer."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.support.core import Cluster
from wampha.errors import Unavailable
from wampha.limits import Limits
from wampha.messages.relayed import Query, QueryReply
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.state.commands import Down, Incarnation


class Square(Question, frozen=True, tag="Square"):
    number: int


class Newer(Question, frozen=True, tag="Newer"):
    """A question that only newer releases know."""


@pytest.fixture
def cluster() -> Cluster:
    return asking(Cluster("a", "b", "c"))


def asking(cluster: Cluster) -> Cluster:
    for name, node in cluster.nodes.items():
        node.router.cluster_queries.answer(Square, _squares(name), answers=tuple[str, int])
    return cluster


def _squares(name: str) -> Callable[[Square], tuple[str, int]]:
    return lambda question: (name, question.number**2)


def cluster_queries(cluster: Cluster, name: str = "a") -> ClusterQueries:
    return cluster[name].router.cluster_queries


def ask(cluster: Cluster, question: Question | None = None, **options: Any) -> list[QueryResult]:
    """Ask from node `a`. Return a list that receives the result."""
    told: list[QueryResult] = []
    cluster_queries(cluster).ask(question or Square(3), told.append, **options)
    return told


def kill(cluster: Cluster, name: str) -> None:
    node = cluster.nodes.pop(name)
    cluster.log.append(Down(node.incarnation, 1))
    for wire in [wire for wire in cluster.wires if name in wire]:
        del cluster.wires[wire]
    for other in cluster.nodes.values():
        other.ledger.apply()


@pytest.fixture(autouse=True)
def no_timer_is_left(cluster: Cluster) -> Iterator[None]:
    yield
    for node in cluster.nodes.values():
        node.router.cluster_queries.reset()
        assert node.clock.pending() == 0


def test_every_node_answers_once_and_answers_are_in_join_order(cluster: Cluster) -> None:
    told = ask(cluster)
    assert told == []
    cluster.carry("a", "c")
    cluster.carry("c", "a")
    assert told == []
    cluster.settle()
    (query_result,) = told
    assert list(query_result.answers.values()) == [("a", 9), ("b", 9), ("c", 9)]
    assert [peer.name for peer in query_result.answers] == ["a", "b", "c"]
    assert not query_result.partial
    assert cluster["a"].clock.pending() == 0
    assert cluster["a"].counters["gathers"] == 1


def test_a_standalone_node_answers_at_once() -> None:
    cluster = asking(Cluster("a"))
    (query_result,) = ask(cluster)
    assert list(query_result.answers.values()) == [("a", 9)]
    assert cluster["a"].clock.pending() == 0


def test_a_query_can_go_to_selected_nodes(cluster: Cluster) -> None:
    told = ask(cluster, nodes=[cluster["b"].incarnation])
    cluster.settle()
    assert list(told[0].answers.values()) == [("b", 9)]


@pytest.mark.limit("gather_timeout_s")  # the answer is partial and names the missing nodes
def test_a_node_that_answers_late_is_missing_and_its_answer_is_ignored(cluster: Cluster) -> None:
    told = ask(cluster)
    cluster.carry("a", "b")
    cluster.carry("b", "a")
    cluster["a"].clock.advance(2.0)
    assert (list(told[0].answers.values()), told[0].missing) == ([("a", 9), ("b", 9)], ("c",))
    assert told[0].partial
    assert cluster["a"].counters["gathers_partial"] == 1
    cluster.settle()
    assert len(told) == 1
    assert cluster["a"].counters["gathers_late"] == 1


def test_a_node_that_answered_while_this_node_was_paused_is_not_missing(cluster: Cluster) -> None:
    told = ask(cluster)
    cluster["a"].clock.stand_still(60.0)
    cluster.settle()
    assert (len(told[0].answers), told[0].missing) == (3, ())


def test_an_unreachable_node_is_missing_at_once(cluster: Cluster) -> None:
    cluster["a"].outbox.network = lambda peer, relayed: False
    assert ask(cluster)[0].missing == ("b", "c")


def test_a_partitioned_node_is_missing_and_a_dead_one_is_not(cluster: Cluster) -> None:
    told = ask(cluster)
    cluster.carry("a", "b")
    cluster.carry("b", "a")
    kill(cluster, "c")
    assert (len(told[0].answers), told[0].missing) == (2, ())
    told = ask(cluster)
    cluster["a"].router.node_lost(cluster["b"].incarnation)
    assert (len(told[0].answers), told[0].missing) == (1, ("b",))


def test_a_snapshot_without_the_node_ends_the_waiting_for_it(cluster: Cluster) -> None:
    told = ask(cluster)
    cluster.log.append(Down(cluster["b"].incarnation, 1))
    cluster["c"].ledger.apply()
    cluster["a"].ledger.install(cluster["c"].ledger.machine, cluster["c"].ledger.applied)
    cluster.carry("a", "c")
    cluster.carry("c", "a")
    assert [peer.name for peer in told[0].answers] == ["a", "c"]
    assert not told[0].partial


def test_a_question_that_a_node_does_not_know_leaves_it_out_and_harms_no_link(cluster: Cluster) -> None:
    for name in "ab":
        cluster_queries(cluster, name).answer(Newer, lambda _: True, answers=bool)
    told = ask(cluster, Newer())
    cluster.settle()
    assert (list(told[0].answers.values()), told[0].missing) == ([True, True], ("c",))
    assert cluster["c"].counters["gathers_unanswerable"] == 1


@pytest.mark.parametrize("answer", [b"", b"\xc1", b"\x05", b"\x92\x01\x01", b"\x91" * 2000])
def test_a_malformed_answer_counts_as_missing(cluster: Cluster, answer: bytes) -> None:
    told = ask(cluster)
    number = cluster.wires["a", "b"][-1][2].number
    cluster["a"].router.relayed(cluster["b"].incarnation, QueryReply(number, answer))
    cluster["a"].clock.advance(2.0)
    assert told[0].missing == ("b", "c")


@pytest.mark.parametrize(
    "question", [b"", b"\xc1", b"\x91\xa8_Unheard", b"\x91\xa6Square", b"\x91\xa6\xff\xfe\xa6are", b"\x91" * 2000]
)
def test_a_malformed_question_gets_an_empty_reply(cluster: Cluster, question: bytes) -> None:
    cluster["b"].router.relayed(cluster["a"].incarnation, Query(1, question))
    assert cluster.wires["b", "a"].pop()[2] == QueryReply(1, None)


@pytest.mark.limit("gather_answer_bytes_max")  # the answer is partial and names the missing nodes
def test_an_oversized_answer_is_not_sent() -> None:
    cluster = Cluster("a", "b", limits=Limits(gather_answer_bytes_max=1024))
    for name, length in (("a", 5000), ("b", 1021)):
        cluster_queries(cluster, name).answer(Newer, lambda _, length=length: "x" * length, answers=str)
    query_result = []
    for name in "ab":
        cluster_queries(cluster, name).ask(Newer(), query_result.append)
        cluster.settle()
    assert [each.missing for each in query_result] == [(), ("a",)]
    assert cluster["a"].counters["gathers_unanswerable"] == 1


def test_a_node_with_a_full_queue_gets_an_empty_reply() -> None:
    cluster = asking(Cluster("a", "b"))
    b = cluster["b"]
    b.outbox.behind[cluster["a"].incarnation] = None
    query_result = ask(cluster)
    cluster.settle()
    assert [each.missing for each in query_result] == [("b",)]
    assert b.counters["gathers_unanswerable"] == 1


@pytest.mark.limit("gathers_max")  # ERROR unavailable
def test_open_questions_are_limited() -> None:
    cluster = asking(Cluster("a", "b", limits=Limits(gathers_max=2)))
    first, second = ask(cluster), ask(cluster)
    with pytest.raises(Unavailable):
        ask(cluster)
    assert cluster["a"].counters["gathers_refused"] == 1
    cluster.settle()
    assert first
    assert second
    ask(cluster)
    cluster.settle()


@pytest.mark.parametrize("end", ["fenced", "close"])
def test_no_result_is_delivered_after_the_incarnation_ends(cluster: Cluster, end: str) -> None:
    told = ask(cluster)
    router = cluster["a"].router
    router.fenced("dead") if end == "fenced" else router.close()
    assert cluster["a"].clock.pending() == 0
    cluster.settle()
    assert told == []


def test_the_result_of_a_lost_node_may_stop_this_one(cluster: Cluster) -> None:
    queries, lost = cluster_queries(cluster), cluster["b"].incarnation
    queries.ask(Square(1), lambda _: queries.stop(), nodes=[lost])
    told = ask(cluster, nodes=[lost])
    queries.node_lost(lost)
    assert told == []


def test_a_node_that_has_stopped_awaits_no_answer(cluster: Cluster) -> None:
    cluster["a"].router.close()
    told = ask(cluster)
    assert cluster["a"].clock.pending() == 0
    cluster.settle()
    assert told == []


def test_an_answer_from_a_node_that_was_not_asked_is_ignored(cluster: Cluster) -> None:
    told = ask(cluster, nodes=[cluster["b"].incarnation])
    number = cluster.wires["a", "b"][-1][2].number
    for source in (cluster["c"].incarnation, Incarnation("b", 1)):
        cluster["a"].router.relayed(source, QueryReply(number, b"\x92\xa1x\x01"))
    cluster.settle()
    assert list(told[0].answers.values()) == [("b", 9)]


def test_a_frequent_query_gets_its_timer_only_at_the_next_tick(cluster: Cluster) -> None:
    prompt = ask(cluster, is_frequent=True)
    assert cluster["a"].clock.pending() == 0
    cluster.settle()
    late = ask(cluster, is_frequent=True)
    cluster["a"].router.ticked()
    cluster["a"].clock.advance(2.0)
    assert [result.missing for result in (*prompt, *late)] == [(), ("b", "c")]


def test_a_reset_forgets_a_frequent_query_that_has_no_timer_yet(cluster: Cluster) -> None:
    results = ask(cluster, is_frequent=True)
    queries = cluster_queries(cluster)
    queries.reset()
    queries.ticked()
    assert cluster["a"].clock.pending() == 0 and not results
