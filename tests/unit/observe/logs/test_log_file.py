"""The `--logfile` file tolerates being moved, truncated or deleted."""

from __future__ import annotations

import os
import stat
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from twisted.logger import FileLogObserver, formatEvent, globalLogPublisher
from twisted.python import logfile
from twisted.scripts._twistd_unix import UnixAppLogger

from tests.support.nodes import eventually
from wampha.observe.logs import file as log_file
from wampha.observe.logs import queue as log_queue
from wampha.observe.logs.file import LogFile, QueuedLogFile


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "logs" / "node.log"


@pytest.fixture
def log(path: Path) -> Iterator[LogFile]:
    path.parent.mkdir()
    log: LogFile = LogFile.fromFullPath(str(path), rotateLength=100)
    log.write("first\n")
    yield log
    log.close()


def files(path: Path) -> dict[str, str]:
    return {file.name: file.read_text() for file in path.parent.iterdir()}


def test_twistd_uses_our_log_file(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path.parent.mkdir()
    monkeypatch.setattr(logfile, "LogFile", logfile.LogFile)  # restored after the test
    written: list[object] = []
    monkeypatch.setattr("twisted.logger.textFileLogObserver", written.append)
    log_file.install()
    UnixAppLogger({"nodaemon": True, "logfile": str(path)})._getLogObserver()
    assert [type(each) for each in written] == [QueuedLogFile]


def test_a_hanging_disk_delays_neither_writes_nor_rotation(path: Path, log: LogFile, monkeypatch) -> None:
    thawed, rotate = threading.Event(), log.rotate
    monkeypatch.setattr(log_queue, "is_reactor_running", lambda: True)
    monkeypatch.setattr(log, "rotate", lambda: thawed.wait(20) and rotate())
    queued = QueuedLogFile(log)
    queued.rotate()
    for text in ("x" * 100, "last\n"):
        queued.write(text)
    assert files(path) == {"node.log": "first\n"}
    thawed.set()
    eventually(lambda: queued._size == 0, 20, "an empty queue")
    assert files(path) == {"node.log": "last\n", "node.log.1": "x" * 100, "node.log.2": "first\n"}


def test_rotation_numbers_the_files_and_keeps_the_permissions(path: Path, log: LogFile) -> None:
    path.chmod(0o604)
    for text in ("second\n", "third\n"):
        log.rotate()
        log.write(text)
    assert files(path) == {"node.log": "third\n", "node.log.1": "second\n", "node.log.2": "first\n"}
    assert stat.S_IMODE(path.stat().st_mode) == 0o604, "the permissions are kept"


@pytest.mark.parametrize("made", [False, True])
def test_a_moved_file_is_not_renamed(path: Path, log: LogFile, made: bool) -> None:
    path.chmod(0o644)
    path.rename(path.with_name("node.log.1"))
    if made:  # `create` of logrotate
        path.touch(0o600)
    log.write("on its way\n")
    log.rotate()
    log.write("second\n")
    assert files(path) == {"node.log": "second\n", "node.log.1": "first\non its way\n"}
    assert stat.S_IMODE(path.stat().st_mode) == (0o600 if made else 0o644)


def test_a_truncated_file_has_no_hole_and_is_not_rotated_early(path: Path, log: LogFile) -> None:
    log.write("x" * 90)
    os.truncate(path, 0)
    log.write("second\n")
    log.write("third\n")
    assert files(path) == {"node.log": "second\nthird\n"}


def test_the_file_is_rotated_at_the_size_limit(path: Path, log: LogFile) -> None:
    log.write("x" * 100)
    log.write("second\n")
    assert files(path) == {"node.log": "second\n", "node.log.1": "first\n" + "x" * 100}


def test_logging_continues_while_the_directory_is_missing(path: Path, log: LogFile) -> None:
    moved = path.parent.with_name("moved")
    path.parent.rename(moved)
    log.rotate()
    log.write("second\n")
    assert files(moved / path.name) == {"node.log": "first\nsecond\n"}
    path.parent.mkdir()
    log.rotate()
    log.write("third\n")
    assert files(path) == {"node.log": "third\n"}


def test_a_failed_rotation_is_logged_once(path: Path, log: LogFile) -> None:
    observer = FileLogObserver(log, lambda event: f"{formatEvent(event)}\n")
    globalLogPublisher.addObserver(observer)
    try:
        path.parent.rename(path.parent.with_name("moved"))
        log.write("x" * 100)
        for _ in range(3):
            log.write("more\n")
    finally:
        globalLogPublisher.removeObserver(observer)
    warning = f"cannot rotate the log file, so the current file stays in use: {path}: No such file or directory\n"
    assert (path.parent.with_name("moved") / path.name).read_text() == f"first\n{'x' * 100}{warning}" + "more\n" * 3


def test_a_named_pipe_is_never_renamed(path: Path) -> None:
    path.parent.mkdir()
    os.mkfifo(path)
    log: LogFile = LogFile.fromFullPath(str(path), rotateLength=10)
    reader = os.open(path, os.O_RDONLY)
    for _ in range(3):
        log.write("a longer line\n")
    log.rotate()
    log.write("last\n")
    assert os.read(reader, 1000) == b"a longer line\n" * 3 + b"last\n"
    assert os.listdir(path.parent) == ["node.log"]
    log.close()
    os.close(reader)


def test_a_descriptor_link_is_never_renamed(tmp_path: Path) -> None:
    with (tmp_path / "out").open("w") as out:
        log: LogFile = LogFile.fromFullPath(f"/dev/fd/{out.fileno()}", rotateLength=10)
        for _ in range(3):
            log.write("a longer line\n")
        log.rotate()
        assert not log._has_failed
        log.close()
    assert files(tmp_path / "out") == {"out": "a longer line\n" * 3}
