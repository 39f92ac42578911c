"""The interface through which a node starts and stops its ledger, the log of commands that change the shared tables.

`local.py` implements it for a standalone node, and `raft.py` for a cluster.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from wampha.base.status import NodeStatus
from wampha.ledger.cluster_time import ClusterTime
from wampha.routing.ports import Ledger


class NodeLedger(Ledger, Protocol):
    @property
    def time(self) -> ClusterTime: ...

    @property
    def recovering(self) -> bool:
        """True if this node is a voter that has started with empty state and may not vote yet (protocol rule 40)."""

    @property
    def storing(self) -> bool:
        """False while a voter with `node.data_dir` has not written its first journal yet (protocol rule 62)."""

    def status(self) -> NodeStatus:
        """Return the ledger's part of the node's status."""

    def start(self) -> None:
        """Start the ledger. It calls `LedgerEvents.serving_changed(True)` when this node may serve clients."""

    def transfer_leadership(self, done: Callable[[], None]) -> None:
        """Try to make another node the leader. A leader that shuts down calls this before `leave`.

        Calls `done()` within `Timing.hand_over_s`, even if the transfer fails, unless `stop` is called first.
        """

    def leave(self, done: Callable[[], None]) -> None:
        """Stop serving clients for good, and remove this node from the cluster with a `Leave` command (rule 5).

        Call `done()` when that command is applied, or else after two seconds.
        """

    def stop(self) -> None:
        """Cancel all timers immediately. Also close the journal, if any, which may block for 3 s."""
