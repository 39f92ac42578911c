"""Tune the garbage collector and the memory allocator."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

MIB: Final = 1024 * 1024
# Parameters of glibc's mallopt(3).
_TRIM_THRESHOLD: Final = -1
_MMAP_THRESHOLD: Final = -3
_KEPT_BYTES: Final = 8 * MIB  # free memory kept at the top of the heap: enough to copy a few 1 MiB messages
_MMAP_BYTES: Final = 4 * MIB  # larger blocks get their own mapping, which is released when they are freed


def tune_collector() -> None:
    """Run the garbage collector less often, and exempt all objects that exist now from later collections.

    Routing creates almost no cycles, but every collection walks the tables. With 100,000 subscriptions, Python's
    default thresholds cost 40 % of the time of a SUBSCRIBE.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 10, 10)


def exempt_survivors() -> None:
    """Collect the young objects, and exempt all others from later collections. Reference counts still free them.

    Call this rarely, while many long-lived objects are created. Any of them that later ends in a cycle is never freed.
    """
    gc.collect(1)
    gc.freeze()


@contextmanager
def uncollected() -> Iterator[None]:
    """Pause the garbage collector in a `with` block. It would repeatedly walk a large structure that is being built."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def keep_freed_memory() -> bool:
    """Make glibc keep some freed memory for the next large message.

    By default, glibc releases it at once and the kernel must clear each page again. That doubles the cost of a 1 MB
    event. Return False with another C library, or if a `MALLOC_` environment variable is set.
    """
    if any(name.startswith("MALLOC_") for name in os.environ):
        return False
    try:
        import ctypes  # noqa: PLC0415 - not every Python has it

        mallopt = ctypes.CDLL(None).mallopt
        return bool(mallopt(_TRIM_THRESHOLD, _KEPT_BYTES) and mallopt(_MMAP_THRESHOLD, _MMAP_BYTES))
    except (ImportError, OSError, AttributeError, MemoryError):  # the last one under MemoryDenyWriteExecute
        return False
