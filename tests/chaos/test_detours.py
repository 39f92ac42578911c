"""A cut link costs no message and no session. `make faults ONLY=detours` has all cases, and measures them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.endurance.driver import Driver
from tests.endurance.scenario import small
from tests.endurance.scenarios.nodes import detours


@pytest.mark.fault(8)
def test_a_cut_link_to_the_leader_loses_nothing_with_tls(tmp_path: Path) -> None:
    (row,) = (row for row in detours(small) if "TLS" in row.title)
    assert Driver(tmp_path, row).drive().violations == []
