"""Collects the status of the whole cluster: each node's own status, and the nodes that did not answer in time."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from wampha.errors import Unavailable
from wampha.names.workers import has_workers
from wampha.observe.status.workers import merge_cluster_status
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Cancellable, Clock, Ledger
from wampha.state.commands import Incarnation
from wampha.status import ClusterReport, NodeStatus

TIMEOUT_S: Final = 1.0  # nodes that have not answered by then are listed as missing
NODES_MAX: Final = 100  # nodes that are queried; the rest are listed as missing
_CACHE_S: Final = 0.5  # the status is cached for this long


class ReportOf(Question, frozen=True, tag="ReportOf"):
    """Asks a node for its entry in the cluster status."""


class Reporter(Protocol):
    """The source of this node's part of the status (`monitor.Monitor`)."""

    def report(self) -> NodeStatus:
        """Return this node's entry in the cluster status."""

    def cluster_fields(self) -> ClusterReport:
        """Return the top-level fields of the status, such as the cluster's name and leader."""


class ClusterStatus:
    """Queries up to `NODES_MAX` members for their status, in parallel. Requests share a result for half a second."""

    def __init__(self, *, ledger: Ledger, cluster_queries: ClusterQueries, clock: Clock, reporter: Reporter) -> None:
        self._ledger: Final = ledger
        self._cluster_queries: Final = cluster_queries
        self._clock: Final = clock
        self._reporter: Final = reporter
        self._callbacks: Final[list[Callable[[ClusterReport], None]]] = []
        self._reports: dict[str, NodeStatus] = {}
        self._pending: dict[Incarnation, None] = {}
        self._missing: dict[str, None] = {}
        self._timer: Cancellable | None = None
        self._round = 0  # identifies the current round of queries, so that late answers are ignored
        self.latest: ClusterReport | None = None
        self._latest_at = 0.0
        cluster_queries.answer(ReportOf, lambda _: reporter.report(), answers=dict[str, Any])  # keeps unknown fields

    def ask(self, callback: Callable[[ClusterReport], None]) -> None:
        """Call `callback` with the cluster status, at once or within `TIMEOUT_S`."""
        if self.latest is not None and self._clock.now() - self._latest_at < _CACHE_S:
            callback(self.latest)
            return
        self._callbacks.append(callback)
        if len(self._callbacks) == 1:
            self._start_round()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _start_round(self) -> None:
        own = self._reporter.report()
        self._round += 1
        self._reports = {own["name"]: own}
        others = [peer for peer in self._ledger.tables.up if peer.name != own["name"]]
        self._pending = dict.fromkeys(others[:NODES_MAX])
        self._missing = dict.fromkeys(peer.name for peer in others[NODES_MAX:])
        self._timer = self._clock.call_later(TIMEOUT_S, self._finish)
        for peer in tuple(self._pending):
            self._query(peer)
        self._finish_if_complete()

    def _query(self, peer: Incarnation) -> None:
        current = self._round

        def on_result(result: QueryResult) -> None:
            if current == self._round and self._callbacks:
                del self._pending[peer]
                self._reports.update((peer.name, report) for report in result.answers.values())
                self._missing.update(dict.fromkeys(result.missing))
                self._finish_if_complete()

        try:
            self._cluster_queries.ask(ReportOf(), on_result, nodes=[peer])
        except Unavailable:  # too many pending queries; the node counts as missing after the timeout
            return

    def _finish_if_complete(self) -> None:
        if not self._pending and self._callbacks:
            self._finish()

    def _finish(self) -> None:
        self.stop()
        self._missing.update(dict.fromkeys(peer.name for peer in self._pending))
        missing = sorted(self._missing.keys() - self._reports.keys())  # a new incarnation of a node may have answered
        status: ClusterReport = {
            **self._reporter.cluster_fields(),
            "partial": bool(missing),
            "missing": missing,
            "nodes": [report for _, report in sorted(self._reports.items())],
        }
        names = (*self._reports, *missing)
        runs_workers = any("workers" in each for each in self._reports.values())  # the others may all be dead
        self.latest = merge_cluster_status(status) if runs_workers or has_workers(names) else status
        self._latest_at = self._clock.now()
        callbacks = list(self._callbacks)
        self._callbacks[:] = []
        for callback in callbacks:
            callback(self.latest)
