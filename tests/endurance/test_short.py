"""The short form of `make endurance`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.chaos.conftest import _permitted, namespaces_are_permitted  # noqa: F401 - fixtures
from tests.endurance.driver import Driver
from tests.endurance.scenarios.nodes import endurance

# The checks limit times, such as 10 s for a change of the node, and the run itself needs most of a core.
pytestmark = [pytest.mark.alone, pytest.mark.chaos, pytest.mark.javascript]


def test_all_features_keep_their_promises_through_a_restart_a_cut_a_deployment_and_a_kill(tmp_path: Path) -> None:
    driver = Driver(tmp_path, endurance(["restart", "cut", "deploy-copy", "kill"], election_timeout_s=2))
    verdict = driver.drive()  # with that timeout, a busy machine fences no node

    assert verdict.violations == []
    assert [fault.dead for fault in driver.run.faults] == [False, False, False, True]
    assert any(kind == "disconnected" for kind, _ in verdict.excused), "no fault has hit a client"
    assert all(verdict.checked.values()) and len(verdict.checked) > 20
