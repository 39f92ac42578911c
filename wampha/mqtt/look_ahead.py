"""Let a throttled client's pings and acknowledgements pass its waiting messages.

A client whose ping gets no answer reconnects, which discards those messages. An unrequested PINGRESP would be simpler,
but some libraries take it for a protocol error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.mqtt.wire.packets import PINGREQ, PUBACK, Violation
from wampha.mqtt.wire.strings import read_length

_PORTION: Final = 10_000  # packets per search; about 10 ms
_PING: Final = PINGREQ << 4
_ACK: Final = PUBACK << 4


class LookAhead:
    """The progress of the search through one backlog of input."""

    def __init__(self) -> None:
        self._searched = 0  # bytes at the backlog's start
        self._smallest: int | None = None  # of the backlog's sizes so far

    def on_handled(self, size: int) -> None:
        """Note that these many bytes have left the backlog's start."""
        self._searched = max(0, self._searched - size)

    def search(self, backlog: bytes, handle: Callable[[int, bytes], bool]) -> bytearray:
        """Offer the first byte and the body of each packet that may pass. Return the backlog without the handled ones.

        Acknowledgements pass only while the backlog shrinks. Otherwise a client that replies to each message would get
        messages faster than it may reply.
        """
        passing = {_PING}
        if self._smallest is None:
            self._smallest = len(backlog)
        elif len(backlog) < self._smallest:
            self._smallest = len(backlog)
            passing.add(_ACK)
        at = self._searched
        kept = bytearray(backlog[:at])
        for _ in range(_PORTION):
            try:
                size, body = read_length(backlog, at)
            except (IndexError, Violation):  # a malformed packet is refused in its turn
                break
            after = body + size
            if after > len(backlog):
                break
            if not (backlog[at] in passing and handle(backlog[at], backlog[body:after])):
                kept += backlog[at:after]
            at = after
        self._searched = len(kept)
        kept += backlog[at:]
        return kept
