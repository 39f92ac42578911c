"""Calls wait while their backend fails over, with real nodes. `tests/chaos/backend_failover.py` has the long form."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.chaos.backend_failover import trial_on
from tests.support.nodes import Cluster


@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_only_calls_that_were_sent_to_the_lost_node_fail(fresh_cluster: Callable[[], Cluster], fault: str) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        node.settings["limits"] = {"call_wait_s": 60}  # for a busy machine
    with trial_on(cluster, fault, per_s=100) as trial:
        trial.fail_over()
    assert not trial.report.violations
