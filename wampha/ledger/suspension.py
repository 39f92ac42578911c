"""For how long an incarnation that served has not served (rule 4)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.ledger.timing import Timing


class Suspension:
    """Of one process; what it counts begins again with each incarnation, and whenever that serves."""

    def __init__(self, timing: Timing) -> None:
        self._timing: Final = timing
        self._lasted_s: float | None = None  # None: this incarnation never served

    def reset(self) -> None:
        """Another incarnation begins."""
        self._lasted_s = None

    def on_serving(self, *, leading: bool) -> None:
        """It serves now. Leases are shorter than F; its clients need not suffer from that."""
        lease_s = self._timing.leader_lease_s if leading else self._timing.granted_s
        self._lasted_s = lease_s - self._timing.lease_s

    def timed_out(self, awake_s: float, suspended: Callable[[], bool]) -> bool:
        """Look at it, at each tick, `awake_s` after the last one. While the process stood still it could ask nobody:
        that time does not count, and it will be told."""
        if self._lasted_s is None or not suspended():
            return False
        self._lasted_s += awake_s
        return self._lasted_s > self._timing.suspended_s
