"""Let a throttled client's pings and acknowledgements pass its waiting messages.

A client whose ping gets no answer reconnects, which discards those messages. An unrequested PINGRESP would be simpler,
but some libraries take it for a protocol error.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from wampha.extensions.mqtt.input_budget import InputBudget
from wampha.extensions.mqtt.wire.packets import PINGREQ, PUBACK, Violation
from wampha.extensions.mqtt.wire.strings import read_length
from wampha.limits import KIB, MIB

_LOOK_AHEAD_BYTES_MAX: Final = 1 * MIB  # of a backlog in this process; a ping behind more waits
_READ_BYTES: Final = 64 * KIB  # any paused connection can hold this much from one of Twisted's reads
_PORTION: Final = 10_000  # packets per search; about 10 ms
_PASSING: Final = (PINGREQ << 4, PUBACK << 4)  # first bytes


class LookAhead:
    """The progress of the search through one backlog of input."""

    def __init__(self, budget: InputBudget) -> None:
        self._budget: Final = budget
        self._searched = 0  # bytes at the backlog's start
        self._last_size = 0  # of the backlog
        self._size_when_passed = math.inf  # of the backlog, when a packet last passed it

    def bytes_max(self) -> int:
        """Return the size up to which the connection may read its backlog now."""
        affordable = self._last_size + self._budget.room
        return max(_READ_BYTES, min(affordable, _LOOK_AHEAD_BYTES_MAX))

    def release(self) -> None:
        """Leave the budget. Call this once, when the backlog or its connection has ended."""
        self._budget.size -= self._last_size

    def on_handled(self, size: int) -> None:
        """Note that these many bytes have left the backlog's start."""
        self._searched = max(0, self._searched - size)

    def is_catching_up(self, size: int) -> bool:
        """Note the backlog's size. Return True if it has shrunk since the last call, and since a packet last passed.

        Only then may packets pass. Otherwise a client that always exceeds its rate would fall ever further behind.
        """
        has_shrunk = size < min(self._last_size, self._size_when_passed)
        self._budget.size += size - self._last_size
        self._last_size = size
        return has_shrunk

    def search(self, backlog: bytes, handle: Callable[[int, bytes], bool]) -> bytearray:
        """Offer the first byte and the body of each packet that may pass. Return the backlog without those handled."""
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
            if backlog[at] in _PASSING and handle(backlog[at], backlog[body:after]):
                self._size_when_passed = self._last_size
            else:
                kept += backlog[at:after]
            at = after
        self._searched = len(kept)
        kept += backlog[at:]
        return kept
