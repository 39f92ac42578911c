"""A node learns whether all members have finished their publications so far (protocol rule 561)."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from wampha.routing.clients.earlier_publications import EarlierPublications
from wampha.routing.queries.cluster_queries import QueryResult
from wampha.state.commands import Incarnation

A = Incarnation("a", 1)
B = Incarnation("b", 1)


@pytest.mark.parametrize(
    ("result", "have_finished"),
    [
        (QueryResult({A: True, B: True}, ()), True),
        (QueryResult({A: True, B: False}, ()), False),
        (QueryResult({A: True}, ("b",)), False),
    ],
    ids=["all", "one is late", "one is silent"],
)
def test_each_member_must_have_finished(result: QueryResult, have_finished: bool) -> None:
    queries = SimpleNamespace(answer_later=lambda *_, **__: None, ask=lambda _, done, **__: done(result))
    publications = EarlierPublications(SimpleNamespace(clock=None), queries, realms={}, pipelines=None)
    answers: list[bool] = []
    publications.wait(answers.append)
    assert answers == [have_finished]
