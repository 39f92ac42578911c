"""The connection that a session has moved away from. Only the calls that were running still use it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from wampha_client._channel import Channel
from wampha_client._scope import Outcome, run
from wampha_client._values import WampError

FLUSH: Final = "wampha.session.flush"
_WINDOWS_AHEAD: Final = 4  # of one stream, which wait for a flush; that takes up to two round trips, plus the nodes'


class MovedLink[AnyChannel: Channel[Any]](Protocol):
    """The session of a tail. Its messages have the type that its connections deliver."""

    last_request: int

    def guard(self, awaited: Outcome[None]) -> Outcome[None]: ...
    def handle(self, message: Any, source: AnyChannel, /) -> None: ...
    def call_now(self, procedure: str, connection: AnyChannel | None = None) -> Outcome[Any]: ...

    def refused_call(self, message: Any, /) -> int | None:
        """Return the request id if the message is the ERROR for a call."""


class Tail[AnyChannel: Channel[Any]]:
    """The listener of the old connection.

    Each message to or from it waits for a later `flush` on the new connection. So a result follows the events that
    were published before it (G10).
    """

    def __init__(self, link: MovedLink[AnyChannel], connection: AnyChannel) -> None:
        self._steps: Final[deque[Callable[[], object]]] = deque()  # each sends or handles a message; oldest first
        self._windows: Final[dict[int, deque[Outcome[None]]]] = {}  # INVOCATION id -> the sending of its last windows
        self._pings: Final[set[int]] = set()  # the unanswered requests of `pace`
        self.connection: Final = connection
        self.finished: Final[Outcome[None]] = Outcome()
        self._link: Final = link
        self._is_flushing = False

    def on_message(self, message: Any) -> None:
        request = self._link.refused_call(message)
        if request in self._pings:
            self._pings.remove(request)
            self._link.handle(message, self.connection)
        else:
            self.add(partial(self._link.handle, message, self.connection))

    def on_beat(self) -> None:
        self._link.call_now(FLUSH, self.connection)

    def on_lost(self) -> None:
        self.add(self.finished.settle)

    def add(self, step: Callable[[], object]) -> None:
        self._steps.append(step)
        if not self._is_flushing:
            self._flush()

    def pace(self, invocation: int) -> Outcome[None]:
        """Wait until a stream may produce its next window. That takes one round trip, as it did before the move."""
        return run(self._pace(self._windows.setdefault(invocation, deque())))

    async def _pace(self, windows: deque[Outcome[None]]) -> None:
        sent = Outcome[None]()
        windows.append(sent)
        self.add(sent.settle)
        ping = self._link.call_now(FLUSH, self.connection)
        self._pings.add(self._link.last_request)
        with suppress(WampError):  # the old node refuses each call
            await ping
        if len(windows) >= _WINDOWS_AHEAD:
            await self._link.guard(windows.popleft())

    def abort(self) -> None:
        """Close the connection at the session's end. Discard its results, since earlier parts of them may be lost."""
        self.connection.pause()
        self.connection.drop("The session has ended.")
        self._steps.clear()

    def _flush(self) -> None:
        self._is_flushing = bool(self._steps)
        if self._steps:
            self._link.call_now(FLUSH).when_done(partial(self._take_steps, len(self._steps)))

    def _take_steps(self, count: int) -> None:
        """Continue even after a refused flush, since a refusal could outlast the old connection (protocol rule 405)."""
        for _ in range(count):
            if self._steps:  # unless the session has ended
                self._steps.popleft()()
        self._flush()
