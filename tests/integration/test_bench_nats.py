"""The comparison with NATS JetStream runs with real servers. Its figures are not checked."""

from __future__ import annotations

import pytest

from bench.peers import disk, nats
from bench.rig.brokers import program
from bench.rig.command import Report

pytestmark = [pytest.mark.benchmark, pytest.mark.long("make test-bench")]
STORED_CASES = ("stored on disk", "stored in memory")


@pytest.mark.parametrize(
    ("options", "cases"),
    [
        ([], ["plain", *STORED_CASES, "plain", *STORED_CASES, *STORED_CASES]),
        (["--jobs"], ["jobs on disk", "jobs in memory"] * 2),
    ],
)
def test_a_short_run_measures_both_clusters_under_each_load(options: list[str], cases: list[str]) -> None:
    if program("nats-server") is None:
        pytest.skip("nats-server is not installed")
    report = Report()
    assert nats.run([*options, "--rounds", "1", "--scale", "0.02"], report) == 0
    figures = [each for each in report.figures if "CPU" in each.name]
    assert [each.case for each in figures] == cases
    assert all(each.value and each.peers[0].value for each in figures)


def test_a_short_run_reads_and_writes_a_generated_history_on_disk() -> None:
    if program("nats-server") is None:
        pytest.skip("nats-server is not installed")
    report = Report()
    assert disk.run(["--events", "12000", "--rounds", "1", "--short", "--standalone"], report) == 0
    assert report.faults == []
    assert report.conditions == []
    assert all(each.value for each in report.figures)
