"""The connection that a session has moved away from. Only the calls that were running still use it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

from wampha_client._connection import Connection
from wampha_client._scope import Outcome

FLUSH: Final = "wampha.session.flush"


class MovedLink(Protocol):
    """The `Link` methods that a tail calls."""

    def handle(self, data: bytes, source: Connection) -> None: ...
    def call_now(self, procedure: str, connection: Connection | None = None) -> Outcome[Any]: ...


class Tail:
    """The listener of the old connection.

    Each message to or from it waits for a later `flush` on the new connection. So a result follows the events that
    were published before it (G10).
    """

    def __init__(self, link: MovedLink, connection: Connection) -> None:
        self._steps: Final[deque[Callable[[], object]]] = deque()  # each sends or handles a message; oldest first
        self.connection: Final = connection
        self.finished: Final[Outcome[None]] = Outcome()
        self._link: Final = link
        self._is_flushing = False

    def on_message(self, data: bytes) -> None:
        self.add(partial(self._link.handle, data, self.connection))

    def on_beat(self) -> None:
        self._link.call_now(FLUSH, self.connection)

    def on_lost(self) -> None:
        self.add(self.finished.settle)

    def add(self, step: Callable[[], object]) -> None:
        self._steps.append(step)
        self._flush()

    def abort(self) -> None:
        """Close the connection at the session's end. Discard its results, since earlier parts of them may be lost."""
        self.connection.pause()
        self.connection.drop("The session has ended.")
        self._steps.clear()

    def _flush(self) -> None:
        if self._steps and not self._is_flushing:
            self._is_flushing = True
            self._link.call_now(FLUSH).when_done(partial(self._take_steps, len(self._steps)))

    def _take_steps(self, count: int) -> None:
        for _ in range(count):
            if self._steps:  # unless the session has ended
                self._steps.popleft()()
        self._is_flushing = False
        self._flush()
