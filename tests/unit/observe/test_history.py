"""The samples for the dashboard's plots."""

from __future__ import annotations

import json
from typing import Any

from tests.support.core import Cluster, Node
from wampha.observe import history
from wampha.observe.history import History
from wampha.observe.http import HttpRequest, HttpResponse
from wampha.observe.shared_answers import SharedAnswers


class SampledNode:
    """A node whose values grow with each call of `status`."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.asked = 0
        node.clock.epoch_ms = 0
        self.history = History(
            node=self,
            cluster_queries=node.router.cluster_queries,
            shared_answers=SharedAnswers(node.clock),
            clock=node.clock,
        )

    def status(self) -> dict[str, Any]:
        self.asked += 1
        counters = {"events_delivered": self.asked * 10, "calls": self.asked}
        return {"counters": counters, "sessions": self.asked, "lag": 2, "barrier_lag": 3, "turns": {"total_s": 0.5}}


def test_all_nodes_sample_at_the_same_times() -> None:
    cluster = Cluster("a", "b", "c")
    nodes = [SampledNode(cluster[name]) for name in "ab"]  # c runs an older version
    cluster["b"].clock.advance(3.3)
    for sampled in nodes:
        sampled.history.start()
        sampled.node.clock.advance(1020.1 - sampled.node.clock.now())
    responses: list[HttpResponse] = []
    nodes[0].history.routes()["/history"]["GET"](HttpRequest({}, ""), responses.append)
    cluster.settle()
    found = json.loads(responses[0].body)["nodes"]
    assert found["a"] == [[1010000, 1, 5, 0.5, [10, 0, 1]], [1020000, 2, 5, 0.5, [20, 0, 2]]]
    assert [sample[0] for sample in found["b"]] == [1010000, 1020000] and "c" not in found
    nodes[0].history.stop()
    cluster["a"].clock.advance(60)
    assert nodes[0].asked == 2


def test_the_number_of_samples_is_limited() -> None:
    sampled = SampledNode(Node())
    sampled.history.start()
    sampled.node.clock.advance(3600)
    assert sampled.asked >= 359 and len(sampled.history._samples) == history._SAMPLES_MAX
