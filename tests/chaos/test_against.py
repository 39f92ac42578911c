"""The comparison of two releases runs the right code on each side."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import cast

import pytest

from tests.chaos.against import Side, idle, reports, started, table, without_goals
from tests.chaos.kills import Found
from tests.chaos.nemesis import Nemesis
from tests.support.releases import FIRST, unpacked


def test_nodes_run_the_code_that_they_were_given(tmp_path: Path) -> None:
    code = unpacked(FIRST, tmp_path / "code")
    with contextlib.ExitStack() as stack:
        earlier = started(stack, tmp_path / "earlier", FIRST, FIRST, code)
        idle([earlier], 0.5, settle_s=0.0)
        assert len(earlier.idle_s) == 3
        earlier.version = "another"
        with pytest.raises(AssertionError, match=f"runs wampha-{FIRST}"):
            earlier.check()


@pytest.mark.needs_no_hosts
def test_the_results_of_both_releases_are_shown_side_by_side() -> None:
    sides = [Side(name, name, cast(Nemesis, None)) for name in ("old", "new")]
    for side, seconds in zip(sides, (1.5, 0.5), strict=True):
        side.idle_s = [seconds, seconds, seconds]
        side.found["leader"] = Found([seconds], [], [0.1], [1.0], [2 * seconds], events=10, lost=1)
    old, new = (reports(side, 60) for side in sides)
    rows = table(["old", "new"], [old, new]).splitlines()
    assert rows[0] == "| | old | new |"
    assert "| idle: CPU time of an idle node in 60 s, mean of 3 | 1.5 s | 0.5 s |" in rows
    assert "| leader: RESULT of a callee that has come back elsewhere, worst of 1 | 3 s | 1 s |" in rows
    assert new[1].violations
    assert not without_goals(old[1]).violations
