"""Certificates that end soon, or have ended: told by the log each day, and by the status of the node.

Nothing breaks at that moment: connections stay, and only new ones are refused. So it would be noticed on the day on
which a node restarts, or a network fails.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Final

from wampha.logger import Logger
from wampha.routing.ports import Cancellable, Clock
from wampha.tls import Expiry

LOOK_S: Final = 3600.0
AGAIN_S: Final = 86400.0

_OF: Final = {
    "listeners": ("the certificate that clients see", "so clients refuse to connect"),
    "links": ("a certificate between nodes", "so no link comes about again once it is cut"),
}
_REMEDY: Final = "put a new one in its place, and reload"


class ExpiryWatch:
    """Of one node."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, *, expiries: Callable[[], Mapping[str, Expiry | None]], clock: Clock) -> None:
        """`expiries`: of what clients see (`listeners`), and of what other nodes do (`links`)."""
        self._expiries: Final = expiries
        self._clock: Final = clock
        self._told: dict[str, float] = {}  # sentence -> when it was
        self._next: Cancellable | None = None

    def start(self) -> None:
        """Look at once, and every hour."""
        now = self._clock.now()
        told = {sentence: self._told.get(sentence, now - AGAIN_S) for sentence in self.concerns()}
        for sentence, at in told.items():
            if now - at >= AGAIN_S:
                self._log.warn("{concern}", concern=sentence)
                told[sentence] = now
        self._told = told
        self._next = self._clock.call_later(LOOK_S, self.start)

    def stop(self) -> None:
        """Look no more."""
        if self._next is not None:
            self._next.cancel()

    def concerns(self) -> list[str]:
        """A sentence for each certificate of which a new one is late."""
        now = self._clock.wall_ms() / 1000
        return [
            _sentence(use, expiry.expires_at, now)
            for use, expiry in self._expiries().items()
            if expiry and expiry.overdue_at <= now
        ]


def _sentence(use: str, ends: float, now: float) -> str:
    what, effect = _OF[use]
    when = f"{datetime.fromtimestamp(ends, UTC):%Y-%m-%d %H:%M} UTC"
    return f"{what} ended on {when}, {effect}; {_REMEDY}" if ends <= now else f"{what} ends on {when}; {_REMEDY}"
