"""Keeps the certificates of clients and nodes apart, by the certificate authority (CA) that signs them.

Without `cluster.secret`, every certificate that a CA in `cluster.tls.ca` signs can join the cluster. So these CAs must
sign only nodes. A CA states its purpose in its common name: every tool can set that, and Helm can set nothing else.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from cryptography import x509
from cryptography.x509.oid import NameOID

from wampha.names.hosts import canonical_host
from wampha.system.tls import has_signed

NODE_CA: Final = "wampha node CA"
CLIENT_CA: Final = "wampha client CA"  # earlier releases made a single "wampha CA" for both purposes


@dataclass(frozen=True)
class Admission:
    """Keeps clients from joining as nodes if one CA signs both kinds.

    A certificate from a CA that a listener trusts for clients is accepted only if it names a voter. So observers need
    a node CA or `cluster.secret`.
    """

    client_cas: tuple[x509.Certificate, ...] = ()
    voters: frozenset[str] = frozenset()

    def is_client(self, chain: Iterable[x509.Certificate], names: Collection[str]) -> bool:
        """Return True if a certificate may be a client's, so that its holder must not join the cluster as a node.

        `chain` has the certificate and its intermediate ones, without those in `cluster.tls.ca`. It may be a client's
        if a client CA has signed any of these, and none of its DNS `names` is a voter's name.
        """
        return self.voters.isdisjoint(map(canonical_host, names)) and any_signed(chain, self.client_cas)


def name_of(certificate: x509.Certificate) -> str:
    """Return a certificate's common name, or else its whole subject; empty if the subject cannot be read."""
    try:
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        return str(names[0].value) if names else certificate.subject.rfc4514_string()
    except ValueError:
        return ""


def any_signed(certificates: Iterable[x509.Certificate], cas: Collection[x509.Certificate]) -> bool:
    """Return True if any of the certificates is one of the CAs, or is signed directly by one."""
    return any(each in cas or any(has_signed(ca, each) for ca in cas) for each in certificates)
