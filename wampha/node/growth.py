"""Turn a running standalone node into the first member of a new cluster when a reload adds `cluster`.

The node serves alone until all other voters run. Then it hands its state over to the cluster
(`ledger/founding/growth.py`). This module also applies reloads to existing links. See docs/operate/changes.md, "From
one node to three".
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, Protocol

from wampha.base.metrics import Counters
from wampha.base.problems import Problem
from wampha.config.cluster import ClusterSettings
from wampha.config.schema import Settings
from wampha.errors import StartError
from wampha.ledger.disk.voter_files import VoterRecord
from wampha.ledger.founding.growth import StandaloneHandOver
from wampha.ledger.local import LocalLedger
from wampha.node.cluster import ClusterFiles, ClusterLayer
from wampha.system.logger import Logger
from wampha.transport.listeners import now

_WAITING: Final = (
    "serves alone, and will create the cluster as soon as all voters run; start {names} with an empty node.data_dir, "
    "or check their logs"
)
_CONFLICT: Final = (
    "serves alone, because it found another cluster, or its stored data, on {names}. To keep this node's clients and "
    "data, stop all other voters, empty their node.data_dir, and start them. To join them instead, restart this node"
)


class GrowingParts(Protocol):
    """The parts of a node that change when it becomes a cluster member (`node.Node`)."""

    def on_links_changed(self) -> None:
        """Switch all parts to `ClusterLayer.links`, which a reload has just created, or has reset to None."""

    def on_handed_over(self, cluster: ClusterSettings) -> None:
        """Act as a cluster member from now on, and pause the clients until the new cluster lets this node serve.

        Called when the standalone node has passed its state to the new cluster's ledger.
        """


class ClusterGrowth:
    """Turns a running standalone node into a cluster member, by adding links and a Raft ledger.

    It can remove both again until the node has passed its state to the new cluster.
    """

    _log = Logger(namespace="wampha.node")

    def __init__(self, layer: ClusterLayer, parts: GrowingParts, counters: Counters) -> None:
        self._layer: Final = layer
        self._parts: Final = parts
        self._cluster: ClusterSettings | None = None  # the cluster that the node creates
        self._others: list[str] = []  # its other voters
        self._stopped = False
        counters.problems.watch(self._problems)

    @property
    def standalone(self) -> bool:
        """True if the node is not a cluster member yet, even if it already waits for other voters to create one."""
        return isinstance(self._layer.ledger, LocalLedger)

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Read the files that `settings.cluster` needs, and return a function that applies this section.

        That function starts to create a cluster, cancels this if the section is gone, or updates the existing links. It
        can raise StartError.
        """
        if settings.cluster is None:
            return self._cancel
        if self._layer.links is None:
            if not (self._layer.ledger.serving() or self._stopped):
                raise StartError("cluster: the node is still starting; reload it again once it is ready")
            return partial(self._start, settings, self._layer.open_files(settings))
        return self._layer.prepare_links(settings)

    def stop(self) -> None:
        """Cancel any pending creation of a cluster, and refuse later ones. Called when the node is asked to stop."""
        self._stopped = True
        if self.standalone:
            self._cancel()

    def _start(self, settings: Settings, files: ClusterFiles) -> None:
        layer = self._layer
        cluster = settings.cluster
        name = settings.node.name
        assert cluster is not None and isinstance(layer.ledger, LocalLedger)
        if self._stopped:
            raise StartError("cluster: the node is stopping, so it does not create the cluster")
        growth = StandaloneHandOver(layer.ledger, VoterRecord(cluster.name, name), cluster.advertise, self)
        links, raft = layer.add_cluster(cluster, files, growth)
        try:
            now(links.listen(cluster.listen))
        except StartError:
            layer.remove_cluster()
            raise
        self._cluster = cluster
        self._others = [voter.name for voter in cluster.voters if voter.name != name]
        self._parts.on_links_changed()
        self._log.info("{name} serves alone until the voters of {cluster} run", name=name, cluster=cluster.name)
        links.start()
        raft.start()

    def _cancel(self) -> None:
        if not self.standalone:
            raise StartError("cluster: this node has just created its cluster, so a reload cannot remove the section")
        if self._layer.links is not None:
            self._layer.remove_cluster()
            self._parts.on_links_changed()

    def hand_over(self) -> None:
        local = self._layer.ledger
        raft = self._layer.raft
        assert isinstance(local, LocalLedger) and raft is not None and self._cluster is not None
        self._log.info("pausing the clients to send this node's sessions and data to the other voters")
        local.hand_over(raft)
        self._layer.ledger = raft
        self._parts.on_handed_over(self._cluster)

    def _problems(self) -> Iterator[Problem]:
        links = self._layer.links
        raft = self._layer.raft
        if links and raft and self.standalone:
            if others := raft.voters_with_data():
                yield Problem("two_clusters", _CONFLICT.format(names=", ".join(others)))
            elif missing := [name for name in self._others if name not in links.connected()]:
                yield Problem("voters_awaited", _WAITING.format(names=", ".join(missing)))
