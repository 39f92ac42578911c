"""Let Ctrl-C and SIGTERM end a run of pytest, with all its processes.

Without this, SIGTERM would stop only the reactor. Nodes have their own sessions, so Ctrl-C would not reach them.
"""

from __future__ import annotations

import os
import signal
import traceback
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any, Final

import greenlet
import pytest

from tests.support import warm


class RunningTest:
    """The test that a signal handler has interrupted. Create this object outside the reactor."""

    def __init__(self, config: pytest.Config) -> None:
        self._tests: Final = str(config.rootpath / "tests")
        self._pytest: Final = greenlet.getcurrent()

    def throw(self, error: BaseException, frame: FrameType | None) -> None:
        """End the test with `error`. `frame` is the signal handler's argument."""
        if any(each.f_code.co_filename.startswith(self._tests) for each, _ in traceback.walk_stack(frame)):
            raise error
        self._pytest.throw(error)  # the test waits for a Deferred, and the reactor would only log an exception


class Interrupts:
    """A pytest plugin that interrupts the running tests, lets their fixtures clean up, and kills what remains.

    pytest-xdist gives its workers ten seconds to clean up. A second Ctrl-C ends the wait.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._test: Final = RunningTest(config)
        self._is_worker: Final = hasattr(config, "workerinput")
        self._workers: Final[set[int]] = set()  # their process ids
        self._is_interrupted = False
        self._session: pytest.Session

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        from twisted.internet import reactor

        self._session = session
        self._handle_signals()
        reactor.callWhenRunning(self._handle_signals)  # its start replaces the handler of SIGTERM

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._handle_signals()  # an earlier test may have reset the handlers

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_newgateway(self, gateway: Any) -> None:
        self._workers.add(gateway.remote_exec("import os; channel.send(os.getpid())").receive())

    @pytest.hookimpl(tryfirst=True)
    def pytest_unconfigure(self) -> None:
        if self._is_interrupted:
            _kill_descendants()

    def _handle_signals(self) -> None:
        signal.signal(signal.SIGINT, self._interrupt)
        signal.signal(signal.SIGTERM, self._interrupt)

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        if self._is_interrupted:
            if self._is_worker or number == signal.SIGTERM:
                return  # a signal to the process group arrives again, through the controller or make
            _kill_descendants()
            os._exit(pytest.ExitCode.INTERRUPTED)
        self._is_interrupted = True
        self._session.shouldstop = signal.Signals(number).name  # the test may catch the exception
        warm.adopt_orphans(True)
        for worker in self._workers & _children():
            os.kill(worker, number)
        self._test.throw(KeyboardInterrupt(), frame)


def _kill_descendants() -> None:
    """Kill the child processes, and then their orphans, until none is left."""
    warm.adopt_orphans(True)
    while children := _children():
        for child in children:
            with suppress(ProcessLookupError, ChildProcessError):  # another thread has reaped it
                os.kill(child, signal.SIGKILL)
                os.waitpid(child, 0)


def _children() -> set[int]:
    found: set[int] = set()
    for thread in Path("/proc/self/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has ended
            found.update(map(int, (thread / "children").read_text().split()))
    return found
