"""A site that never returns stops neither the hub's publishers nor its other sites (G25)."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.integration.uplinks.fleets import ROUNDS, ROUNDS_IN_LIMIT, running_fleet
from tests.released.checkout import Checkout

SITES = int(os.environ.get("UPLINK_SITES", "100"))


@pytest.mark.long("make release-check")
def test_a_hub_with_workers_refuses_no_publisher(tmp_path: Path) -> None:
    with running_fleet(tmp_path, SITES, Checkout()) as fleet:
        waiting = fleet.at_hub(f"orders.{fleet.absent}.n")
        for _ in range(ROUNDS_IN_LIMIT * 3 // 2):
            fleet.pass_round()
        assert set(waiting.arrived()) >= set(range(1, fleet.rounds)), "`limit` has dropped waiting commands"
        while fleet.rounds <= ROUNDS:
            fleet.pass_round()
        fleet.check()
        kept = waiting.arrived()
        print(f"{SITES} sites, {fleet.rounds} rounds; the hub keeps {len(kept)} commands of the absent site")
        assert kept[0] > 1, "the history never filled"
        assert kept == list(range(kept[0], fleet.rounds))
