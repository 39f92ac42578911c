"""The nodes of `wampha dev` that a client command tries if it has no --url, and the default URL fails."""

from __future__ import annotations

import errno
import socket
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from wampha.cli.dev_clusters import DevCluster, cluster_at, cluster_started_here

_PROBE_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class DevNodes:
    """The nodes to which a command can fail over. It uses the same listener and path at each of them."""

    cluster: DevCluster
    url_index: int

    def urls(self) -> list[str]:
        """Return the URLs of the nodes that run now. Another program may have taken an ended node's port."""
        return [node.urls[self.url_index] for node in self.cluster.running()]


def choose_dev_nodes(default_url: str, *, is_anonymous: bool) -> DevNodes | None:
    """Choose the cluster once, at a command's start, so that another router's client never fails over to it.

    Credentials are meant for the router at `default_url`, so only that router's other nodes get them.
    """
    if cluster := cluster_at(default_url):
        first = cluster.nodes[0]
        if first.is_paused or first in cluster.running() or _is_unused(default_url):
            return DevNodes(cluster, first.urls.index(default_url))
        return None
    cluster = cluster_started_here() if is_anonymous else None
    if cluster and cluster.nodes[0].urls and _is_unused(default_url):
        cluster.announce()
        return DevNodes(cluster, 0)
    return None


def _is_unused(url: str) -> bool:
    address = urlsplit(url)
    with socket.socket() as probe:
        probe.settimeout(_PROBE_S)
        return probe.connect_ex((address.hostname, address.port)) == errno.ECONNREFUSED
