"""Nodes in unusual process environments, as cron, supervisors and scripts create them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import REALM, STOP_S, NodeProcess, eventually

CLOSED: Final = "<&- >&- 2>&-"
DAEMON: Final = f'exec "$1" --pidfile=node.pid --logfile=daemon.log wampha -c node.yaml {CLOSED}'
PLUGIN: Final = ("wampha", "-c", "node.yaml")
SIGNALED_EARLY: Final = """
import os, signal, sys
from twisted.scripts import twistd
from wampha.cli import main

class Sender:
    @staticmethod
    def find_spec(name, *_):
        if name == module:
            for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
                os.kill(os.getpid(), number)

sys.meta_path.insert(0, Sender)
_, module, runner, *sys.argv = sys.argv
if runner == "twistd":
    twistd.run()
else:
    sys.argv[1:] = ["run", sys.argv[-1]]
    main()
"""


@pytest.fixture
def node(fresh_node: Callable[..., NodeProcess]) -> NodeProcess:
    return fresh_node()


@pytest.fixture
def daemon(node: NodeProcess) -> Iterator[int]:
    """Start a node in the background without standard input, output and error, and yield its pid."""
    node.prefix += ["sh", "-c", DAEMON, "sh"]
    assert node.launch().exit_status() == 0
    pid = int(node.log_path.with_name("node.pid").read_text())
    try:
        yield pid
    finally:
        os.kill(pid, signal.SIGTERM)
        eventually(lambda: not node.log_path.with_name("node.pid").exists(), STOP_S, "the end of the daemon")


def test_a_daemon_needs_no_standard_files(node: NodeProcess, daemon: int) -> None:
    node.session().leave()
    log = node.log_path.with_name("daemon.log").read_text
    eventually(lambda: "node serves" in log(), STOP_S, "a line in the daemon's log", log)
    assert "node serves" not in node.log()


def test_no_connection_reuses_the_descriptor_of_a_closed_standard_file(node: NodeProcess) -> None:
    node.prefix += ["sh", "-c", f'exec "$@" {CLOSED}', "sh"]
    node.launch()
    eventually(node._accepts_a_session, STOP_S * 4, "a session")
    assert {os.readlink(f"/proc/{node.pid}/fd/{number}") for number in range(3)} == {os.devnull}


def test_commands_need_no_standard_output(node: NodeProcess) -> None:
    node.launch().wait_until_serving()
    command = [sys.executable, "-m", "wampha", "call", "--url", node.url, "--realm", REALM, "wamp.session.count"]
    ended = subprocess.run(["sh", "-c", 'exec "$@" >&-', "sh", *command], stderr=subprocess.PIPE, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")


def test_a_log_line_with_unencodable_characters_is_not_lost(node: NodeProcess) -> None:
    node.environment["PYTHONIOENCODING"] = "latin-1"
    node.settings["realms"][0]["name"] = "Ω"
    node.launch()
    eventually(lambda: " serves" in node.log(), STOP_S * 4, "the start", node.log)
    node.session(realm="Ω").leave()
    node.wait_for_log(r"authenticated realm='\\u03a9'")


# These imports take most of the startup time. With `twistd`, the import runs after the pid file is written.
@pytest.mark.parametrize(("module", "runner"), [("wampha.node.node", "twistd"), ("wampha.tap", "wampha")])
def test_signals_during_startup_are_handled_once_the_node_runs(node: NodeProcess, module: str, runner: str) -> None:
    node.prefix += [sys.executable, "-c", SIGNALED_EARLY, module, runner]
    node.launch().wait_until_serving()
    for told in ("reloaded the configuration", "log level is now debug", r"status \{"):
        node.wait_for_log(told)


def test_the_configuration_is_found_after_a_change_of_directory(node: NodeProcess) -> None:
    node.arguments = ["-n", "--pidfile=", "--rundir=/", *PLUGIN]
    node.launch().wait_until_serving()
    os.kill(node.pid, signal.SIGHUP)
    node.wait_for_log("reloaded the configuration")


def test_a_hanging_file_system_does_not_block_shutdown(node: NodeProcess, tmp_path: Path) -> None:
    node.launch().wait_until_serving()
    file = tmp_path / "node.yaml"
    file.unlink()
    os.mkfifo(file)  # a reader blocks forever
    os.kill(node.pid, signal.SIGHUP)
    with node.session() as session:
        session.synchronize()
        node.stop()


def test_twistd_reports_a_path_that_it_cannot_write(node: NodeProcess) -> None:
    node.arguments = ["-n", "--pidfile=none/node.pid", *PLUGIN]
    assert node.launch().exit_status() == 1
    assert "none/node.pid; choose another path, as in: twistd --pidfile=FILE wampha" in node.log()
    assert "Traceback" not in node.log()


def test_modules_in_the_current_directory_do_not_shadow_the_standard_library(node: NodeProcess, tmp_path: Path) -> None:
    for name in ("queue", "secrets", "types"):
        (tmp_path / f"{name}.py").write_text("raise RuntimeError('this belongs to somebody else')")
    (tmp_path / "backend.py").write_text("from autobahn.twisted.wamp import ApplicationSession as Backend")
    node.forks_children = False  # a fork has already imported these modules
    node.settings["node"]["workers"] = 2
    node.settings["components"] = [{"name": "backend", "class": "backend.Backend", "realm": REALM, "role": "anonymous"}]
    node.launch().wait_until_serving()
    node.wait_for_log("joined realm1 as")


@pytest.mark.parametrize("option", ["pidfile", "logfile"])
def test_an_unwritable_twistd_file_is_reported_in_one_line(node: NodeProcess, option: str) -> None:
    node.arguments = ["-n", "--pidfile=", f"--{option}=/proc/node", *PLUGIN]
    assert node.launch().exit_status() == 1
    (line,) = node.log().splitlines()
    if option == "pidfile" and not os.access("/proc", os.W_OK):  # only root passes the check before the start
        assert line.startswith("wampha: cannot write /proc/node; choose another path")
    else:
        assert line.startswith(f"wampha cannot start: --{option}: /proc/node cannot be written: No such file or")


def test_a_truncated_log_from_shell_redirection_has_no_null_bytes(node: NodeProcess, tmp_path: Path) -> None:
    log = tmp_path / "shell.log"
    node.prefix += ["sh", "-c", f'exec "$@" > {log}', "sh"]
    node.launch()
    eventually(node._accepts_a_session, STOP_S * 4, "a session")
    os.truncate(log, 0)  # as logrotate does with `copytruncate`
    os.kill(node.pid, signal.SIGUSR2)
    eventually(lambda: b" status {" in log.read_bytes(), STOP_S, "the next line")
    assert b"\0" not in log.read_bytes()


def test_a_log_that_is_a_named_pipe_need_not_have_a_reader(node: NodeProcess, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    node.arguments = ["-n", "--pidfile=", "--logfile=pipe", *PLUGIN]
    node.launch()
    eventually(node._accepts_a_session, STOP_S * 4, "a session")
