"""The status says when one node has nearly all clients."""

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
