"""Random faults lose or double no stored event outside G25, reorder none, and repeat or forget no call.

After each fault, both sites have the retained values that protocol rule 644 gives.
"""

from __future__ import annotations

import os
from collections import Counter
from itertools import cycle, islice
from pathlib import Path

import pytest

from tests.integration.uplinks.fault_run import FaultRun, run_faults
from tests.released.checkout import Checkout
from tests.support.releases import COMMITS

SEED = int(os.environ.get("UPLINK_SEED", "1"))
FAULTS = int(os.environ.get("UPLINK_FAULTS", "200"))
RELEASE = os.environ.get("UPLINK_RELEASE")  # such as 0.16.0, on which the run must fail
MIX = {  # of 25 faults
    "cut": 4,
    "silent line": 1,
    "kill of the uplink's process": 2,
    "kill at the hub": 2,
    "kill at the edge": 2,
    "planned stop at the hub": 1,
    "planned stop at the edge": 1,
    "full history at the hub": 1,
    "full history at the edge": 2,
    "refusal of exports": 1,
    "refusal of imports": 1,
    "full store at the hub": 1,
    "full store at the edge": 1,
    "restore of the hub": 1,
    "restore of a busy hub": 1,
    "restore of the edge": 1,
    "new box at the hub": 1,
    "new box at the edge": 1,
}


@pytest.fixture
def code(tmp_path: Path) -> Checkout:
    return Checkout.of(COMMITS[RELEASE], tmp_path / "release") if RELEASE else Checkout()


def check(run: FaultRun) -> None:
    print(dict(run.injected))
    print("retained values", dict(run.values.changes))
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


def test_a_few_faults(tmp_path: Path, code: Checkout) -> None:
    names = ["full history at the edge", "kill at the hub", "restore of the hub"]
    check(run_faults(tmp_path, names, seed=SEED, code=code))


@pytest.mark.long("make release-check")
@pytest.mark.parametrize("size", [1, 3])
def test_many_faults(tmp_path: Path, code: Checkout, size: int) -> None:
    names = list(islice(cycle(Counter(MIX).elements()), FAULTS))
    check(run_faults(tmp_path, names, seed=SEED, code=code, size=size))
