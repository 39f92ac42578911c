"""Detects that a peer belongs to a separate cluster with the same name and credentials (protocol rule 58).

Another cluster id does not prove that, because a cluster also gets a new id when its voters create it again. But the
new cluster then grants no lease while a lease of the old one may be valid (rule 54). So two nodes that held leases at
the same time under different ids belong to two separate clusters.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs

from wampha.base.clock import Clock

# A node forgets its lease period after this time without a lease. A virtual machine whose clock stood still reports a
# lease as more recent than it was, and the others would otherwise refuse it forever.
_FORGET_S: Final = 300.0


class LeasePeriod(NamedTuple):
    """The period in which a process has held leases of one cluster, and so was allowed to serve clients.

    Its start and end are given as milliseconds before now, because the nodes' clocks differ.
    """

    cluster_id: int
    first_lease_age_ms: int
    last_lease_age_ms: int

    def excludes(self, other: LeasePeriod) -> bool:
        """Return True if two nodes held leases at the same time under different cluster ids.

        They then belong to two separate clusters, and must not connect.
        """
        ended_ms = max(self.last_lease_age_ms, other.last_lease_age_ms)
        return self.cluster_id != other.cluster_id and ended_ms < min(self.first_lease_age_ms, other.first_lease_age_ms)


@attrs.define(eq=False, repr=False)
class LeasePeriodTracker:
    """Tracks when this process first and last held a lease under its latest cluster id. Call `sample` regularly.

    Nodes compare these periods to detect two separate clusters (protocol rule 58).
    """

    _clock: Clock
    _cluster_id: int | None = attrs.field(init=False, default=None)
    _first_at: float = attrs.field(init=False, default=0.0)
    _last_at: float = attrs.field(init=False, default=0.0)

    def sample(self, cluster_id: int | None) -> LeasePeriod | None:
        """Record that this node now holds a lease of the cluster `cluster_id`, or no lease if that is None.

        Return the period in which it has held leases of its latest cluster, or None if it has held none in the last
        five minutes.
        """
        now = self._clock.now()
        if cluster_id is not None:
            if cluster_id != self._cluster_id:
                self._cluster_id = cluster_id
                self._first_at = now
            self._last_at = now
        if self._cluster_id is None or now - self._last_at > _FORGET_S:
            return None
        return LeasePeriod(self._cluster_id, round(1000 * (now - self._first_at)), round(1000 * (now - self._last_at)))
