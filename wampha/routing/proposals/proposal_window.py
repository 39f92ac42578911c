"""Limit how many proposals a node has in flight to the replicated log (protocol rule 31).

When many clients subscribe or register at once, their requests then wait in their own nodes. Every node applies every
entry, so a long queue in the log would delay pings and other commands until all nodes lose their leases.
"""

from __future__ import annotations

import math
from typing import Final

_FLIGHTS_MAX: Final = 2000  # in the whole cluster; a node applies that many in about 20 ms
_FLIGHTS_MIN: Final = 16  # per node
_SLOW_S: Final = 0.5  # the log is slow if a proposal takes longer; also the time between two adjustments
_GROWTH_STEPS: Final = 8  # adjustments until the smallest window has its full size again


class ProposalWindow:
    """The limit on this node's undecided log proposals for subscriptions and registrations.

    Each node gets an equal share of the cluster's limit. The limit halves while the log is slow, and then grows again.
    """

    def __init__(self) -> None:
        self.size = _FLIGHTS_MAX
        self._adjusted_at = -math.inf
        self._proposed = 0  # the number of proposals made before the last adjustment

    def adjust(self, now: float, members: int, proposed: int, in_flight: int) -> None:
        """Halve `size` if proposals take too long, or else raise it toward this node's share. Call this on every tick.

        `members` is the number of nodes. `proposed` counts all of this node's proposals so far, and `in_flight` the
        undecided ones among them.
        """
        if now - self._adjusted_at < _SLOW_S:
            return
        share = _FLIGHTS_MAX // max(1, members)
        slow = proposed - in_flight < self._proposed  # a proposal has been in flight since the last adjustment
        size = self.size // 2 if slow else self.size + math.ceil(share / _GROWTH_STEPS)
        self.size = max(_FLIGHTS_MIN, min(size, share))
        self._adjusted_at = now
        self._proposed = proposed
