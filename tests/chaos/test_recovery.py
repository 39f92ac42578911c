"""The short form of `make faults ONLY=recovery`."""

from __future__ import annotations

from pathlib import Path

from tests.endurance.driver import Driver
from tests.endurance.scenario import small
from tests.endurance.scenarios.nodes import recovery


def test_followers_miss_nothing_in_a_failover_and_continue_after_a_kill_of_all_nodes(tmp_path: Path) -> None:
    faults, stop, *_ = recovery(small)
    (feeds,) = stop.workloads
    driver = Driver(tmp_path, stop)
    with driver.running():
        assert all(map(driver.inject, faults.steps))
        before = feeds.findings("feed.last")
        assert (before.violations, sum(before.missed.values())) == ([], 0)
        assert before.reconnects > 0
        assert all(map(driver.inject, stop.steps))
    assert driver.verdict.violations == []
