"""Make a minority slow or damage it, and check that the other nodes keep serving (G1f)."""

from __future__ import annotations

import random
from collections.abc import Collection

from tests.checkers.history import Operation
from tests.simulation.minority.cluster import CPU, DISK, DOWNLINK, LINKS, UPLINK, Cluster
from tests.simulation.minority.users import Users, waited_s

FILES = "files"
DELAY_MAX_S = 3.0
STEP_S = 0.1
SICK_S = 12.0  # at the full delay; a node is declared dead and rejoins in this time
# The limits of G1f, for the default election timeout.
REQUEST_S = 4.0
STORED_EVENT_S = 15.0


def run_minority(seed: int) -> Cluster:
    """Run a seed, and return its closed cluster with the violations. The seed also draws the nodes and their disks."""
    draw = random.Random(f"minority {seed}")
    voters, observers = draw.choice(((3, 0), (3, 0), (3, 1), (5, 0)))
    with Cluster(seed, voters, observers, disks=draw.random() < 0.4) as cluster:
        try:
            _run(cluster, draw)
        except AssertionError as error:
            if not cluster.violations:
                cluster.violated("G1f", str(error))
    return cluster


def _run(cluster: Cluster, draw: random.Random) -> None:
    cluster.jitter = draw.choice((0.0, 0.1, 0.5))
    sick = draw.sample(cluster.names, len(cluster.voters) // 2)
    if cluster.leader.name not in sick and draw.random() < 0.6:
        sick[0] = cluster.leader.name
    healthy = [name for name in cluster.names if name not in sick]
    users = Users(cluster, healthy, pause_s=draw.choice((0.1, 0.3, 2.0)))
    onset_s = max(_schedule_fault(cluster, draw, name) for name in sick)
    cluster.run(onset_s + SICK_S)
    _check_leases(cluster, healthy)
    requests = users.finish()
    cluster.counts["requests"] = len(requests)
    for request in requests:
        _check_wait(cluster, request)


def _schedule_fault(cluster: Cluster, draw: random.Random, name: str) -> float:
    """Draw a node's fault, which comes suddenly or gradually. Return the seconds until it has fully developed."""
    parts = [UPLINK, DOWNLINK, LINKS, CPU, CPU, FILES]
    if name in cluster.disks:
        parts += [DISK, DISK]
    part = draw.choice(parts)
    start_s = draw.uniform(0, 3)
    if part == FILES:
        cluster.timeline.after(start_s, cluster.restart_damaged, name)
        return start_s
    delay_s = draw.uniform(0, draw.choice((1.0, DELAY_MAX_S)))  # most timeouts are below a second
    steps = draw.choice((1, draw.randint(2, 80)))
    cluster.note(f"{name}: {part} is {delay_s:.3f} s late after {steps} steps, with a jitter of {cluster.jitter}")
    for step in range(1, steps + 1):
        cluster.timeline.after(start_s + step * STEP_S, cluster.slow_down, name, part, delay_s * step / steps)
    return start_s + steps * STEP_S


def _check_leases(cluster: Cluster, healthy: Collection[str]) -> None:
    """Check that the nodes serve most of the time. An occasional lease would keep their sessions alive too."""
    served = dict.fromkeys(healthy, 0)
    for _ in range(100):
        cluster.run(0.043)  # no multiple of the heartbeat
        for name in healthy:
            served[name] += cluster.hosts[name].serves()
    assert min(served.values()) >= 70, f"the healthy nodes had a lease in {served} of 100 probes"


def _check_wait(cluster: Cluster, request: Operation) -> None:
    kind, limit_s = ("stored event", STORED_EVENT_S) if request.retained else ("other request", REQUEST_S)
    label = f"ms for the slowest {kind}"
    cluster.counts[label] = max(cluster.counts[label], round(1000 * waited_s(request)))
    assert waited_s(request) <= limit_s, f"a request took {waited_s(request):.1f} s: {request}"
