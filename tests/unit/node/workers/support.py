"""Workers with fake metrics, on the routers of `core.py`."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from tests.support.core import Cluster, Node
from wampha.base.metrics import Counters, Distribution
from wampha.node.workers.metrics import NodeMetrics
from wampha.observe.job_metrics import QueueLoad
from wampha.observe.prometheus import Reading

FIRST, SECOND, THIRD, OTHER = "a", "worker-2.a", "worker-3.a", "b"


class Process:
    """A worker with fake metrics."""

    def __init__(self, node: Node, uptime_s: float, *, standalone: bool = False) -> None:
        self.node = node
        self.uptime_s = uptime_s
        self.counters = Counters()
        self.metrics = NodeMetrics(
            ledger=node.ledger,
            cluster_queries=node.router.cluster_queries,
            monitor=SimpleNamespace(read=lambda done: done(self.reading())),
            clock=node.clock,
            standalone=standalone,
        )

    def reading(self) -> Reading:
        status: dict[str, Any] = {
            "name": self.node.incarnation.name,
            "role": "voter",
            "ready": True,
            "uptime_s": self.uptime_s,
            "nodes": 3,
            "connections": 1,
            "links": {OTHER: {"up": True, "behind": False, "queue_bytes": 0}},
            "slow": {"clients": 0, "bytes": 0, "largest_bytes": []},
            "turns": {"count": 1, "longest_s": 0.1, "total_s": 1.0, "lasting_s": {}},
        }
        return Reading(
            status=status,
            counters=self.counters,
            reactor_lag=Distribution((1.0,)),
            round_trips={},
            sessions={("realm1", "websocket", "json"): 2},
            figures={"received": {"CALL": self.counters["calls"]}, "failures": {}},
            cpu_s=1.5,
            calls=[("realm1", "p", 1, 4)],
            job_loads=[QueueLoad("realm1", f"queue of {self.node.incarnation.name}", running=1)],
        )


def total(cluster: Cluster, process: Process) -> Reading:
    results: list[Reading] = []
    process.metrics.gather(process.reading(), results.append)
    cluster.settle()
    return results[0]
