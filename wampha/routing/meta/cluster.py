"""`wampha.cluster.*`: what clients may know of the nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

from wampha.names.workers import node_of, shown_address
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.config_check import ConfigurationCheck, public_digest
from wampha.routing.meta.procedures import MetaCall, Procedures
from wampha.routing.ports import Ports
from wampha.routing.realms import Realms
from wampha.state.changes import NodeGone, NodeUp
from wampha.state.commands import Owner
from wampha.state.tables import NodeRow

NODES: Final = "wampha.cluster.nodes"
STATUS: Final = "wampha.cluster.status"
ON_NODE_UP: Final = "wampha.cluster.on_node_up"
ON_NODE_DOWN: Final = "wampha.cluster.on_node_down"

# What of a node's status is for clients; counters and figures of its process are for operators.
_SHOWN: Final = (
    *("stage", "ready", "role", "leader", "term", "recovering", "applied", "safe", "serving"),
    *("sessions", "routes", "registrations", "config"),
)
_VOTER: Final = "voter"  # the role of a further worker whose node has no cluster
_OF_CLUSTERS: Final = ("leader", "term", "recovering")  # what a node on its own does not tell


class StatusOf(Question, frozen=True, tag="StatusOf"):
    """What does this node say of itself?"""


class Announce(Protocol):
    """`Router.announce`."""

    def __call__(
        self,
        topic: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any] | None = None,
        *,
        realm: str | None = None,
        everywhere: bool = False,
    ) -> None: ...


class ClusterApi:
    """The nodes and their states, the same in every realm."""

    def __init__(
        self, ports: Ports, *, realms: Realms, cluster_queries: ClusterQueries, configuration_check: ConfigurationCheck
    ) -> None:
        self._ledger: Final = ports.ledger
        self._cluster_queries: Final = cluster_queries
        self._realms: Final = realms
        self._node: Final = ports.node
        self._configuration_check: Final = configuration_check
        cluster_queries.answer(StatusOf, self._own_status, answers=dict[str, Any])

    def offer(self, procedures: Procedures) -> None:
        """Answer in one more realm."""
        procedures.add(NODES, self.nodes)
        procedures.add(STATUS, self.status)

    def nodes(self, call: MetaCall) -> None:
        """All nodes that are up, in the order in which they came, as the replicated table has them.

        Beside that, `config`: the digest of the configuration that the node runs, null if it is not known here yet.
        The workers of a node are one: the first, if it is up.
        """
        tables = self._ledger.tables
        nodes: dict[str, Owner] = {}
        for owner in tables.up:
            node = node_of(owner.name)
            if node not in nodes or owner.name == node:
                nodes[node] = owner
        call.answer(
            [
                {
                    **_described(owner, tables.nodes[owner], tables.leader),
                    "config": public_digest(self._configuration_check.fingerprint_of(owner)),
                }
                for owner in nodes.values()
            ]
        )

    def status(self, call: MetaCall) -> None:
        """What each node says of itself, by its name."""

        def query_result(all_of: QueryResult) -> None:
            by_node: dict[str, dict[str, dict[str, Any]]] = {}
            for owner, status in all_of.answers.items():
                by_node.setdefault(node_of(owner.name), {})[owner.name] = status
            call.answer_gathered(all_of, {node: _together(node, workers) for node, workers in by_node.items()})

        self._cluster_queries.ask(StatusOf(), query_result)

    def _own_status(self, _: StatusOf) -> dict[str, Any]:
        status = self._node.status()
        return {name: status[name] for name in _SHOWN if name in status}

    # ---- events: every node tells its own clients when it applies the entry

    def node_up(self, change: NodeUp) -> None:
        """A node has joined, and not only one more of its workers."""
        tables = self._ledger.tables
        node = tables.nodes.get(change.owner)
        if node is not None and not change.other_worker_up:  # without a row it has gone in the same batch
            self._realms.announce(
                ON_NODE_UP, [node_of(change.owner.name)], _described(change.owner, node, tables.leader)
            )

    def node_gone(self, change: NodeGone) -> None:
        """A node is dead (`reason` "down"), has left ("left"), or was replaced by its next life ("succeeded").

        While one of its workers is up, it is none of these.
        """
        if not change.other_worker_up:
            about = {"incarnation": _hex(change.owner), "reason": change.reason}
            self._realms.announce(ON_NODE_DOWN, [node_of(change.owner.name)], about)


def _described(owner: Owner, node: NodeRow, leader: str) -> dict[str, Any]:
    return {
        "name": node_of(owner.name),
        "incarnation": _hex(owner),
        "address": shown_address(node.address),
        "version": node.version,
        "leads": node_of(owner.name) == node_of(leader),
    }


def _together(node: str, workers: Mapping[str, dict[str, Any]]) -> dict[str, Any]:
    """What the workers of a node say of it, by their names; of the cluster they know the same."""
    told = dict(workers.get(node) or next(iter(workers.values())))
    if len(workers) > 1:
        told["sessions"] = sum(status["sessions"] for status in workers.values())
        told["ready"] = all(status["ready"] for status in workers.values())
    if any(name != node and status["role"] == _VOTER for name, status in workers.items()):
        told = {key: value for key, value in told.items() if key not in _OF_CLUSTERS} | {"role": "single"}
    if "config" in told:
        differing = {node_of(name): parts for name, parts in told["config"]["differing"].items()}
        told["config"] = {**told["config"], "differing": differing}
    return told


def _hex(owner: Owner) -> str:
    """An incarnation has more bits than clients in JavaScript can count."""
    return f"{owner.incarnation:016x}"
