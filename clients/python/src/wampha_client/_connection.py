"""A connection to one node, which ends if that node falls silent."""

from __future__ import annotations

from collections import deque
from typing import Any, Final, Protocol

from wampha_client._rotation import Rotation
from wampha_client._route import Tunnel
from wampha_client._scope import Loop, Outcome, Scope
from wampha_client._socket import Socket
from wampha_client._values import without_secrets

_TOO_LARGE: Final = 1009  # a WebSocket close code
_SILENT_BEATS_MAX: Final = 3


class Lost(Exception):
    """The error of requests whose connection has ended."""


class Listener(Protocol):
    """The user of a connection."""

    def on_message(self, data: bytes) -> None: ...

    def on_beat(self) -> None:
        """Make the node show a sign of life."""

    def on_lost(self) -> None:
        """Handle the connection's end. This may be called more than once."""


class Connection(Scope):
    """A WebSocket with a heartbeat. Without a listener, it keeps its messages and its end for the next one."""

    def __init__(self, loop: Loop, url: str, heartbeat_s: float, rotation: Rotation) -> None:
        super().__init__(loop)
        self.unread: Final[deque[bytes]] = deque()
        self.url: Final = url
        self.socket: Final = Socket(url, self, rotation)
        self.tunnel: Tunnel | None = None
        self.accepted: Final[Outcome[None]] = Outcome()  # settled only if a machine accepts the TCP connection
        self.opened: Final[Outcome[None]] = self.guard(Outcome())
        self.answered: Final[Outcome[None]] = self.guard(Outcome())  # settled by the first unread message
        self._heartbeat_s: Final = heartbeat_s
        self._listener: Listener | None = None
        self._silent_beats = 1
        self.message_bytes_max: int | None = None  # a node before 0.14.0 does not announce it
        self._stop_timer = loop.later(heartbeat_s, self._beat)

    @property
    def was_too_large(self) -> bool:
        return self.socket.close_code == _TOO_LARGE

    def open(self, tls: Any, tunnel: Tunnel | None) -> None:
        """Start to connect. Raises an error if that is impossible, as with wrong TLS options."""
        self.tunnel = tunnel
        try:
            attempt = self.loop.connect(self.socket, tls, tunnel)
        except Exception:
            self.drop("Cannot connect.")
            raise
        connecting = self.loop.attempt(lambda: attempt)
        connecting.when_failed(lambda error: self.drop(str(error) or repr(error)))
        self.ended.when_done(lambda: connecting.is_done or connecting.cancel())

    def listen(self, listener: Listener) -> None:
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
        self._stop_timer()
        self.socket.abort()
        listener = self._listener
        way = f" through the proxy {self.tunnel.host}" if self.tunnel else ""
        self.end(Lost(f"{without_secrets(self.url)}{way}: {reason}"))
        if listener is not None:
            listener.on_lost()

    def on_accept(self) -> None:
        if not self.error:
            self.accepted.settle()

    def on_open(self) -> None:
        self.opened.settle()

    def on_bytes(self) -> None:
        """Count any bytes as a sign of life, so that a message may take longer than the heartbeat allows."""
        self._silent_beats = 0

    def on_message(self, data: bytes) -> None:
        if self.error:
            return
        if self._listener is None:
            self.unread.append(data)
            self.answered.settle()
        else:
            self._listener.on_message(data)

    def _beat(self) -> None:
        """Count intervals instead of reading a clock, so that a blocked program does not blame its node."""
        self._stop_timer = self.loop.later(self._heartbeat_s, self._beat)
        if self._listener is None:
            return
        self._silent_beats += 1
        if self._silent_beats > _SILENT_BEATS_MAX:
            self.drop("The node does not answer.")
        else:
            self._listener.on_beat()
