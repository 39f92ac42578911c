"""Inboxes keep their promise under faults (`inboxes/`). `make test-inboxes` runs more seeds, and all wrong variants."""

from __future__ import annotations

import pytest

from tests.simulation.inboxes.mutants import MUTANTS, run
from tests.simulation.marks import RECORDED


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "kind"), [(0, "overflow"), (1, "restarts"), (2, "power")])
def test_no_acknowledged_message_is_lost_uncounted(seed: int, kind: str) -> None:
    faults, counts = run(seed, kind)
    assert not faults and counts["owed"] > 50


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize("wrong", ["will-not-queued", "seat-not-returned"])
def test_a_wrong_variant_is_noticed(wrong: str) -> None:
    assert any(run(seed, MUTANTS[wrong][0], wrong)[0] for seed in range(20))
