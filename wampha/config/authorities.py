"""Check that the settings keep the certificates of clients and nodes apart. `links/authorities.py` says why."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import takewhile
from typing import Final

from cryptography import x509

from wampha.config.schema import Settings
from wampha.links.authorities import NODE_CA, Admission, any_signed, name_of
from wampha.names.hosts import canonical_host
from wampha.system.tls import files_of, read_certificates

_STEPS: Final = (
    "Make node certificates with: wampha certs --node DIRECTORY NAMES. Then restart the nodes one by one after each of "
    "these steps: add node-ca.pem to cluster.tls.ca; use the new certificate and key; remove the other CAs. "
    'See docs/reference/tls.md, "Replace node certificates"'
)


def admission_of(settings: Settings) -> Admission:
    """Build the check that rejects clients' certificates on links between nodes.

    With `cluster.secret` or without `cluster.tls`, it rejects nothing.
    """
    cluster = settings.cluster
    if cluster is None or cluster.tls is None or all(cluster.secrets):
        return Admission()
    trusted = read_certificates(
        path for each in settings.listeners if each.tls for path in files_of(each.tls.client_ca)
    )
    voters = frozenset(canonical_host(voter.name) for voter in cluster.voters)
    return Admission(tuple(trusted), voters)


def refusal(settings: Settings) -> str | None:
    """Return why voters with the same listeners would refuse this observer's certificate, or None if they would not."""
    cluster = settings.cluster
    if cluster is None or cluster.tls is None or cluster.tls.mode == "allow":  # an observer then shows no certificate
        return None
    trusted = read_certificates([cluster.tls.ca])
    own = read_certificates([cluster.tls.certificate])
    chain = [*own[:1], *takewhile(lambda ca: ca not in trusted, own[1:])]
    if not admission_of(settings).is_client(chain, [settings.node.name]):
        return None
    return (
        "is from a CA that a listener trusts for clients, so the voters refuse this observer. Set the same "
        f"cluster.secret on all nodes, or use node certificates. {_STEPS}"
    )


def warning(settings: Settings) -> str | None:
    """Return a warning if a client or server might join the cluster as a node with its certificate, or else None."""
    cluster = settings.cluster
    if cluster is None or cluster.tls is None or all(cluster.secrets):
        return None
    trusted = read_certificates([cluster.tls.ca])
    own = read_certificates([cluster.tls.certificate])[:1]
    for key, paths in _other_certificates(settings):
        if not any_signed([each for each in read_certificates(paths) if each not in own], trusted):
            continue
        if all(ca in admission_of(settings).client_cas for ca in trusted):
            effect = (
                "this node accepts only voters as peers, but a client could join the cluster through any node that "
                "does not have that client_ca"
            )
        else:
            effect = "the owners of those certificates could join the cluster as nodes"
        return f"shares a CA with {key}, and there is no cluster.secret: {effect}. {_STEPS}"
    for_nodes = (NODE_CA, f"{cluster.name}-peer-ca")  # the Helm chart makes the second one
    others = [name_of(ca) for ca in trusted if name_of(ca) not in for_nodes and _can_sign(ca)]
    if trusted and not others:
        return None
    which = f'the CA "{others[0]}"' if others else "a CA"
    return (
        f"has {which}, which is not a node CA, and there is no cluster.secret: any client or server with a certificate "
        f"from that CA could join the cluster as a node. {_STEPS}"
    )


def _other_certificates(settings: Settings) -> Iterator[tuple[str, Iterable[str]]]:
    """Yield the name and the files of each setting that holds certificates of clients or servers, not of nodes."""
    encrypted = [(f"listeners[{index}].tls", each.tls) for index, each in enumerate(settings.listeners) if each.tls]
    for section, tls in encrypted:
        yield f"{section}.client_ca", files_of(tls.client_ca)
    for section, tls in encrypted:
        yield f"{section}.certificate", (tls.certificate, *tls.chain_certificates)
    for index, component in enumerate(settings.components):
        if component.router:
            yield f"components[{index}].router.certificate", files_of(component.router.certificate)


def _can_sign(certificate: x509.Certificate) -> bool:
    """Return False for a certificate that says it is no CA, such as the self-signed certificate of one node."""
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except (x509.ExtensionNotFound, x509.DuplicateExtension, ValueError):
        return True
