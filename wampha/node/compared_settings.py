"""Compute the digests by which other nodes compare their settings with those in effect on this node."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from wampha.config.cluster import ClusterSettings
from wampha.config.difference import fingerprint
from wampha.config.key_digests import key_digests
from wampha.config.listeners import ListenerSettings
from wampha.config.operators import DEV_VARIABLE, NODE_LIST
from wampha.config.schema import Settings
from wampha.routing.queries.config_check import Configuration
from wampha.transport.tls import Trust


class LoadedTrust(NamedTuple):
    """The CAs and revocation lists that a node has loaded. Their files may have changed since."""

    listeners: Sequence[Trust | None]  # in the order of the listeners
    cluster_ca: bytes  # a digest; empty without TLS between nodes


def configuration_of(settings: Settings, trust: LoadedTrust) -> Configuration:
    """Return the digests of a whole node's settings. This is slow with many principals, and may run in a thread."""
    if settings.cluster is None:
        return Configuration(dict(fingerprint(settings)))
    listeners = tuple(_with_contents(*each) for each in zip(settings.listeners, trust.listeners, strict=True))
    if DEV_VARIABLE in os.environ:
        listeners = tuple(map(_without_node_lists, listeners))
    cluster = _with_tls(settings.cluster, ca=trust.cluster_ca.hex())
    with_contents = settings.model_copy(update={"listeners": listeners, "cluster": cluster})
    return Configuration(dict(fingerprint(settings)), key_digests(with_contents))


def _without_node_lists(listener: ListenerSettings) -> ListenerSettings:
    """Omit the paths whose values `wampha dev` generates for each node."""
    paths = tuple(each for each in listener.paths if not each.path.endswith(NODE_LIST))
    return listener.model_copy(update={"paths": paths})


def _with_contents(listener: ListenerSettings, trust: Trust | None) -> ListenerSettings:
    """Replace the names of a listener's CA files and revocation lists with digests of their contents."""
    if trust is None:
        return listener
    return _with_tls(listener, client_ca=_digest(trust.ca_keys), crl=_digest(trust.revoked))


def _with_tls[Section: (ClusterSettings, ListenerSettings)](section: Section, **values: str) -> Section:
    if section.tls is None:
        return section
    return section.model_copy(update={"tls": section.tls.model_copy(update=values)})


def _digest(entries: Iterable[str | bytes]) -> str:
    """Hash a set in any order. Sorting a long revocation list would block the reactor's thread too."""
    total = sum(int.from_bytes(hashlib.sha256(ascii(each).encode()).digest()) for each in entries)
    return f"{total:x}"
