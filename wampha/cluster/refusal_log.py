"""Logs failed and refused connections between nodes, without repeating the same message."""

from __future__ import annotations

from typing import Final

from wampha.cluster.handshake import Refusal
from wampha.logger import Logger

_QUIET_TICKS: Final = 120  # one minute between two log lines for the same host and reason
_STRANGERS_MAX: Final = 256
_RECENT_TICKS: Final = 10  # 5 s; a refused node has retried by then


class RefusalLog:
    _log = Logger(namespace="wampha.cluster")

    def __init__(self) -> None:
        self._errors: Final[dict[str, str]] = {}  # dialled peer -> the last logged error
        self._strangers: Final[dict[tuple[str, Refusal | None], int]] = {}  # (host, reason) -> tick of the log line
        self._refusals: Final[dict[str, tuple[str, int]]] = {}  # voter -> (message, tick) of the last refusal
        self._ticks = 0

    def tick(self) -> None:
        """Advance the clock that expires recorded refusals and limits the log rate. Call this every 0.5 s."""
        self._ticks += 1

    def log_error(self, name: str, message: str) -> None:
        """Log why dialling a peer failed, unless the previous attempt failed with the same message."""
        if self._errors.get(name) != message:
            self._errors[name] = message
            self._log.warn("peer {name} at {sentence}", name=name, sentence=message)

    def clear_errors(self, name: str) -> None:
        """Forget a peer's last error and refusal. Call this when the peer has connected."""
        self._errors.pop(name, None)
        self._refusals.pop(name, None)

    def record_refusal(self, name: str, message: str) -> None:
        """Remember for status reports that this node refused the voter `name`, or was refused by it."""
        self._refusals[name] = (message, self._ticks)

    def recent_refusal(self, name: str) -> str | None:
        """Return the refusal that was recorded for this voter in the last 5 s, if any."""
        message, tick = self._refusals.get(name, (None, 0))
        return message if self._ticks - tick < _RECENT_TICKS else None

    def log_refused(self, address: str, reason: Refusal | None, message: str) -> None:
        """Log a refused incoming connection, at most once per minute for each host and reason."""
        key = (address.rpartition(":")[0], reason)
        logged_at = self._strangers.get(key)
        if logged_at is not None and self._ticks - logged_at < _QUIET_TICKS:
            return
        if len(self._strangers) >= _STRANGERS_MAX:
            self._strangers.clear()
        self._strangers[key] = self._ticks
        self._log.warn("a peer from {address} is refused: {sentence}", address=address, sentence=message)
