"""Decide if a client that is behind reads fast enough for senders to wait for it (protocol rule 611)."""

from __future__ import annotations

from typing import Final

import attrs

from wampha.limits import MIB

_FAST_BYTES_PER_S: Final = MIB
_LONGEST_REST_S: Final = 5.0  # the highest credit; a backend may be busy this long with one message
_DEBT_S: Final = 2.0  # the lowest credit is minus this, so that a slow client's single bursts earn no wait


@attrs.define
class Reader:
    """A client that is behind. Reading earns it *credit*, a time for which senders wait, and time uses it up."""

    read_bytes: int
    read_at: float  # when `read_bytes` last grew
    credit_s: float  # at `read_at`

    def update(self, read_bytes: int, now: float) -> None:
        if read_bytes > self.read_bytes:
            earned_s = (read_bytes - self.read_bytes) / _FAST_BYTES_PER_S
            credit_s = self.credit_s + earned_s - (now - self.read_at)
            self.credit_s = max(-_DEBT_S, min(credit_s, _LONGEST_REST_S))
            self.read_at = now
        self.read_bytes = read_bytes

    def is_fast(self, now: float) -> bool:
        return now < self.read_at + self.credit_s
