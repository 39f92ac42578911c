"""The messages about a missing quorum or leader, for the command line and the dashboard."""

from __future__ import annotations

from typing import Any

import pytest

from wampha.observe.status.quorum import absent_nodes, joining_nodes, no_quorum_reason


def status(*names: str, **changes: Any) -> dict[str, Any]:
    nodes = [{"name": name} for name in names]
    return {"cluster": "test", "leader": "a", "voters": ["a", "b", "c"], "missing": [], "nodes": nodes, **changes}


@pytest.mark.parametrize(
    ("found", "message"),
    [
        (status("a", "b", "c"), None),
        (status("a", "b"), None),
        (status("a"), "2 of 3 voters are missing: the cluster has no quorum until a majority is back"),
        (
            status(nodes=[{"name": "a", "needs_all_voters": True}]),
            "2 of 3 voters are missing: a new cluster starts only when all run, and an existing one needs a majority",
        ),
        (status("a", "b", "c", leader=""), "no leader: the cluster cannot commit changes until one is elected"),
        (
            {**status(leader=""), "nodes": [{"name": "a", "links": {"b": {"up": True}, "c": {"up": False}}}]},
            "no leader: the cluster cannot commit changes until one is elected; the election may need c",
        ),
        (status("a", cluster=None, voters=[], leader=""), None),
    ],
)
def test_a_missing_quorum_or_leader_is_explained(found: dict[str, Any], message: str | None) -> None:
    assert no_quorum_reason(found) == message


def test_a_running_node_that_is_not_a_member_yet_is_not_missing() -> None:
    found = status("a", leader="", missing=["c"])
    found["nodes"][0]["links"] = {"b": {"up": True}, "c": {"up": True}}
    assert joining_nodes(found) == {"b"}
    assert "no leader" in str(no_quorum_reason(found)), "c runs, although as a new incarnation"


def test_each_absent_node_is_listed_once() -> None:
    assert absent_nodes(status("a", missing=["c", "d"])) == ["b", "c", "d"]
