"""`wampha.cluster.*`: procedures and events that show the cluster's nodes to clients."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from wampha.names.workers import node_of, shown_address
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.queries.config_check import ConfigurationCheck, public_digest
from wampha.routing.realms.realms import Realms
from wampha.routing.rpc.meta_procedures import MetaCall, Procedures
from wampha.state.changes import NodeGone, NodeUp
from wampha.state.commands import Incarnation
from wampha.state.tables import NodeRow

NODES: Final = "wampha.cluster.nodes"
STATUS: Final = "wampha.cluster.status"
ON_NODE_UP: Final = "wampha.cluster.on_node_up"
ON_NODE_DOWN: Final = "wampha.cluster.on_node_down"

# The status fields that clients may see. Counters and process statistics are only for operators.
_PUBLIC_FIELDS: Final = (
    *("stage", "ready", "role", "leader", "term", "recovering", "applied", "safe", "serving"),
    *("sessions", "routes", "registrations", "config"),
)
_VOTER: Final = "voter"  # the role of an extra worker of a standalone node
_CLUSTER_FIELDS: Final = ("leader", "term", "recovering")  # fields that a standalone node omits


class StatusOf(Question, frozen=True, tag="StatusOf"):
    """Asks a node for the status fields that clients may see."""


class ClusterApi:
    """Implements `wampha.cluster.*`: lists the nodes and their status, and announces nodes that join or leave."""

    def __init__(
        self, ports: Ports, *, realms: Realms, cluster_queries: ClusterQueries, configuration_check: ConfigurationCheck
    ) -> None:
        self._ledger: Final = ports.ledger
        self._cluster_queries: Final = cluster_queries
        self._realms: Final = realms
        self._node: Final = ports.node
        self._configuration_check: Final = configuration_check
        cluster_queries.answer(StatusOf, self._own_status, answers=dict[str, Any])

    def add_procedures(self, procedures: Procedures) -> None:
        procedures.add(NODES, self.nodes)
        procedures.add(STATUS, self.status)

    def nodes(self, call: MetaCall) -> None:
        """Answer with the nodes that are up, in the order in which they joined.

        `config` is the digest of a node's configuration, or null if it is not known yet. A node with several workers
        appears once, represented by its first worker if that is up.
        """
        tables = self._ledger.tables
        nodes: dict[str, Incarnation] = {}
        for incarnation in tables.up:
            node = node_of(incarnation.name)
            if node not in nodes or incarnation.name == node:
                nodes[node] = incarnation
        call.answer(
            [
                {
                    **_describe(incarnation, tables.nodes[incarnation], tables.leader),
                    "config": public_digest(self._configuration_check.fingerprint_of(incarnation)),
                }
                for incarnation in nodes.values()
            ]
        )

    def status(self, call: MetaCall) -> None:
        """Ask all nodes for their status, and answer with it by node name."""

        def on_answers(result: QueryResult) -> None:
            by_node: dict[str, dict[str, dict[str, Any]]] = {}
            for incarnation, status in result.answers.items():
                by_node.setdefault(node_of(incarnation.name), {})[incarnation.name] = status
            call.answer_gathered(result, {node: _merge_workers(node, workers) for node, workers in by_node.items()})

        self._cluster_queries.ask(StatusOf(), on_answers)

    def _own_status(self, _: StatusOf) -> dict[str, Any]:
        status = self._node.status()
        return {name: status[name] for name in _PUBLIC_FIELDS if name in status}

    # ---- events: each node publishes them to its own clients when it applies the entry

    def node_up(self, change: NodeUp) -> None:
        """Publish `on_node_up` to local subscribers, unless another worker process of that node was already up."""
        tables = self._ledger.tables
        node = tables.nodes.get(change.incarnation)
        if node is not None and not change.other_worker_up:  # no row: the node left in the same batch
            self._realms.announce(
                ON_NODE_UP, [node_of(change.incarnation.name)], _describe(change.incarnation, node, tables.leader)
            )

    def node_gone(self, change: NodeGone) -> None:
        """Publish `on_node_down` to local subscribers, unless another worker process of that node is still up.

        `reason` is "down" if the node died, "left" if it shut down, or "succeeded" if a new incarnation replaced it.
        """
        if not change.other_worker_up:
            details = {"incarnation": _hex(change.incarnation), "reason": change.reason}
            self._realms.announce(ON_NODE_DOWN, [node_of(change.incarnation.name)], details)


def _describe(incarnation: Incarnation, node: NodeRow, leader: str) -> dict[str, Any]:
    return {
        "name": node_of(incarnation.name),
        "incarnation": _hex(incarnation),
        "address": shown_address(node.address),
        "version": node.version,
        "leads": node_of(incarnation.name) == node_of(leader),
    }


def _merge_workers(node: str, workers: Mapping[str, dict[str, Any]]) -> dict[str, Any]:
    """Return a node's status: its first worker's, with `sessions` summed and `ready` only if all workers are."""
    merged = dict(workers.get(node) or next(iter(workers.values())))
    if len(workers) > 1:
        merged["sessions"] = sum(status["sessions"] for status in workers.values())
        merged["ready"] = all(status["ready"] for status in workers.values())
    if any(name != node and status["role"] == _VOTER for name, status in workers.items()):
        merged = {key: value for key, value in merged.items() if key not in _CLUSTER_FIELDS} | {"role": "single"}
    if "config" in merged:
        differing = {node_of(name): parts for name, parts in merged["config"]["differing"].items()}
        merged["config"] = {**merged["config"], "differing": differing}
    return merged


def _hex(incarnation: Incarnation) -> str:
    """Return the id of a node's run (its incarnation) in hex, since it is too large for a JavaScript number."""
    return f"{incarnation.id:016x}"
