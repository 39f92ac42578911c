"""Calculate the capacity of 3, 5 and 9 nodes for calls, beside a standalone node with as many backends.

In `scaling_out`, the standalone node has one backend. It then chooses no callee, and each client's results arrive
together. So that figure includes the cost of a shared procedure, and this one has only the cost of the cluster.
"""

from __future__ import annotations

from contextlib import ExitStack
from typing import Final

from bench.rig.process import start
from bench.scenarios.recorder import Recorder
from bench.scenarios.scaling_load import Kind, WampLoad
from bench.scenarios.scaling_out import FULL, SHORT, ratios, take_turns, wampha_nodes
from bench.scenarios.setup import Setup, part

_NAME: Final = "calls by round robin, with the same backends: calculated capacity, single nodes"
_GOALS: Final = {3: 2.0}  # by the number of nodes


def measure(setup: Setup, record: Recorder) -> None:
    """Let each cluster take turns with a standalone node."""
    plan = SHORT if setup.short else FULL
    for size in plan.sizes[1:]:
        with part(record, f"{size} nodes"), ExitStack() as stack:
            nodes = [*wampha_nodes(setup.wampha, 1), *wampha_nodes(setup.wampha, size)]
            standalone, *cluster = start(stack, nodes, pinned=True)
            loads = {
                "cluster": WampLoad(stack, cluster, plan.clients_per_node),
                "standalone": WampLoad(stack, [standalone], plan.clients_per_node, backends_per_node=size),
            }
            setup.settle()
            samples = take_turns(loads, plan, [Kind.ROUND_ROBIN])
            multiples = ratios(samples["cluster", Kind.ROUND_ROBIN], samples["standalone", Kind.ROUND_ROBIN])
            record.report.add(_NAME, multiples, case=f"{size} nodes", goal=_GOALS.get(size), least=True)
