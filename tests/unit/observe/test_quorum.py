"""Whether the cluster can decide anything, in a sentence for the command line and the page."""

from __future__ import annotations

from typing import Any

import pytest

from wampha.observe.quorum import absent_nodes, joining_nodes, no_quorum_reason


def status(*names: str, **changes: Any) -> dict[str, Any]:
    nodes = [{"name": name} for name in names]
    return {"cluster": "test", "leader": "a", "voters": ["a", "b", "c"], "missing": [], "nodes": nodes, **changes}


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (status("a", "b", "c"), None),
        (status("a", "b"), None),
        (status("a"), "2 of 3 voters are missing: nothing can be decided until a majority is back"),
        (status("a", "b", "c", leader=""), "nobody leads: nothing can be decided until somebody is elected"),
        (
            {**status(leader=""), "nodes": [{"name": "a", "links": {"b": {"up": True}, "c": {"up": False}}}]},
            "nobody leads: nothing can be decided until somebody is elected, for which c may have to be back",
        ),
        (status("a", cluster=None, voters=[], leader=""), None),
    ],
)
def test_it_is_said_when_nothing_can_be_decided(found: dict[str, Any], words: str | None) -> None:
    assert no_quorum_reason(found) == words


def test_who_runs_and_is_no_member_yet_is_not_missing() -> None:
    found = status("a", leader="", missing=["c"])
    found["nodes"][0]["links"] = {"b": {"up": True}, "c": {"up": True}}
    assert joining_nodes(found) == {"b"}
    assert "nobody leads" in str(no_quorum_reason(found)), "c runs, though it is another one than was asked"


def test_who_is_absent_is_named_once() -> None:
    assert absent_nodes(status("a", missing=["c", "d"])) == ["b", "c", "d"]
