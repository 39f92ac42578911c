"""Workers report their state to the parent process."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.core import FakeClock
from tests.support.threads import InlineThreads
from wampha.node.systemd import Notifier, ServiceManager
from wampha.node.workers.reports import LOG_LEVELS, SILENCE_S, STARTING_S, WorkerReports, merge_conditions


class Reactor:
    """A fake reactor. The test calls `doRead` itself."""

    def __init__(self) -> None:
        self.readers: list[Any] = []

    def addReader(self, reader: Any) -> None:  # noqa: N802 - Twisted's name
        self.readers.append(reader)

    def removeReader(self, reader: Any) -> None:  # noqa: N802 - Twisted's name
        self.readers.remove(reader)


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.mark.limit("_MESSAGE_BYTES_MAX")  # the rest of a worker's message is ignored
def test_a_worker_reports_with_the_systemd_protocol(tmp_path: Path, clock: FakeClock) -> None:
    ends_within: list[float] = []
    levels: list[str] = []
    logs = SimpleNamespace(apply_level_overrides=levels.append)
    supervisor = SimpleNamespace(on_stopping=ends_within.append)
    reports = WorkerReports(str(tmp_path / "1"), supervisor, logs=logs, clock=clock, disk=InlineThreads())
    reactor = Reactor()
    reports.listen(reactor)
    reports.on_start()
    assert (reports.ready, reports.heard, reports.condition) == (False, False, "it is starting")
    manager = ServiceManager.of(reports.variables(), os.getpid())
    assert manager is not None and manager.watchdog_s == SILENCE_S
    manager.send("READY=1", "STATUS=serving 5 session(s)")
    reactor.readers[0].doRead()
    assert (reports.ready, reports.heard, reports.condition) == (True, True, "serving 5 session(s)")
    Notifier(manager, SimpleNamespace(ready=True, condition=str), clock=clock).stopping(60.0)
    reactor.readers[0].doRead()
    assert len(ends_within) == 1 and ends_within[0] >= 60.0
    manager.send(f"{LOG_LEVELS}=info debug", "STATUS=serving 6 session(s)")
    reactor.readers[0].doRead()
    assert (levels, reports.condition) == (["info debug"], "serving 6 session(s)")
    reports.on_exit()
    assert (reports.ready, reports.heard, reports.has_served) == (False, False, True)
    reports.connectionLost(None)


def test_a_deleted_socket_is_recreated(tmp_path: Path, clock: FakeClock) -> None:
    directory = tmp_path / "sockets"
    directory.mkdir()
    reports = WorkerReports(
        str(directory / "1"), SimpleNamespace(), logs=SimpleNamespace(), clock=clock, disk=InlineThreads()
    )
    reactor = Reactor()
    reports.listen(reactor)
    reports.on_start()
    shutil.rmtree(directory)
    clock.advance(1)
    manager = ServiceManager.of(reports.variables(), os.getpid())
    assert manager is not None
    manager.send("READY=1")
    (reader,) = reactor.readers
    reader.doRead()
    assert reports.ready and directory.stat().st_mode & 0o777 == 0o700
    reports.on_exit()
    shutil.rmtree(directory)  # as the node does when it stops
    clock.advance(1)
    assert not directory.exists()
    reports.connectionLost(None)


def test_the_watchdog_fires_only_for_a_running_worker(tmp_path: Path, clock: FakeClock) -> None:
    timeouts: list[float] = []
    supervisor = SimpleNamespace(on_silent=lambda: timeouts.append(clock.now()))
    reports = WorkerReports(str(tmp_path / "1"), supervisor, logs=SimpleNamespace(), clock=clock, disk=InlineThreads())
    reports.listen(Reactor())
    clock.advance(2 * SILENCE_S)
    assert not timeouts
    reports.on_start()
    for _ in range(STARTING_S):
        clock.advance(1)
    assert not timeouts
    clock.advance(1)
    assert len(timeouts) == 1
    reports.heard = True
    for _ in range(SILENCE_S):
        clock.advance(1)
    assert len(timeouts) == 1
    clock.advance(1)
    assert len(timeouts) == 2
    reports.on_exit()
    for _ in range(2 * SILENCE_S):
        clock.advance(1)
    assert len(timeouts) == 2
    reports.connectionLost(None)


def test_the_status_adds_up_the_sessions_of_all_workers() -> None:
    assert merge_conditions(["serving 5 session(s)", "serving 2 session(s)"]) == "serving 7 session(s)"
    assert merge_conditions(["serving 5 session(s)", "leaving 2 session(s)"]) is None
    assert merge_conditions(["serving 5 session(s)", "it is starting"]) is None
