"""Let many waiters share one request, such as a question to other nodes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final


class SerialRequests[Waiter]:
    """A series of requests, of which one is pending at a time.

    A round serves only those that waited when it began, because its answer may be too old for later ones.
    """

    def __init__(self, begin: Callable[[list[Waiter]], None]) -> None:
        """`begin` gets the waiters of a new round. It must pass that list to `end`, at once or later."""
        self.current: list[Waiter] | None = None  # the waiters of the pending round
        self.next: list[Waiter] = []
        self._begin: Final = begin

    def join(self, *waiters: Waiter) -> None:
        """Add waiters to the next round. That round begins now, unless another one is pending."""
        self.next += waiters
        if self.next and self.current is None:
            self.current = self.next
            self.next = []
            self._begin(self.current)

    def end(self, waiters: list[Waiter], notify: Callable[[Waiter], object] | None = None) -> None:
        """End a round, pass each of its waiters to `notify`, and begin the next round.

        Do nothing if the round has already ended, or `clear` has dropped it.
        """
        if waiters is self.current:
            self.current = None
            try:
                if notify is not None:
                    for waiter in waiters:
                        notify(waiter)
            finally:  # a bug in one waiter must not stop later rounds
                self.join()

    def clear(self) -> None:
        """Drop all waiters without notifying them."""
        self.current = None
        self.next = []
