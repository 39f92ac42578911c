"""The small size of `make faults ONLY=backups`."""

from __future__ import annotations

from pathlib import Path

from tests.endurance.driver import Driver
from tests.endurance.scenario import small
from tests.endurance.scenarios.stored import backups


def test_a_cluster_is_backed_up_under_load_erased_and_restored(tmp_path: Path) -> None:
    (row,) = backups(small)
    assert Driver(tmp_path, row).drive().violations == []
