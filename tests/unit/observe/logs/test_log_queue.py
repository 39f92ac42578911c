"""A log reader that hangs never blocks the node, and gets the queued lines when it continues."""

from __future__ import annotations

import errno
import os
import pty
import select
import signal
import subprocess
import sys
import syslog
import termios
import threading
from collections.abc import Iterator
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import IO, Any

import pytest
from twisted.python import syslog as twisted_syslog
from twisted.scripts._twistd_unix import UnixAppLogger

from tests.support.nodes import eventually
from wampha.observe.logs import queue as log_queue
from wampha.observe.logs.logs import TEXT, Logs
from wampha.observe.logs.queue import UNREAD_BYTES_MAX, LogPipe, SystemLog, nonblocking

LINE = "a line of the log, with an ä and a \N{FACE WITH OK GESTURE}\n"
LINE_BYTES = len(LINE.encode())
PIPE_BYTES = 65_536
Pipe = tuple[IO[str], int]


@pytest.fixture(autouse=True)
def _reactor_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_queue, "is_reactor_running", lambda: True)


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    reader, writer = os.pipe()
    with os.fdopen(writer, "w", encoding="utf-8") as out, os.fdopen(reader, "rb", 0):
        yield out, reader


def read(reader: int, size: int) -> str:
    data = b""
    while len(data) < size:
        assert select.select([reader], [], [], 20)[0], f"got only {len(data)} of {size} bytes"
        data += os.read(reader, size - len(data))
    return data.decode()


def assert_reads(reader: int, expected: str) -> None:
    assert read(reader, len(expected.encode())) == expected


def run(program: str) -> bytes:
    # Python 3.12 and later warn about a fork in a process with threads.
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    result = subprocess.run(command, capture_output=True, timeout=60, check=True)
    assert result.stderr == b""
    return result.stdout


@pytest.mark.parametrize("is_blocking", [True, False])
def test_a_late_reader_gets_all_lines_in_order(pipe: Pipe, is_blocking: bool) -> None:
    out, reader = pipe
    os.set_blocking(out.fileno(), is_blocking)
    log = LogPipe(out)
    lines = ["\N{FACE WITH OK GESTURE}" * 50_000, *(f"{number} {LINE}" for number in range(3000))]
    for line in lines:
        log.write(line)
    assert_reads(reader, "".join(lines))


@pytest.mark.slow
def test_a_full_queue_refuses_new_lines_and_keeps_the_old_ones(pipe: Pipe) -> None:
    out, reader = pipe
    log, count = LogPipe(out), 0
    with pytest.raises(OSError, match="not reading") as refused:
        while True:
            log.write(LINE)
            count += 1
    assert refused.value.errno == errno.EAGAIN
    assert UNREAD_BYTES_MAX - LINE_BYTES <= count * LINE_BYTES <= UNREAD_BYTES_MAX + PIPE_BYTES
    assert_reads(reader, LINE * count)


@pytest.mark.limit("UNREAD_BYTES_MAX")  # unread log lines are dropped and counted
def test_lines_beyond_the_limit_are_counted_and_reported(pipe: Pipe) -> None:
    out, reader = pipe
    logs, text = Logs("info", TEXT), "x" * (UNREAD_BYTES_MAX - 10) + "\n"
    logs.observer(out)
    for each in (text, LINE, LINE):
        assert logs.write(each)
    assert logs.lost == 2
    assert_reads(reader, text)
    queue: Any = logs._lines._outFile  # type: ignore[union-attr]
    eventually(lambda: queue._size == 0, 20, "an empty queue")
    logs.write("at last\n")
    assert os.read(reader, 1000).endswith(b"2 log lines were lost: the log reader is not reading\nat last\n")
    assert logs.lost == 0


def test_writes_fail_without_a_reader_and_recover_with_a_new_one(tmp_path: Path) -> None:
    fifo = tmp_path / "log"
    os.mkfifo(fifo)
    reader = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    with fifo.open("w") as out:
        log = LogPipe(out)
        os.close(reader)
        log.write("first\n")
        eventually(lambda: log._error, 20, "the error")
        with pytest.raises(BrokenPipeError):
            log.write("lost\n")
        reader = os.open(fifo, os.O_RDONLY)
        eventually(lambda: log._error is None, 20, "the recovery")
        log.write("last\n")
        assert_reads(reader, "first\nlast\n")
    os.close(reader)


def test_without_a_reactor_a_hanging_reader_causes_only_one_wait(monkeypatch: pytest.MonkeyPatch, pipe: Pipe) -> None:
    monkeypatch.setattr(log_queue, "is_reactor_running", lambda: False)
    monkeypatch.setattr(log_queue, "_FLUSH_TIMEOUT_S", 0.01)
    out, reader = pipe
    log, text = LogPipe(out), "x" * 2 * PIPE_BYTES
    log.write(text)
    flushed = log._flushed
    log.write(LINE)
    assert flushed is not None and log._flushed is flushed
    assert_reads(reader, text + LINE)


def test_a_stopped_terminal_does_not_block() -> None:
    ours, theirs = pty.openpty()
    with os.fdopen(theirs, "w", encoding="utf-8") as out:
        log = nonblocking(out)
        termios.tcflow(theirs, termios.TCOOFF)  # Ctrl-S
        for _ in range(3000):
            log.write(LINE)
        assert not select.select([ours], [], [], 0)[0]
        termios.tcflow(theirs, termios.TCOON)
        assert_reads(ours, LINE.replace("\n", "\r\n") * 3000)
    os.close(ours)


def test_threads_write_whole_lines(pipe: Pipe) -> None:
    out, reader = pipe
    log, lines = LogPipe(out), [letter * 5000 + "\n" for letter in "abc"]

    def add(line: str) -> None:
        for _ in range(60):
            log.write(line)

    for line in lines:
        threading.Thread(target=add, args=(line,), daemon=True).start()
    assert sorted(read(reader, 180 * 5001).splitlines(keepends=True)) == sorted(lines * 60)


def test_a_file_has_each_line_before_the_node_continues(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_queue, "_FILE_WAIT_S", 20)
    with (tmp_path / "log").open("w", encoding="utf-8") as out:
        log = nonblocking(out)
        for count in range(1, 20):
            log.write(LINE)
            assert os.fstat(out.fileno()).st_size == count * LINE_BYTES


@pytest.mark.slow
def test_queued_lines_are_written_when_the_reactor_stops() -> None:
    program = """
import os, sys, time
from twisted.internet import reactor
from wampha.observe.logs import queue as log_queue

log_queue._FLUSH_TIMEOUT_S = 20
log = log_queue.LogPipe(sys.stdout)
write = log._write
log._write = lambda item: time.sleep(0.1) or write(item)
reactor.callLater(0, lambda: (log.write("last"), reactor.stop()))
reactor.run()
os._exit(0)
"""
    assert run(program) == b"last"


def test_every_open_file_is_wrapped(tmp_path: Path) -> None:
    with (tmp_path / "log").open("w") as out:
        assert isinstance(nonblocking(out), LogPipe)
    assert nonblocking(out) is out, "closed"
    without_descriptor: Any = SimpleNamespace(write=print)
    assert nonblocking(without_descriptor) is without_descriptor


def test_twistd_uses_our_syslog_observer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(twisted_syslog, "SyslogObserver", twisted_syslog.SyslogObserver)  # restored after the test
    log_queue.install_syslog()
    observer = UnixAppLogger({"syslog": True, "prefix": "wampha"})._getLogObserver()
    assert type(observer.__self__) is SystemLog


@pytest.mark.limit("UNREAD_BYTES_MAX")
def test_syslog_reports_lost_lines_in_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    resumed, lines, blocked = threading.Event(), SimpleQueue[str](), set[int]()

    def hanging_syslog(_: int, line: str) -> None:
        blocked.update(signal.pthread_sigmask(signal.SIG_BLOCK, ()))
        resumed.wait()
        lines.put(line)

    monkeypatch.setattr(syslog, "syslog", hanging_syslog)
    log, texts = SystemLog("wampha"), [letter * (UNREAD_BYTES_MAX // 2) for letter in "abcde"]
    for text in texts:
        log.syslog(6, text)
    resumed.set()
    assert [lines.get(timeout=20) for _ in range(2)] == texts[:2]
    log.syslog(6, "last")
    assert lines.get(timeout=20) == "[wampha.observe] 3 log lines were lost; next line: last"
    assert signal.SIGHUP in blocked - signal.pthread_sigmask(signal.SIG_BLOCK, ()), "only the thread blocks signals"


@pytest.mark.slow
@pytest.mark.parametrize("write", ["LogPipe(sys.stdout).write", "partial(SystemLog('wampha').syslog, 6)"])
def test_lines_survive_a_fork_and_a_sudden_exit(write: str) -> None:
    program = f"""
import os, signal, sys, syslog
from functools import partial
from wampha.observe.logs.queue import LogPipe, SystemLog

syslog.syslog = lambda _, line: os.write(1, line.encode())
write = {write}
write("before ")
if os.fork():
    os._exit(0)
write("after")
os.kill(os.getpid(), signal.SIGKILL)
"""
    assert run(program) == b"before after"


@pytest.mark.slow
def test_a_signal_handler_can_log_while_it_interrupts_another_line() -> None:
    run("""
import signal, syslog
from wampha.observe.logs import queue as log_queue

syslog.syslog = lambda *_: None
log_queue.is_reactor_running = lambda: True
log = log_queue.SystemLog("wampha")
signals = 0

def stop(*_):
    global signals
    signals += 1
    log.syslog(6, "Received SIGTERM, shutting down.")
    signal.setitimer(signal.ITIMER_REAL, 0.0003)

signal.signal(signal.SIGALRM, stop)
signal.setitimer(signal.ITIMER_REAL, 0.0003)
while signals < 500:
    log.syslog(6, "a line")
signal.signal(signal.SIGALRM, signal.SIG_IGN)
""")
