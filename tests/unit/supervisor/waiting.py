"""Wait for child processes while the reactor runs."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from twisted.internet import defer, reactor
from twisted.internet.task import deferLater

TIMEOUT_S = 20.0  # generous, for a busy machine


@defer.inlineCallbacks
def until(true: Callable[[], object]):
    end = time.monotonic() + TIMEOUT_S
    while not true():
        assert time.monotonic() < end, "timed out"
        yield deferLater(reactor, 0.02, lambda: None)


def alive(pid: int) -> bool:
    """Return True if the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
