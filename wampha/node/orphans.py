"""Reap orphaned processes, which Linux hands to the node if it is process 1 of a container."""

from __future__ import annotations

import os
from typing import Any, Final

from twisted.internet import process

_EVERY_S: Final = 5.0


def reap_orphans(reactor: Any) -> None:
    """If this is process 1, reap exited orphans periodically, so that zombies don't use up process ids.

    Orphans come, for example, from a component that starts background processes.
    """
    if os.getpid() == 1:
        reactor.callLater(_EVERY_S, _reap, reactor)


def _reap(reactor: Any) -> None:
    reactor.callLater(_EVERY_S, _reap, reactor)
    try:
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid in process.reapProcessHandlers:
                return  # Twisted started this child and will reap it
            os.waitpid(ended.si_pid, 0)
    except ChildProcessError:
        return  # there are no children
