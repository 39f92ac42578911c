"""Random faults lose no stored event in silence, double or reorder none, and repeat or forget no call."""

from __future__ import annotations

import os
from collections import Counter
from itertools import cycle, islice
from pathlib import Path

import pytest

from tests.integration.uplinks.fault_run import FaultRun, run_faults

SEED = int(os.environ.get("UPLINK_SEED", "1"))
FAULTS = int(os.environ.get("UPLINK_FAULTS", "200"))
MIX = {  # of 20 faults
    "cut": 5,
    "silent line": 2,
    "kill of the uplink's process": 2,
    "kill at the hub": 3,
    "kill at the edge": 2,
    "planned stop at the hub": 2,
    "planned stop at the edge": 2,
    "restore of the hub": 1,
    "restore of the edge": 1,
}


def check(run: FaultRun) -> None:
    print(dict(run.injected))
    for direction, ledger in run.ledgers.items():
        print(direction, ledger.figures())
    for direction, calls in run.calls.items():
        print(direction, dict(calls.outcomes))
    for ledger in run.ledgers.values():
        figures = ledger.figures()
        assert (figures["lost"], figures["doubled"], figures["reordered"]) == (0, 0, 0)
    for calls in run.calls.values():
        assert max(calls.runs.values()) == 1
        assert not calls.outcomes["unanswered"]
        assert not calls.outcomes["wrong result"]


def test_a_few_faults(tmp_path: Path) -> None:
    check(run_faults(tmp_path, ["cut", "kill at the hub", "restore of the edge"], seed=SEED))


@pytest.mark.long("make release-check")
@pytest.mark.parametrize("size", [1, 3])
def test_many_faults(tmp_path: Path, size: int) -> None:
    check(run_faults(tmp_path, list(islice(cycle(Counter(MIX).elements()), FAULTS)), seed=SEED, size=size))
