"""Measure how long a node has been suspended, which means without a lease after it has served (protocol rule 4).

A suspended node keeps its clients, because an election usually restores its lease soon. After a timeout the node is
*fenced*: it disconnects its clients, so that they fail over. `raft.py` does that when this module reports the timeout.

With `cluster.dead_after_s`, the cluster may declare the node dead sooner, so a second, shorter limit exists. `raft.py`
applies it only without links to a majority. A slow election would otherwise end the sessions of all nodes (rule 471).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.ledger.timing import Timing


class Suspension:
    """Measures how long a node has been without a lease, and so unable to serve its clients.

    The timer restarts whenever the node serves. After the node joins or rejoins, it is off until the node first serves.
    """

    def __init__(self, timing: Timing) -> None:
        self._timing: Final = timing
        self._lasted_s: float | None = None  # None until this incarnation has served

    def reset(self) -> None:
        """Switch the timer off until the node serves again. Call this when the node rejoins under a new identity."""
        self._lasted_s = None

    def start(self, *, extra_s: float) -> None:
        """Start the timer before the node's first lease, with a timeout that is `extra_s` seconds longer than usual.

        The timer limits how long the node may keep its clients without a lease.
        """
        self._lasted_s = -extra_s

    def on_serving(self, *, leading: bool) -> None:
        """Restart the timer that measures the time without a lease, because the node holds one now.

        The timer starts below zero, so that the timeout counts from the time at which the longest possible lease would
        end.
        """
        lease_s = self._timing.leader_lease_s if leading else self._timing.granted_s
        self._lasted_s = lease_s - self._timing.lease_s

    def timed_out(self, awake_s: float, suspended: Callable[[], bool]) -> bool:
        """Add `awake_s` to the timer if the node has no lease (is suspended). Return True above `Timing.suspended_s`.

        Call this on every tick. `awake_s` excludes time in which the process was paused, because it could not ask for a
        lease then. If the cluster has declared the node dead meanwhile, the leader reports that.
        """
        if self._lasted_s is None or not suspended():
            return False
        self._lasted_s += awake_s
        return self._lasted_s > self._timing.suspended_s

    @property
    def exceeds_own_limit(self) -> bool:
        """True if the node's last lease began more than `Timing.dead_after_s` ago (protocol rule 471)."""
        limit_s = self._timing.dead_after_s
        if limit_s is None or self._lasted_s is None:
            return False
        return self._timing.lease_s + self._lasted_s > limit_s
