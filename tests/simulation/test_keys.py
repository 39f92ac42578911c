"""A key's earlier holder is offline before its next holder is online, whichever node or link fails (`keys.py`)."""

from __future__ import annotations

import pytest

from tests.simulation.keys import run
from tests.simulation.marks import RECORDED, recorded
from tests.support.seed_search import search
from wampha.state import apply_testaments


@pytest.mark.slow
@pytest.mark.parametrize("seed", [4, *recorded(109)])
def test_with_faults_each_testament_comes_once_and_before_the_next_holder(seed: int) -> None:
    counts = run(seed)
    assert counts["replaced"] > 10 and counts["offline"] > 10


@pytest.mark.release
@RECORDED
def test_testaments_that_are_meta_events_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_testaments, "_takes_log", lambda _: False)
    with pytest.raises(AssertionError, match="before a testament"):
        for seed in search(1, range(20)):
            run(seed)
