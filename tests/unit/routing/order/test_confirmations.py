"""A request is confirmed only when each node has acted on the log, or all serving nodes have it (rules 86, 87)."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from wampha.base.metrics import Counters
from wampha.errors import Unavailable
from wampha.routing.order.confirmations import AtIndex, Confirmations, LogWaits
from wampha.routing.queries.cluster_queries import QueryResult
from wampha.state.commands import Incarnation

A, B, C = (Incarnation(name, 1) for name in "abc")


class Asker:
    """Node a, which has applied index 5, while only index 4 is safe. It also stands in for the queries."""

    def __init__(self) -> None:
        self.is_serving = True
        self.is_full = False
        self.linked = {"b", "c"}
        self.done: list[str] = []
        tables = SimpleNamespace(up={A, B, C})
        self.ledger = SimpleNamespace(applied=5, safe=4, incarnation=A, tables=tables, serving=lambda: self.is_serving)
        ports = SimpleNamespace(
            ledger=self.ledger, node=SimpleNamespace(is_linked=self.linked.__contains__), counters=Counters()
        )
        self.waits = LogWaits(ports)
        self.confirmations = Confirmations(
            ports, cluster_queries=self, log_waits=self.waits, question=AtIndex, confirm=self.waits.when_applied
        )

    def answer_later(self, _kind: type, handler: Callable[..., None], answers: type) -> None:
        self.be_asked = handler

    def ask(self, _question: AtIndex, done: Callable[[QueryResult], None], *, nodes: list[Incarnation]) -> None:
        if self.is_full:
            raise Unavailable("too many queries")
        done(QueryResult(dict.fromkeys(nodes, True), ()))

    def note(self, name: str) -> Any:
        return lambda: self.done.append(name)

    def advance(self, index: int) -> None:
        self.ledger.applied = index
        self.ledger.safe = index
        self.waits.check()


@pytest.fixture
def node() -> Asker:
    return Asker()


def test_the_answers_of_all_nodes_are_enough(node: Asker) -> None:
    node.confirmations.ask([A, B, C], node.note("confirmed"))
    assert node.done == ["confirmed"]


@pytest.mark.parametrize("obstacle", ["no link", "too many queries"])
def test_a_node_that_cannot_be_asked_makes_the_request_wait_for_the_log(node: Asker, obstacle: str) -> None:
    if obstacle == "no link":
        node.linked.remove("c")
    else:
        node.is_full = True
    node.confirmations.ask([B, C], node.note("confirmed"))
    assert node.done == []
    node.advance(5)
    assert node.done == ["confirmed"]


def test_a_node_answers_once_it_has_reached_the_index(node: Asker) -> None:
    answers: list[bool] = []
    node.be_asked(AtIndex(6), answers.append)
    node.be_asked(AtIndex(7), answers.append)
    node.advance(6)
    assert answers == [True]


def test_an_index_is_not_safe_while_this_node_does_not_serve(node: Asker) -> None:
    node.waits.when_safe(5, node.note("safe"))
    node.is_serving = False
    node.advance(5)
    assert node.done == []
    node.is_serving = True
    node.waits.check()
    assert node.done == ["safe"]


def test_a_new_incarnation_runs_no_earlier_callback(node: Asker) -> None:
    node.waits.when_applied(6, node.note("applied"))
    node.waits.when_safe(6, node.note("safe"))
    node.waits.reset()
    node.advance(6)
    assert node.done == []
