"""A run of pytest prints a failure at once. Ctrl-C and SIGTERM end it, with all its processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes import START_S, eventually
from tests.support.releases import ROOT

TESTS = """
import contextlib, os, pathlib, signal, subprocess, time, pytest
from twisted.internet import reactor
from twisted.internet.defer import Deferred

KEPT = []

@pytest.fixture
def forgotten_node():
    script = "sleep 120 & echo $$ $! > pids; echo; wait"
    KEPT.append(subprocess.Popen(["sh", "-c", script], start_new_session=True, stdout=subprocess.PIPE))
    KEPT[0].stdout.readline()
    yield
    os.kill(os.getpid(), signal.SIGTERM)  # as make repeats it
    pathlib.Path("cleaned").touch()

def sleeps():
    pathlib.Path("waiting").touch()
    time.sleep(120)

def catches():
    with contextlib.suppress(KeyboardInterrupt):
        sleeps()

def defers():
    reactor.callLater(0, pathlib.Path("waiting").touch)
    return Deferred()

def test_fails(): assert 6 * 7 == 43
def test_waits(forgotten_node): return globals()[os.environ["WAIT"]]()
def test_next(): pathlib.Path("continued").touch()
"""


@pytest.mark.parametrize(
    ("number", "workers", "wait"),
    [
        (signal.SIGTERM, 0, "sleeps"),
        (signal.SIGTERM, 0, "catches"),
        (signal.SIGTERM, 1, "defers"),
        (signal.SIGINT, 0, "defers"),
        (signal.SIGINT, 1, "sleeps"),
    ],
)
def test_a_signal_ends_the_run_and_its_processes(tmp_path: Path, number: int, workers: int, wait: str) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_some.py").write_text(TESTS)
    output = tmp_path / "output"
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", f"--numprocesses={workers}", "tests"]
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "WAIT": wait}
    with (
        output.open("w") as file,
        subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=file, stderr=file, process_group=0) as run,
    ):
        try:
            eventually((tmp_path / "waiting").exists, START_S, "the second test runs", output.read_text)
            eventually(lambda: "(6 * 7) == 43" in output.read_text(), START_S, "the failure", output.read_text)
            if number == signal.SIGINT:
                os.killpg(run.pid, number)  # as a terminal does
            else:
                run.send_signal(number)
            assert run.wait(START_S) == pytest.ExitCode.INTERRUPTED, output.read_text()
        finally:
            run.kill()
    assert (tmp_path / "cleaned").exists()
    assert not (tmp_path / "continued").exists()
    assert [Path("/proc", pid).exists() for pid in (tmp_path / "pids").read_text().split()] == [False, False]
