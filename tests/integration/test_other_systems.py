"""Development on a simulated macOS, the router's message on a simulated Windows, and a low limit on open files.

A real Mac runs this file with `--noconftest -k macos`. Most test support needs Linux, so this file imports little.
"""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final
from unittest.mock import patch
from urllib.request import urlopen

import pytest

from tests.support.manual import files_of
from tests.support.systems import simulated
from wampha.testing import Cluster

ROOT: Final = Path(__file__).parents[2]
BIN: Final = Path(sys.executable).parent
LIMIT_S: Final = 120
CONFIG: Final = """
node: {data_dir: data}
realms: [{name: realm1, roles: [{name: anonymous, permissions: [{uri: "*", allow: {publish: true}}]}]}]
listeners: [{endpoint: "tcp:8080:interface=127.0.0.1", auth: {anonymous: {role: anonymous}}}]
"""


def python_on_macos(*arguments: str, directory: Path = ROOT, status: int = 0) -> str:
    """Run Python, which must exit with `status`, and return its output."""
    variables = simulated("macos", {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
    command = [sys.executable, *arguments]
    done = subprocess.run(
        command, cwd=directory, env=variables, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def metric(dashboard: str, name: str) -> float:
    with urlopen(f"{dashboard}metrics", timeout=LIMIT_S) as response:
        (value,) = re.findall(rf"^{name}\S* (\S+)$", response.read().decode(), re.MULTILINE)
    return float(value)


@pytest.fixture(scope="module")
def application() -> Iterator[Path]:
    """Yield a directory with CONFIG. Its path is as long as a Mac's TMPDIR."""
    with tempfile.TemporaryDirectory(prefix="x" * 35, dir="/tmp") as name:
        Path(name, "config.yaml").write_text(CONFIG)
        yield Path(name)


@pytest.fixture(scope="module")
def mac(application: Path) -> Iterator[Cluster]:
    script = 'trap "sleep 0.3; touch cleaned.txt; exit" TERM; sleep 600 & wait'
    (application / "child.sh").write_text(script)
    program = "sh -c 'sh child.sh & wait'"
    with patch.dict(os.environ, simulated("macos", os.environ), TMPDIR=str(application)):
        cluster = Cluster("config.yaml", "--isolated", "--nodes", "1", "--run", program, directory=application)
    with cluster:
        yield cluster
        assert "Traceback" not in Path(cluster.nodes["node1"]["log"]).read_text()


def test_the_test_of_the_quickstart_passes_on_macos(tmp_path: Path) -> None:
    (tmp_path / "www").mkdir()
    for name, content in files_of("docs/start/quickstart.md").items():
        (tmp_path / name).write_text(content)
    (tmp_path / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
    assert "1 passed" in python_on_macos("-m", "pytest", directory=tmp_path)


def test_commands_reach_a_node_with_stored_data_on_macos(mac: Cluster) -> None:
    node = mac.nodes["node1"]
    python_on_macos("-m", "wampha", "pub", "--url", mac.urls[0], "a.b", "hello")
    python_on_macos("-m", "wampha", "sessions", "-c", node["config"])
    assert "node1" in python_on_macos("-m", "wampha", "status", "-c", node["config"])


@pytest.mark.limit("SOCKET_PATH_BYTES_MAX")
def test_the_check_refuses_a_socket_path_that_is_too_long_on_macos(tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text(CONFIG.replace("tcp:8080:interface=127.0.0.1", "unix:/" + "x" * 103))
    assert "at most 103" in python_on_macos("-m", "wampha", "check", "config.yaml", directory=tmp_path, status=1)


@pytest.mark.limit("DESCRIPTORS_MAX")
def test_a_node_allows_as_many_files_as_select_can_watch_on_macos(mac: Cluster) -> None:
    assert metric(mac.nodes["node1"]["dashboard"], "process_max_fds") == 1024


def test_the_event_loop_is_timed_on_macos(mac: Cluster) -> None:
    """The durations of calls depend on it too."""
    assert metric(mac.nodes["node1"]["dashboard"], "wampha_reactor_lag_seconds_count") > 0


def test_a_stop_waits_for_the_child_of_a_program_on_macos(mac: Cluster, application: Path) -> None:
    mac.stop("app1")
    assert (application / "cleaned.txt").exists()


def test_a_program_that_has_just_exited_can_be_stopped_on_macos(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "alive")
    script = """if True:
        import pathlib, signal, time
        from wampha.cli.launch.child import Child, has_members
        child = Child("app1", ["sh", "-c", ": > alive"], pathlib.Path(), is_node=False)
        child.start()
        open("alive").read()
        while has_members(child.process.pid):
            time.sleep(0.01)
        child.send(signal.SIGTERM)
        child.wait(0)
    """
    python_on_macos("-c", script, directory=tmp_path)


def test_a_program_dies_with_a_killed_wampha_dev_on_macos(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "alive")
    program = "sh -c 'exec > alive; sleep 30; echo survived'"
    command = [BIN / "wampha", "dev", "--json", "--isolated", "--nodes", "1", "--run", program]
    variables = simulated("macos", {**os.environ, "TMPDIR": str(tmp_path)})
    with subprocess.Popen(command, cwd=tmp_path, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as dev:
        assert "error" not in json.loads(dev.stdout.readline())
        with (tmp_path / "alive").open() as alive:
            dev.kill()
            assert alive.read() == ""


def test_a_copy_of_a_private_file_is_hidden_in_any_case_on_macos(tmp_path: Path) -> None:
    (tmp_path / "KEY.PEM~").touch()
    script = """if True:
        import os
        from wampha.config.private_files import PrivateFiles, PrivateFilter
        private = PrivateFilter(PrivateFiles.named([os.path.abspath("Key.pem")]), os.getcwd())
        assert private.hides(os.path.abspath("KEY.PEM~"), os.stat("KEY.PEM~"))
    """
    python_on_macos("-c", script, directory=tmp_path)


@pytest.mark.parametrize("command", ["wampha --version", "python -m wampha", "python -m crossbar", "twistd wampha"])
def test_the_router_says_what_it_needs_on_windows(command: str) -> None:
    program, *arguments = command.split()
    variables = simulated("windows", os.environ)
    done = subprocess.run(
        [BIN / program, *arguments], env=variables, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    (line,) = done.stderr.splitlines()
    assert "WSL 2 or Docker" in line
    assert done.returncode == 1


def test_a_node_with_256_open_files_serves_and_says_what_to_do_when_full() -> None:
    command = ["sh", "-c", 'ulimit -n 256; exec "$0" dev --json --isolated --nodes 1', BIN / "wampha"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as dev:
        node = json.loads(dev.stdout.readline())["nodes"]["node1"]
        with ExitStack() as clients:
            for _ in range(300):
                clients.enter_context(socket.create_connection(("127.0.0.1", node["ports"][0])))
            assert any("(ulimit -n, LimitNOFILE), now 256" in line for line in dev.stderr)
            assert metric(node["dashboard"], "process_max_fds") == 256
        subprocess.run([BIN / "wampha", "pub", "--url", node["urls"][0], "a.b"], timeout=LIMIT_S, check=True)
        dev.communicate()
