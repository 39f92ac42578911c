"""Let SIGTERM stop a starting node that is process 1 of a container.

Linux drops signals for which process 1 has no handler, so the container runtime would time out and kill the node. The
node's imports take a second or more, so this module runs first and imports almost nothing.
"""

from __future__ import annotations

import os
import signal
from types import FrameType


def exit_on_sigterm() -> None:
    """If this is process 1, make SIGTERM exit at once, until the node installs its own handler."""
    if os.getpid() == 1 and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, exit_now)


def exit_now(number: int, _: FrameType | None) -> None:
    """Exit at once with the conventional status for a process that a signal killed."""
    os._exit(128 + number)
