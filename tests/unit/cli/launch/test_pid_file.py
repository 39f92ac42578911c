"""The `node.pid` file of a Crossbar.io node directory, and how `wampha status` and `wampha stop` use it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from twisted.internet.task import Clock

from wampha.cli import main
from wampha.cli.launch.pid_file import acquire, running_node

CLAIMING = """
import pathlib, sys
from wampha.cli.launch.pid_file import acquire
forget = acquire(pathlib.Path(sys.argv[1]), None)
print()
input()
"""


def run(*words: str) -> Result:
    return CliRunner().invoke(main, words)


def test_a_directory_is_claimed_until_it_is_released(tmp_path: Path) -> None:
    assert running_node(tmp_path) is None
    release = acquire(tmp_path, Clock())
    assert json.loads((tmp_path / "node.pid").read_text())["pid"] == os.getpid()
    assert running_node(tmp_path) == (os.getpid(), True)
    release()
    assert (running_node(tmp_path), list(tmp_path.iterdir())) == (None, [])


@pytest.mark.parametrize("left", ["", "17", '{"pid": 1, "argv": ["crossbar"]}'])
def test_a_stale_file_is_ignored(tmp_path: Path, left: str) -> None:
    (tmp_path / "node.pid").write_text(left)
    assert running_node(tmp_path) is None
    release = acquire(tmp_path, Clock())
    assert running_node(tmp_path) == (os.getpid(), True)
    release()


def test_a_new_node_takes_the_lock_after_the_old_one_releases_it(tmp_path: Path) -> None:
    clock = Clock()
    release = acquire(tmp_path, Clock())
    file = tmp_path / "node.pid"
    inode = file.stat().st_ino
    release_next = acquire(tmp_path, clock)
    with file.open("a+"):  # keeps the inode in use, so the next file gets another one
        release()
        assert running_node(tmp_path) is None
        clock.pump([0.1] * 10)
    assert running_node(tmp_path) == (os.getpid(), True)
    assert file.stat().st_ino != inode
    release_next()
    assert (list(tmp_path.iterdir()), clock.getDelayedCalls()) == ([], [])


def test_release_keeps_the_file_of_another_node(tmp_path: Path) -> None:
    release = acquire(tmp_path, Clock())
    (tmp_path / "node.pid").unlink()  # as scripts for Crossbar do before they start it
    release_next = acquire(tmp_path, Clock())
    release()
    assert running_node(tmp_path) == (os.getpid(), True)
    release_next()


def test_a_claim_gives_up_where_nothing_can_be_written(tmp_path: Path) -> None:
    clock = Clock()
    release = acquire(tmp_path / "missing", clock)
    assert (running_node(tmp_path / "missing"), clock.getDelayedCalls(), list(tmp_path.iterdir())) == (None, [], [])
    release()


def test_a_node_in_another_container_is_detected_but_not_signalled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = acquire(tmp_path, Clock())
    file, signals = tmp_path / "node.pid", list[object]()
    file.write_text(json.dumps({**json.loads(file.read_text()), "pid_namespace": "pid:[1]"}))
    monkeypatch.setattr(os, "kill", lambda *sent: signals.append(sent))
    assert run("status", "--cbdir", str(tmp_path), "--assert", "running").exit_code == 0
    refused = run("stop", "--cbdir", str(tmp_path), "--timeout", "0")
    assert (refused.exit_code, "another container" in refused.stderr, signals) == (1, True, [])
    release()


def test_status_and_stop_behave_like_crossbar(tmp_path: Path) -> None:
    node = str(tmp_path)
    assert run("status", "--cbdir", node, "--assert", "running").exit_code == 1
    not_running = run("stop", "--cbdir", node)
    assert (not_running.exit_code, not_running.stderr) == (1, f"wampha: no node is running in {node}\n")
    with subprocess.Popen(
        [sys.executable, "-c", CLAIMING, node], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()
        running = run("status", "--cbdir", node, "--assert", "running")
        assert (running.exit_code, running.stdout) == (0, "Status is RUNNING\n")
        assert run("status", "--cbdir", node, "--assert", "stopped").exit_code == 1
        assert run("stop", "--cbdir", node).exit_code == 0
    stopped = run("status", "--cbdir", node)
    assert (stopped.exit_code, stopped.stdout) == (0, "Status is STOPPED\n")
