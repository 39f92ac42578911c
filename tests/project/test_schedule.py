"""The lanes of the tests that start processes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.support.schedule import LANES, place
from tests.support.skips import ROOT


def test_each_path_of_a_lane_exists() -> None:
    assert [path for lane in LANES for path in lane if not (ROOT / path).exists()] == []


def test_lanes_start_first_and_each_gets_one_worker(pytestconfig: pytest.Config) -> None:
    files = ["tests/test_a.py", "tests/helm/test_compose.py", "tests/chaos/test_b.py", "tests/helm/test_image.py"]
    tests = sorted((f"{file}::test_{number}" for file in files for number in range(3)), key=place)
    config = Mock(option=Mock(dist="loadfile", loadscopereorder=False, tx=["3*popen"]))
    config.getvalue = lambda name: getattr(config.option, name)
    scheduler = pytestconfig.hook.pytest_xdist_make_scheduler(config=config, log=None)
    workers = [Mock(shutting_down=False) for _ in range(3)]
    for worker in workers:
        scheduler.add_node(worker)
        scheduler.add_node_collection(worker, tests)
    scheduler.schedule()
    sent = [[tests[number] for number in worker.send_runtest_some.call_args.args[0]] for worker in workers]
    assert [[test.partition("::")[0] for test in each[::3]] for each in sent] == [
        ["tests/chaos/test_b.py"],
        ["tests/helm/test_image.py", "tests/helm/test_compose.py"],
        ["tests/test_a.py"],
    ]
