"""The signals that ask a program to stop. Windows lacks asyncio's `add_signal_handler`, so this uses `signal.signal`.

A process has one handler per signal, which all its clients share.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

_NAMES: Final = ("SIGINT", "SIGTERM", "SIGBREAK")  # only Windows has the last one, for Ctrl-Break
_LISTENERS: Final[set[Callable[[], object]]] = set()
_REPLACED: Final[dict[int, Any]] = {}  # signal -> the application's handler


@contextmanager
def on_stop_signal(listener: Callable[[], object]) -> Iterator[None]:
    """Call the listener at each stop signal. It may interrupt any code of the main thread."""
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError("Only the main thread gets signals. In this thread, use `closed` and `drain`, not `serve`.")
    _LISTENERS.add(listener)
    try:
        if len(_LISTENERS) == 1:
            _install()
        yield
    finally:
        _LISTENERS.discard(listener)
        if not _LISTENERS:
            _restore()


def _install() -> None:
    for number in (getattr(signal, name) for name in _NAMES if hasattr(signal, name)):
        if signal.getsignal(number) is not None:  # Python cannot restore a handler that C code has set
            _REPLACED[number] = signal.signal(number, _notify)


def _notify(number: int, _frame: object) -> None:
    if number == signal.SIGINT:  # a second Ctrl-C must also end a handler that blocks the event loop
        signal.signal(number, signal.default_int_handler)
    for listener in list(_LISTENERS):
        listener()


def _restore() -> None:
    _LISTENERS.clear()
    while _REPLACED:
        signal.signal(*_REPLACED.popitem())


if hasattr(os, "register_at_fork"):  # a process pool ends its children with SIGTERM
    os.register_at_fork(after_in_child=_restore)
