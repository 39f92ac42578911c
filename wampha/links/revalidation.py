"""Resets open links that a new handshake might refuse. The dialling node then reconnects and repeats the handshake.

A reload may remove the secret that a peer has used, or begin to require certificates. A link may also be older than
this node's membership, so that its handshake could not detect a peer from a separate cluster. A reset loses no
messages, because the next data link resends them.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Protocol

import attrs

from wampha.links.encryption import EncryptedTransport, Encryption
from wampha.links.handshake import Membership
from wampha.links.link import Link
from wampha.links.split_clusters import LeasePeriod
from wampha.state.commands import Incarnation

_JOIN_MS: Final = 2000  # time for the peers to become members after this node did


class Members(Protocol):
    def is_member(self, incarnation: Incarnation) -> bool:
        """Return True if this run (incarnation) of a node is a member of this node's cluster."""


@attrs.define(eq=False, repr=False)
class Revalidation:
    _membership: Membership
    _members: Members
    _encryption: Encryption | None

    def tick(self, links: Collection[Link], lease_period: LeasePeriod | None) -> None:
        """Reset each of the open `links` that a new handshake might refuse, for example because its secret was removed.

        Call this every 0.5 s. `lease_period` is the period in which this node has held leases. Each call resets the
        links of at most one voter, so that a leader keeps its majority.
        """
        outdated = {link: reason for link in links if (reason := self._why_outdated(link, lease_period))}
        postponed = sorted(self._membership.voters.intersection(link.peer.name for link in outdated))[1:]
        for link, reason in outdated.items():
            if link.peer.name not in postponed:
                link.reset(f"{reason}; repeating the handshake")

    def _why_outdated(self, link: Link, lease_period: LeasePeriod | None) -> str | None:
        if link.handshake.secret not in self._membership.secrets:
            return "the secret that authenticated this link was removed from cluster.secret"
        if self._encryption and self._encryption.is_required and not isinstance(link.transport, EncryptedTransport):
            return "cluster.tls.mode now requires certificates"
        sent = link.handshake.lease_period
        if (
            lease_period is None
            or lease_period.first_lease_age_ms < _JOIN_MS
            or (sent and sent.cluster_id == lease_period.cluster_id)
        ):
            return None
        return None if self._members.is_member(link.peer) else "the peer has not joined this node's cluster"
