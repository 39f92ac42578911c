"""Import many modules without the cost of the garbage collector."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def importing() -> Iterator[None]:
    """Pause the garbage collector in a `with` block. If the block loads modules, exempt all objects from collections.

    Modules last as long as the process, but the collector would walk them many times, also at exit. Use this only
    while a process starts, because an exempted cycle is never freed.
    """
    modules_before = len(sys.modules)
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > modules_before:
            gc.freeze()
        if was_enabled:
            gc.enable()
