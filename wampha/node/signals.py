"""Handle the signals that stop a node, and defer its control signals (SIGHUP, SIGUSR1, SIGUSR2) during the start."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

from twisted.internet.error import ReactorNotRunning

from wampha.node import process_one

_CONTROL_SIGNALS: Final = frozenset((signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2))


def block_control_signals(*, hangup: bool) -> None:
    """Block SIGUSR1, SIGUSR2 and, with `hangup`, SIGHUP. They would kill a process that has no handlers yet."""
    signal.pthread_sigmask(signal.SIG_BLOCK, _CONTROL_SIGNALS if hangup else _CONTROL_SIGNALS - {signal.SIGHUP})


def unblock_control_signals() -> None:
    """Unblock SIGHUP, SIGUSR1 and SIGUSR2. Call this after installing their handlers."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _CONTROL_SIGNALS)


def stop_once(reactor: Any) -> None:
    """Make the first SIGINT or SIGTERM stop the reactor, even before it runs, and ignore later ones.

    Twisted installs its handlers only when the reactor starts, and logs an error for a second signal. A signal that is
    already ignored stays ignored, such as SIGINT in a shell's background job.
    """
    first = threading.Lock()  # acquiring it is atomic, even if a signal interrupts a handler

    def only_first(handler: Callable[[int, FrameType | None], None]) -> Callable[[int, FrameType | None], None]:
        def stop(number: int, frame: FrameType | None = None) -> None:
            if first.acquire(blocking=False):
                handler(number, frame)

        return stop

    # The reactor installs these attributes as handlers when it starts.
    reactor.sigInt = only_first(reactor.sigInt)
    reactor.sigTerm = only_first(reactor.sigTerm)
    for number, handler in ((signal.SIGINT, reactor.sigInt), (signal.SIGTERM, reactor.sigTerm)):
        if signal.getsignal(number) in (signal.SIG_DFL, signal.default_int_handler, process_one.exit_now):
            signal.signal(number, handler)


def stop(reactor: Any) -> None:
    with contextlib.suppress(ReactorNotRunning):
        reactor.stop()


def ignore_stop_signals(reactor: Any) -> None:
    """Ignore SIGINT and SIGTERM, for a worker that only votes. Its parent kills it once the others have exited."""
    reactor.sigInt = reactor.sigTerm = lambda *_: None
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
