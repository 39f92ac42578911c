"""Format the measurements of an installation run as the table in RESULTS.md."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from tests.helm.images import compressed_bytes, unpacked_bytes
from tests.helm.load import Step

# (step, measurement) -> description
STEPS: Final = {
    ("install", "ready"): "`helm install --wait`, three voters with mutual TLS, images there, `minReadySeconds: 2`",
    ("helm test", "done"): "`helm test`",
    ("upgrade", "done"): "rolling upgrade of three voters under load, `spread_s: 3`, `minReadySeconds: 2`",
    ("rollback", "done"): "rollback, likewise",
    ("the leader's pod is deleted", "ready"): "leader's pod deleted: until its successor is ready",
    ("a realm is added", "joined at each node"): "a realm added by `helm upgrade`: until each node lets clients in",
    ("the leader is cut off", "noticed"): "leader cut off: until it is not ready",
    ("the leader is cut off", "ready"): "the cut healed: until it is ready",
    ("a pod hangs", "noticed"): "a pod that hangs: until it is not ready",
    ("a pod hangs", "started again"): "until it was killed (3 probes of 10 s, and its grace) and started again",
    ("a pod hangs", "ready"): "until it is ready again",
}  # fmt: skip


@dataclass
class Measured:
    """Measurements that belong to no single step."""

    ready_s: float = 0.0  # the slowest of three nodes that were started together
    memory_bytes: int = 0  # of the largest of three idle nodes
    gaps_s: list[float] = field(default_factory=list)  # time from the end of a client's session to its next one


def table(image: str, steps: Sequence[Step], measured: Measured) -> Iterator[str]:
    """Yield the table's lines. A repeated step shows its last result."""
    yield f"measured at load {os.getloadavg()[2]:.0f} on {os.cpu_count()} cores"
    yield "| what | figure |"
    yield "| --- | --- |"
    yield f"| image, all layers, gzip -6 | {_mb(compressed_bytes(image))} ({_mb(unpacked_bytes(image))} unpacked) |"
    memory = _mb(measured.memory_bytes)
    yield f"| memory of a voter that has nothing to do yet (resident, links encrypted) | {memory} |"
    yield f"| a voter's container: from its start until it is ready, three at once | {measured.ready_s:.1f} s |"
    seconds = {(step.name, what): value for step in steps for what, value in step.seconds.items()}
    for timed, what in STEPS.items():
        if timed in seconds:
            yield f"| {what} | {seconds[timed]:.1f} s |"
    gaps = sorted(measured.gaps_s) or [0.0]
    median, worst = gaps[len(gaps) // 2], gaps[-1]
    yield f"| a client's time between two sessions | median {median:.2f} s, worst {worst:.2f} s |"


def _mb(count: int) -> str:
    return f"{count / 1e6:.0f} MB"
