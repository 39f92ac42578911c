"""The thread pool has a limited queue, and calls no callback after it stops."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Callable
from typing import Any

import pytest
from twisted.logger import capturedLogs, formatEvent

from wampha.base.metrics import Counters
from wampha.system.threads import END_S, THREADS_MAX, WAITING_MAX, Threads, stop_all


class Reactor:
    """A reactor that queues calls from threads until the test runs them."""

    def __init__(self) -> None:
        self.calls: list[Callable[[], Any]] = []
        self.came = threading.Semaphore(0)

    def callFromThread(self, call: Callable[..., Any], *args: Any) -> None:  # noqa: N802 - Twisted's name
        self.calls.append(lambda: call(*args))
        self.came.release()

    def take(self) -> None:
        assert self.came.acquire(timeout=10)
        self.calls.pop(0)()


def test_the_result_is_delivered_in_the_reactor() -> None:
    reactor, results = Reactor(), list[Any]()
    threads = Threads(reactor=reactor, counters=Counters())
    assert threads.run(threading.get_ident, results.append)
    reactor.take()
    assert results != [threading.get_ident()]
    threads.stop()


@pytest.mark.limit("WAITING_MAX", "THREADS_MAX")  # the connection closes without ABORT, so the client retries
def test_tasks_above_the_queue_limit_are_refused_and_counted() -> None:
    reactor, counters, gate = Reactor(), Counters(), threading.Event()
    threads = Threads(reactor=reactor, counters=counters)
    workers = set[int]()

    def work() -> None:
        workers.add(threading.get_ident())
        gate.wait()

    try:
        taken = [threads.run(work, lambda result: None) for _ in range(WAITING_MAX + 1)]
    finally:
        gate.set()  # otherwise a failing test's threads keep the process alive
    assert taken == [True] * WAITING_MAX + [False]
    assert counters["work_refused"] == 1
    reactor.take()
    assert threads.run(work, lambda result: None)
    threads.stop()
    assert 1 <= len(workers) <= THREADS_MAX


def test_no_task_or_callback_runs_after_stop() -> None:
    reactor, results = Reactor(), list[Any]()
    threads = Threads(reactor=reactor, counters=Counters())
    began = threading.Event()
    assert threads.run(began.set, results.append)
    assert began.wait(10)
    threads.stop()
    reactor.take()
    assert not threads.run(lambda: 2, results.append)
    assert results == []


def test_several_pools_stop_in_parallel(monkeypatch: pytest.MonkeyPatch) -> None:
    gate, waited = threading.Event(), [0.0]

    def join(thread: threading.Thread, timeout: float) -> None:
        waited[0] += timeout

    pools = [Threads(reactor=Reactor(), counters=Counters()) for _ in range(3)]
    for pool in pools:
        assert pool.run(gate.wait, lambda result: None)
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "join", join)
        patched.setattr("wampha.system.threads.time.monotonic", lambda: waited[0])
        patched.setattr("wampha.system.threads._interrupt", lambda thread: None)
        stop_all(pools)
    gate.set()
    assert waited[0] == END_S


def test_a_thread_has_time_to_end_after_a_late_interruption(monkeypatch: pytest.MonkeyPatch) -> None:
    """A calculating thread slows down the one that interrupts it, most of all on a busy machine."""
    gate, now, waits = threading.Event(), [0.0], list[float]()

    def interrupt_slowly(thread: threading.Thread) -> None:
        now[0] += END_S

    began = threading.Event()
    threads = Threads(reactor=Reactor(), counters=Counters())
    assert threads.run(lambda: began.set() or gate.wait(), lambda result: None)
    assert began.wait(10)
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "join", lambda thread, timeout: waits.append(timeout))
        patched.setattr("wampha.system.threads.time.monotonic", lambda: now[0])
        patched.setattr("wampha.system.threads._interrupt", interrupt_slowly)
        threads.stop()
    gate.set()
    assert waits == [END_S / 2, END_S / 2]


def test_a_hanging_task_blocks_neither_stop_nor_exit() -> None:
    program = """
import threading
from wampha.base.metrics import Counters
from wampha.system.threads import Threads

threads = Threads(reactor=None, counters=Counters())
began = threading.Event()
threads.run(lambda: began.set() or threading.Event().wait(), print)
began.wait()
threads.stop()
print("stopped")
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=20, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"stopped\n", b"")


@pytest.mark.slow
def test_a_long_calculation_ends_with_the_node() -> None:
    program = """
import threading
from unittest.mock import Mock
from pydantic import BaseModel, field_validator
from wampha.base.metrics import Counters
from wampha.system.threads import Threads

class Section(BaseModel):
    values: list[int]

    @field_validator("values")
    @classmethod
    def check(cls, values):
        began.set()
        while True:
            pass

threads = Threads(reactor=Mock(), counters=Counters())
began = threading.Event()
threads.run(lambda: Section(values=[1]), print)
began.wait()
threads.stop()
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=20, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"", b"")


def test_work_is_refused_if_no_thread_can_be_started(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    reactor, counters = Reactor(), Counters()
    threads = Threads(reactor=reactor, counters=counters)
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", fail)
        assert not threads.run(int, print)
    assert counters["work_refused"] == 1
    results = list[Any]()
    assert threads.run(int, results.append)
    reactor.take()
    assert results == [0]
    threads.stop()


def test_a_failure_to_start_a_thread_is_logged_once_until_one_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    def start(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    threads = Threads(reactor=Reactor(), counters=Counters())
    with capturedLogs() as said, monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", start)
        assert not any(threads.run(threading.get_ident, lambda result: None) for _ in range(3))
    assert ["TasksMax" in formatEvent(event) for event in said] == [True]
    assert threads.run(threading.get_ident, lambda result: None)
    threads.stop()
