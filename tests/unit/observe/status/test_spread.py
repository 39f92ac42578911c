"""The status says when one node has nearly all clients, or nearly none."""

from __future__ import annotations

from typing import Any

import pytest

from wampha.observe.status.health import cluster_notes


@pytest.mark.parametrize(
    ("counts", "named"),
    [
        ([0, 50, 0], ["n1"]),
        ([0, 49, 0], []),
        ([81, 10, 9], ["n0"]),
        ([80, 10, 10], []),
        ([188, 112, 0], []),  # after a rolling restart
        ([500], []),
        ([500, None, None], []),  # the others are not ready
    ],
)
def test_a_very_uneven_spread_is_a_note(counts: list[int | None], named: list[str]) -> None:
    nodes = [{"name": f"n{at}", "ready": each is not None, "connections": each or 0} for at, each in enumerate(counts)]
    status: Any = {"nodes": nodes}
    assert [note["node"] for note in cluster_notes(status) if note["kind"] == "clients_uneven"] == named


ADDED = {"role": "observer", "has_listeners": True, "has_remote_clients": False, "has_seen_local_client": False}
SIDECAR = {**ADDED, "has_seen_local_client": True}
SHORT_OF_MEMORY = {"problems": [{"kind": "memory_full", "message": "rejecting new clients", "subject": None}]}


@pytest.mark.parametrize(
    ("counts", "last", "is_noted"),
    [
        ([90, 90, 0], {}, True),
        ([188, 112, 0], {}, True),
        ([140, 136, 24], {}, True),
        ([140, 135, 25], {}, False),
        ([30, 30, 0], {}, True),
        ([30, 29, 0], {}, False),
        ([49, 0], {}, False),
        ([40, 40, 40, 0], ADDED, True),
        ([40, 40, 40, 2], SIDECAR, False),
        ([40, 40, 40, 0], SIDECAR, False),  # its application restarts
        ([500, 1], SIDECAR, False),
        ([40, 40, 40, 2], {**SIDECAR, "has_remote_clients": True}, True),
        ([90, 90, 2], {**SIDECAR, "role": "voter"}, True),
        ([90, 90, 0], {"has_listeners": False}, False),
        ([90, 90, 0], {"ready": False}, False),
        ([90, 90, 5], {"full": "connections"}, False),
        ([90, 90, 5], SHORT_OF_MEMORY, False),
        ([140, 135, 25], {"workers": 2}, True),
    ],
)
def test_a_nearly_empty_node_is_a_note(counts: list[int], last: dict[str, Any], is_noted: bool) -> None:
    nodes = [{"name": f"n{at}", "ready": True, "connections": each} for at, each in enumerate(counts)]
    nodes[-1] |= {**last, "name": "last"}
    status: Any = {"nodes": nodes}
    notes = [(note["node"], note["kind"]) for note in cluster_notes(status) if "`wampha rebalance`" in note["message"]]
    assert notes == ([("last", "node_nearly_empty")] if is_noted else [])


@pytest.mark.parametrize("counts", [[90, 80, 0], [90, 0, 0]])
def test_a_note_advises_a_rebalance(counts: list[int]) -> None:
    nodes = [{"name": f"n{at}", "ready": True, "connections": each} for at, each in enumerate(counts)]
    status: Any = {"nodes": nodes}
    assert any("run `wampha rebalance`" in note["message"] for note in cluster_notes(status))
