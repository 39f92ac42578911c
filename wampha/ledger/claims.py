"""Send the leader's claims: the log index that all nodes with a lease have applied (protocol rule 21).

Each claim costs a write and wakes its receiver. But mostly a node waits for one only after it has proposed a command.
So while the log is busy, the other nodes get only some of the claims.
"""

from __future__ import annotations

import math
from typing import Final

from wampha.base.clock import Cancellable
from wampha.ledger.context import LedgerContext
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.frames import Claim

CLAIM_PERIOD_S: Final = 0.01  # between two claims to a node that has not forwarded a command within a ping period


class Claims:
    """Decides which peers get a new claim at once, and sends it to the others within `CLAIM_PERIOD_S`."""

    def __init__(self, context: LedgerContext, identity: ClusterIdentity) -> None:
        self._proposing: Final[dict[str, float]] = {}  # connected peer -> until when it gets every claim at once
        self._skipped: Final[set[str]] = set()  # the peers that lack the last claim
        self._identity: Final = identity
        self._clock: Final = context.clock
        self._proposing_s: Final = context.timing.ping_s
        self._period_end = -math.inf
        self._timer: Cancellable | None = None

    def on_forwarded(self, peer: str) -> None:
        self._proposing[peer] = self._clock.now() + self._proposing_s

    def on_link_lost(self, peer: str) -> None:
        self._proposing.pop(peer, None)

    def send(self, claim: Claim) -> None:
        """Send a new claim to all connected peers, now or at the end of the current period."""
        now = self._clock.now()
        is_new_period = now >= self._period_end
        if is_new_period:
            self._period_end = now + CLAIM_PERIOD_S
            self.stop()
        self._skipped.clear()
        for peer in sorted(self._identity.connected):
            if is_new_period or now < self._proposing.get(peer, now):
                self._identity.send(peer, claim)
            else:
                self._skipped.add(peer)
        if self._skipped and self._timer is None:
            self._timer = self._clock.call_later(self._period_end - now, self._send_skipped)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _send_skipped(self) -> None:
        self._timer = None
        self._period_end = self._clock.now() + CLAIM_PERIOD_S
        member = self._identity.member
        if member is not None:  # a claim stays true, even if this node no longer leads
            for peer in sorted(self._skipped):
                self._identity.send(peer, Claim(member.cluster, member.safe))
