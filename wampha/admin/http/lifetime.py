"""Lets work on an HTTP request end together with the request or the login that it serves."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final


class Lifetime:
    """The duration of a request or a login. It ends once, and then notifies its observers."""

    def __init__(self) -> None:
        self._observers: Final[dict[Callable[[], None], None]] = {}
        self.ended = False

    def observe(self, on_end: Callable[[], None]) -> None:
        """Call `on_end` when the lifetime ends, or now if it has ended."""
        if self.ended:
            on_end()
        else:
            self._observers[on_end] = None

    def forget(self, on_end: Callable[[], None]) -> None:
        self._observers.pop(on_end, None)

    def end(self) -> None:
        self.ended = True
        observers = list(self._observers)
        self._observers.clear()
        for on_end in observers:
            on_end()
