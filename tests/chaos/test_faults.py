"""Run the small sizes of the scenarios, and check the guarantees. `make faults` measures them.

These tests assert no timings, which would be meaningless on two shared cores.
"""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import pytest

from tests.chaos.probes import Acknowledgements, Publishes, Returns, Stream
from tests.endurance.cluster import faketime
from tests.endurance.driver import Driver
from tests.endurance.scenario import small
from tests.endurance.scenarios import SCENARIOS


def play(name: str, *cases: str, row: int = 0) -> None:
    """Run these cases of a scenario's row, or all of them. The logs stay if the test fails."""
    chosen, directory = list(SCENARIOS[name](small))[row], Path(tempfile.mkdtemp(prefix="wampha-endurance-"))
    driver = Driver(directory, chosen.only(*cases) if cases else chosen)
    assert driver.drive().violations == [], f"the logs are in {directory}"
    assert all(report.figures for report in driver.reports(name))
    shutil.rmtree(directory)


@pytest.fixture(autouse=True)
def coarse_timing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Probe less often, because no test here looks at the measured times."""
    for probe in (Publishes, Returns, Stream):
        monkeypatch.setattr(probe, "PAUSE_S", 0.05)
    monkeypatch.setattr(Acknowledgements, "PAUSE_S", 0.2)  # each round costs every node two log entries


@pytest.mark.fault(1, 2, 22, 40)
def test_nodes_are_killed_or_leave() -> None:
    play("kills")


def test_a_component_runs_on_one_node_at_a_time() -> None:
    play("components", "killed", "silent")


@pytest.mark.fault(2)
def test_nodes_with_a_provable_death_are_killed() -> None:
    play("kills", "follower", "observer", row=1)


@pytest.mark.fault(44)
def test_workers_are_killed() -> None:
    play("workers")


@pytest.mark.fault(6, 7)
def test_three_nodes_are_partitioned() -> None:
    play("partitions", "leader alone", "follower deaf")


@pytest.mark.fault(4, 5)
def test_nodes_are_paused() -> None:
    play("pauses")


def test_clients_come_and_go_while_nodes_are_killed() -> None:
    play("availability")


@pytest.mark.fault(20)
def test_all_clients_of_a_node_fail_over() -> None:
    play("reconnects")


@pytest.mark.fault(43)
def test_sessions_leave_once_when_their_node_dies() -> None:
    play("leavers", row=1)


@pytest.mark.fault(21)
def test_churn_leaks_nothing() -> None:
    play("churn")


@pytest.mark.fault(9)
def test_links_flap() -> None:
    play("weather", "flapping")


@pytest.mark.fault(10, 11, 19)
def test_links_are_lossy_or_slow() -> None:
    play(
        "weather",
        "1% loss",
        "5% loss",
        "20% loss",
        "50 ms round trip",
        "200 ms round trip",
        "half-open link",
        "packets vanish",
    )


@pytest.mark.fault(24)
def test_all_nodes_die_at_once() -> None:
    play("restarts")


@pytest.mark.fault(25)
def test_members_come_and_go_and_move() -> None:
    play("restarts", row=1)


@pytest.mark.fault(26)
@pytest.mark.alone  # a node that waits half a second for a CPU is suspended, whatever its clock shows
@pytest.mark.skipif(faketime() is None, reason="libfaketime is missing")
def test_wall_clocks_are_stepped() -> None:
    play("clocks")


@pytest.mark.fault(18)
def test_clients_vanish_without_closing() -> None:
    play("rude")


@pytest.mark.fault(28)
def test_frames_announce_oversized_messages() -> None:
    play("rude", row=1)


@pytest.mark.fault(8)
def test_a_partial_partition_with_a_bridge_node_is_tolerated() -> None:
    play("partitions", "bridge between leader and follower")


@pytest.mark.alone  # it allows no lost lease, and the leader's lasts half a second at any election timeout
def test_faulty_plug_ins_and_reloads_disturb_no_other_client() -> None:
    play("plugins")


@pytest.mark.parametrize("row", range(3), ids=["fan out", "forwarded", "mass leave"])
def test_a_node_works_through_a_burst(row: int) -> None:
    play("bursts", row=row)


def test_a_large_message_passes_beside_other_calls() -> None:
    play("large-messages")


def test_random_faults_overlap() -> None:
    play("mixture")


def test_only_calls_that_were_sent_to_the_lost_node_fail() -> None:
    play("backend-failover", "kill", "stop")
