"""A rolling upgrade and a rollback while stored events flow.

The test restarts one node. `make faults ONLY=stored-upgrade` restarts all nodes.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.endurance.traffic import Traffic
from tests.endurance.watches.stored import BESIDE_UPGRADES
from tests.support.nodes import START_S, Cluster, eventually
from tests.support.releases import LAST, unpacked


def test_no_stored_event_is_lost_or_doubled_when_the_last_old_node_goes_and_returns(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    a, b, old = cluster = fresh_cluster()
    old.environment["PYTHONPATH"] = release = str(unpacked(LAST, tmp_path / "release"))
    cluster.start()
    for environment in ({}, {"PYTHONPATH": release}):
        with Traffic([a, b, old], BESIDE_UPGRADES, receivers=[a, b], stopping=[old]) as traffic:
            old.stop()
            old.environment.pop("PYTHONPATH", None)
            old.environment.update(environment)
            old.launch().wait_until_serving()
            eventually(lambda: old.status()["ready"], START_S, "readiness", old.log)
        assert traffic.violations == []
