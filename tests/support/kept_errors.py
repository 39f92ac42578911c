"""Find the caught errors that are still in memory with their frames, which refer to a whole message."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

from wampha.base.gc_pause import uncollected
from wampha.errors import WamphaError


def errors_with_frames() -> list[WamphaError]:
    """Return the errors that have a traceback. The collector lists them even if a message (`Hot`) hides their cycle."""
    return [each for each in gc.get_objects() if issubclass(type(each), WamphaError) and each.__traceback__]


@contextmanager
def keeping_no_frames() -> Iterator[None]:
    """Fail if an error from the `with` block keeps its frames, also in a reference cycle."""
    with uncollected():
        earlier = errors_with_frames()
        yield
        assert [each for each in errors_with_frames() if each not in earlier] == []
