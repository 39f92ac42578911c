"""The object for which a message waits while an authorizer or a payload check decides on it."""

from __future__ import annotations

from collections.abc import Callable


class PendingDecision:
    """A pending decision of an authorizer or payload check."""

    __slots__ = ("_waiting", "made")

    def __init__(self) -> None:
        self.made = False
        self._waiting: list[Callable[[], None]] = []

    def then(self, call: Callable[[], None]) -> None:
        """Run `call` once when the procedure has answered or failed. Use this only while `made` is False."""
        self._waiting.append(call)

    def make(self) -> None:
        self.made = True
        waiting = self._waiting
        self._waiting = []
        for call in waiting:
            call()
