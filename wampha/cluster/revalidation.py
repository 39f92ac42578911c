"""Resets open links whose handshake would now end differently. The dialer then repeats the handshake.

A reload may remove the secret that a peer has proved, or begin to require TLS. A node may also join its cluster only
after it has connected to a node of another one. A reset loses no message, because the next data link resends them.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Protocol

import attrs

from wampha.cluster.encryption import EncryptedTransport, Encryption
from wampha.cluster.handshake import Membership
from wampha.cluster.link import Link
from wampha.cluster.tenure import Tenure
from wampha.state.commands import Owner

_JOIN_MS: Final = 2000  # time for the peers to become members after this node did


class Members(Protocol):
    def is_member(self, owner: Owner) -> bool:
        """Return True if this incarnation is a member of this node's cluster."""


@attrs.define(eq=False, repr=False)
class Revalidation:
    _membership: Membership
    _members: Members
    _encryption: Encryption | None

    def tick(self, links: Collection[Link], tenure: Tenure | None) -> None:
        """Reset the outdated ones among the open `links`. Call this every 0.5 s with this node's current `tenure`.

        Each call resets the links of at most one voter, so that a leader keeps its majority.
        """
        outdated = {link: reason for link in links if (reason := self._why_outdated(link, tenure))}
        postponed = sorted(self._membership.voters.intersection(link.peer.name for link in outdated))[1:]
        for link, reason in outdated.items():
            if link.peer.name not in postponed:
                link.reset(f"{reason}; repeating the handshake")

    def _why_outdated(self, link: Link, tenure: Tenure | None) -> str | None:
        if link.handshake.secret not in self._membership.secrets:
            return "its secret was removed from cluster.secret"
        if self._encryption and self._encryption.is_required and not isinstance(link.transport, EncryptedTransport):
            return "cluster.tls.mode now requires TLS"
        sent = link.handshake.tenure
        if tenure is None or tenure.first_lease_age_ms < _JOIN_MS or (sent and sent.cluster_id == tenure.cluster_id):
            return None
        return None if self._members.is_member(link.peer) else "the peer has not joined this node's cluster"
