"""Limit a node's proposals in flight, so that a crowd of clients waits in its nodes and not in the log (rule 31).

Every node applies every entry. A long log queue would delay pings and other commands until all nodes lose their leases.
"""

from __future__ import annotations

import math
from typing import Final

_FLIGHTS_MAX: Final = 2000  # in the whole cluster; a node applies that many in about 20 ms
_FLIGHTS_MIN: Final = 16  # per node
_SLOW_S: Final = 0.5  # the log is slow if a proposal takes longer; also the time between two adjustments
_GROWTH_STEPS: Final = 8  # adjustments until the smallest window has its full size again


class ProposalWindow:
    """The number of route and registration proposals that this node may have in flight.

    Each member gets an equal share of the cluster's limit. The window halves while the log is slow, and then grows.
    """

    def __init__(self) -> None:
        self.size = _FLIGHTS_MAX
        self._adjusted_at = -math.inf
        self._proposed = 0  # the number of proposals made until then

    def adjust(self, now: float, members: int, proposed: int, in_flight: int) -> None:
        """Update `size`. Call this on every tick. `proposed` counts all proposals, including those `in_flight`."""
        if now - self._adjusted_at < _SLOW_S:
            return
        share = _FLIGHTS_MAX // max(1, members)
        slow = proposed - in_flight < self._proposed  # a proposal has been in flight since the last adjustment
        size = self.size // 2 if slow else self.size + math.ceil(share / _GROWTH_STEPS)
        self.size = max(_FLIGHTS_MIN, min(size, share))
        self._adjusted_at, self._proposed = now, proposed
