"""The admin socket on a real file system: permissions, conflicts with other processes, and routes."""

from __future__ import annotations

import errno
import os
import shutil
import socket
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from twisted.internet import defer
from twisted.logger import Logger, LogPublisher

from tests.support.nodes import STOP_S, eventually
from tests.support.reactors import in_reactor, reactor
from tests.support.web import ask
from wampha.admin.http import admin as module
from wampha.admin.http.admin import SOCKET, Admin
from wampha.admin.http.server import text
from wampha.base.metrics import Counters
from wampha.errors import StartError
from wampha.observe.logs.logs import Logs
from wampha.routing.ports import NO_AUDIT


class Process:
    """An admin socket with a fake node that records the commands."""

    def __init__(self, directory: Path) -> None:
        self.shown: list[str] = []
        self.done: list[str] = []
        self.problem: str | None = None
        publisher = LogPublisher(lambda event: self.shown.append(event["log_level"].name))
        logs = Logs("warn")
        logs.filter_observers(publisher)
        self.log = Logger(observer=publisher, namespace="test")
        self.admin = Admin(
            directory=directory,
            routes={"/readyz": {"GET": lambda request, respond: respond(text("ok"))}},
            audit=NO_AUDIT,
            node=self,
            level=logs,
            counters=Counters(),
            reactor=reactor,
        )

    def drain(self) -> None:
        self.done.append("drain")

    def reload(self) -> defer.Deferred[dict[str, Any]]:
        self.done.append("reload")
        return defer.succeed({"done": self.problem is None, "problems": [self.problem]})


@pytest.fixture
def process(tmp_path: Path) -> Iterator[Callable[..., Process]]:
    """Yield a factory for processes that listen in the same directory."""
    made: list[Process] = []

    def make(directory: Path = tmp_path) -> Process:
        process = Process(directory)
        in_reactor(process.admin.listen)
        made.append(process)
        return process

    yield make
    for each in made:
        in_reactor(each.admin.stop)


def test_the_socket_is_private_and_is_deleted_on_stop(process: Callable[..., Process], tmp_path: Path) -> None:
    running = process()
    mode = running.admin.path.stat().st_mode
    assert stat.S_ISSOCK(mode) and stat.S_IMODE(mode) == 0o600
    assert ask(running.admin.path, "/readyz").text == "ok\n"
    in_reactor(running.admin.stop)
    assert list(tmp_path.iterdir()) == []


def test_the_socket_accepts_no_connection_before_it_is_private(
    process: Callable[..., Process], monkeypatch: pytest.MonkeyPatch
) -> None:
    chmod, results = os.chmod, []

    def connect_first(path: str, mode: int) -> None:
        with socket.socket(socket.AF_UNIX) as client:
            results.append(client.connect_ex(path))
        chmod(path, mode)

    monkeypatch.setattr(os, "chmod", connect_first)
    process()
    assert results == [errno.ECONNREFUSED]


def test_commands_require_post(process: Callable[..., Process]) -> None:
    running = process()
    for path in ("/drain", "/reload", "/log-level?level=debug"):
        answer = ask(running.admin.path, path)
        assert (answer.status, answer.headers["Allow"]) == (405, "POST")
    assert running.done == []


def test_drain_is_answered_before_it_begins(process: Callable[..., Process]) -> None:
    running = process()
    assert ask(running.admin.path, "/drain", "POST").status == 202
    in_reactor(lambda: None)
    assert running.done == ["drain"]


def test_a_failed_reload_returns_the_reason(process: Callable[..., Process]) -> None:
    running = process()
    assert ask(running.admin.path, "/reload", "POST").status == 200
    running.problem = "the file is missing"
    answer = ask(running.admin.path, "/reload", "POST")
    assert answer.status == 409 and "the file is missing" in answer.text
    assert running.done == ["reload", "reload"]


def test_the_level_of_the_log_changes_while_the_process_runs(process: Callable[..., Process]) -> None:
    running = process()
    running.log.debug("not shown")
    assert ask(running.admin.path, "/log-level?level=debug", "POST").status == 200
    running.log.debug("shown")
    for wrong in ("/log-level?level=loud", "/log-level", "/log-level?level="):
        answer = ask(running.admin.path, wrong, "POST")
        assert answer.status == 400 and "debug, info" in answer.text
    assert ask(running.admin.path, "/log-level?level=error", "POST").status == 200
    running.log.warn("not shown")
    assert running.shown == ["debug"]


def test_a_stale_socket_is_replaced(process: Callable[..., Process], tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(tmp_path / SOCKET))
    assert ask(process().admin.path, "/readyz").status == 200


@pytest.mark.parametrize("listening", [True, False])
def test_a_socket_in_use_or_another_file_is_not_replaced(
    process: Callable[..., Process], tmp_path: Path, listening: bool
) -> None:
    first: Any = process() if listening else (tmp_path / SOCKET).write_text("precious")
    with pytest.raises(StartError, match="another node listens" if listening else "is not a socket"):
        process()
    if listening:
        assert ask(first.admin.path, "/readyz").status == 200
    else:
        assert (tmp_path / SOCKET).read_text() == "precious"


def test_a_deleted_socket_is_recreated(
    process: Callable[..., Process], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "CHECK_INTERVAL_S", 0.02)
    (tmp_path / "run").mkdir()
    running = process(tmp_path / "run")
    port = running.admin._port
    shutil.rmtree(tmp_path / "run")
    eventually(lambda: running.admin._port is not port, STOP_S, "the socket")
    assert ask(running.admin.path, "/readyz").text == "ok\n"
    assert stat.S_IMODE((tmp_path / "run").stat().st_mode) == 0o700


def test_an_unusable_directory_is_reported(process: Callable[..., Process], tmp_path: Path) -> None:
    for directory in (tmp_path / "missing", tmp_path / ("long" * 40)):
        with pytest.raises(StartError, match=r"node\.run_dir: cannot listen on `unix:.*`: .*; .*choose another"):
            process(directory)
