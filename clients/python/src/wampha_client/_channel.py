"""The part of a connection that does not depend on its transport: the listener, and the heartbeat."""

from __future__ import annotations

from collections import deque
from typing import Final, Protocol

from wampha_client._scope import Loop, Outcome, Scope, Undo

_SILENT_BEATS_MAX: Final = 3


class Lost(Exception):
    """The error of requests whose connection has ended."""


class Listener[Message](Protocol):
    """The user of a connection."""

    def on_message(self, message: Message, /) -> None: ...

    def on_beat(self) -> None:
        """Make the node show a sign of life."""

    def on_lost(self) -> None:
        """Handle the connection's end. This may be called more than once."""


class Channel[Message](Scope):
    """A connection to one node. Without a listener, it keeps its messages and its end for the next one."""

    def __init__(self, loop: Loop, url: str) -> None:
        super().__init__(loop)
        self.unread: Final[deque[Message]] = deque()
        self.url: Final = url
        self.opened: Final[Outcome[None]] = self.guard(Outcome())
        self.answered: Final[Outcome[None]] = self.guard(Outcome())  # settled by the first unread message
        self._listener: Listener[Message] | None = None
        self._silent_beats = 1
        self._stop_timer: Undo = lambda: None

    @property
    def _name(self) -> str:
        """The connection's name in an error message."""
        raise NotImplementedError

    def _abort(self) -> None:
        """Close the transport at once."""
        raise NotImplementedError

    def listen(self, listener: Listener[Message]) -> None:
        self._listener = listener
        while self.unread:
            listener.on_message(self.unread.popleft())
        if self.error:
            listener.on_lost()

    def pause(self) -> None:
        """Remove the listener. The node may be silent until the next one."""
        self._listener = None

    def drop(self, reason: str) -> None:
        """End the connection at once."""
        if self.error:
            return
        self.stop_beats()
        self._abort()
        listener = self._listener
        self.end(Lost(f"{self._name}: {reason}"))
        if listener is not None:
            listener.on_lost()

    def on_open(self) -> None:
        self.opened.settle()

    def on_bytes(self) -> None:
        """Count any bytes as a sign of life, so that a message may take longer than the heartbeat allows."""
        self._silent_beats = 0

    def on_message(self, message: Message) -> None:
        if self.error:
            return
        if self._listener is None:
            self.unread.append(message)
            self.answered.settle()
        else:
            self._listener.on_message(message)

    def start_beats(self, heartbeat_s: float) -> None:
        """End the connection if its node is silent for three intervals."""
        self._stop_timer = self.loop.later(heartbeat_s, lambda: self._beat(heartbeat_s))

    def stop_beats(self) -> None:
        self._stop_timer()

    def _beat(self, heartbeat_s: float) -> None:
        """Count intervals instead of reading a clock, so that a blocked program does not blame its node."""
        self.start_beats(heartbeat_s)
        if self._listener is None:
            return
        self._silent_beats += 1
        if self._silent_beats > _SILENT_BEATS_MAX:
            self.drop("The node does not answer.")
        else:
            self._listener.on_beat()
