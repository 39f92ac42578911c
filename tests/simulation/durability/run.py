"""Draw faults that outlast the timers after which a node gives up, forgets or deletes something."""

from __future__ import annotations

import random
from itertools import count

from tests.simulation.durability.cluster import DISK, MEMORY, MIXED, SYNCED, TWIN, Cluster
from tests.simulation.durability.oracle import Oracle

# The timers of docs/development/protocol-storage.md in seconds -> how often a seed's long fault outlasts just that one.
TIMERS = {10: 12, 20: 8, 60: 72, 120: 5, 300: 2, 600: 1}
SHORT_S = (0.1, 1, 2, 3, 5, 8)  # the other faults outlast one of these
ONE_WAY_S = (0.15, 0.3, 0.4, 0.8, 1.5)


def run_durability(seed: int) -> Cluster:
    """Run a seed, and return its closed cluster with the violations. The seed also draws the voters and their disks."""
    draw = random.Random(f"durability {seed}")
    storage = draw.choice((MEMORY, MEMORY, MEMORY, MIXED, DISK, SYNCED, SYNCED))
    with Cluster(seed, draw.choice((3, 3, 5)), storage) as cluster:
        cluster.note(f"{len(cluster.voters)} voters, {storage}, with disks: {sorted(cluster.disks)}")
        try:
            Schedule(cluster, draw).run()
        except AssertionError as error:
            if not cluster.violations:
                cluster.violated("liveness", str(error))
    return cluster


class Schedule:
    """Faults that pile up and then stay for long. Clients write on each side that serves."""

    def __init__(self, cluster: Cluster, draw: random.Random) -> None:
        self._cluster = cluster
        self._draw = draw
        self._oracle = Oracle(cluster)
        self._keys = count(1)
        self._deletions_tried: set[int] = set()
        self._machines = list(cluster.voters)
        self._minority = len(cluster.voters) // 2

    def run(self) -> None:
        draw = self._draw
        self._write()
        kind = draw.random()
        if kind < 0.15:
            self._replace_a_running_voter()
            self._outlast_a_timer()
        elif kind < 0.45:
            self._lose_a_majority_one_by_one()
            self._inject(draw.choice((0, 0, 1, 2)))
        else:
            self._inject(draw.randint(1, 4))
            self._outlast_a_timer()
            self._inject(draw.choice((0, 0, 1, 2)))  # these can hit a founding
        self._repair()
        self._oracle.check(draw.choice(self._machines), self._deletions_tried)

    def _inject(self, faults: int) -> None:
        kinds = {
            self._slow_down: 3,
            self._split: 4,
            self._restart: 4,
            self._move_cut: 2,
            self._crash: 1,
            self._pause: 1,
            self._stop: 1,
        }
        for fault in self._draw.choices(list(kinds), list(kinds.values()), k=faults):
            fault()
            self._cluster.run(self._draw.choice(SHORT_S) * self._draw.uniform(1, 1.3))
            self._write()

    def _outlast_a_timer(self) -> None:
        (timer_s,) = self._draw.choices(list(TIMERS), list(TIMERS.values()))
        self._cluster.run(timer_s + self._draw.uniform(0, 15))
        self._write()

    def _write(self) -> None:
        cluster = self._cluster
        for side in (cluster.cut_off, cluster.hosts.keys() - cluster.cut_off):
            node = next(filter(cluster.is_ready, sorted(side)), None)
            if node is None:
                continue
            key = next(self._keys)
            if cluster.put(node, key):
                self._oracle.on_acknowledged(key)
            stored = [each.key for each in self._oracle.changes[:-1] if each.key not in self._deletions_tried]
            if stored and self._draw.random() < 0.5 and cluster.is_ready(node):
                self._deletions_tried.add(stored[0])
                if cluster.clear(node, stored[0]):
                    self._oracle.on_acknowledged(stored[0], is_deletion=True)

    # ---- faults

    def _slow_down(self) -> None:
        self._cluster.slow_down(self._draw.choice(ONE_WAY_S))

    def _split(self) -> None:
        self._cluster.split(self._draw.sample(self._machines, self._minority))

    def _pause(self) -> None:
        name = self._draw.choice(self._machines)
        if self._cluster.hosts[name].running:
            self._cluster.pause(name)

    def _crash(self) -> list[str]:
        """Crash one voter, or sometimes a majority. Return their names."""
        names = self._draw.sample(self._machines, self._draw.choice((1, 1, 1, self._minority + 1)))
        for name in names:
            if self._cluster.hosts[name].process.alive:
                self._cluster.crash(name, power=self._draw.random() < 0.5)
                self._oracle.on_crash(name)
        return names

    def _stop(self) -> None:
        name = self._draw.choice(self._machines)
        if self._cluster.hosts[name].running:
            self._shut_down(name)

    def _shut_down(self, name: str) -> None:
        self._oracle.on_clean_stop(name)
        self._cluster.shut_down(name)

    def _lose_a_majority_one_by_one(self) -> None:
        """Stop or crash voters until too few are left. Then start some of them, in any order (rules 415-417)."""
        cluster = self._cluster
        draw = self._draw
        names = draw.sample(self._machines, self._minority + 1)
        for name in names:
            self._write()
            if draw.random() < 0.5:
                self._shut_down(name)
            else:
                cluster.crash(name, power=draw.random() < 0.5)
                self._oracle.on_crash(name)
            cluster.run(draw.uniform(8, 12))
        for name in draw.sample(names, draw.randint(1, len(names))):
            cluster.start(name)
            if cluster.storage == SYNCED and name == names[-1]:
                cluster.until_ready([name], 8)  # G7h
            cluster.run(draw.choice(SHORT_S))
        self._write()

    def _restart(self) -> None:
        names = self._crash()
        self._cluster.run(self._draw.choice(SHORT_S))
        for name in names:
            self._cluster.start(name)

    def _move_cut(self) -> None:
        self._restart()
        self._split()

    def _replace_a_running_voter(self) -> None:
        """Replace a voter. Then a minority reaches only its old process, perhaps without ever having seen it."""
        cluster = self._cluster
        chosen = self._draw.sample(self._machines, 1 + self._minority)
        *minority, old = sorted(chosen)  # the greater name dials, and nobody can dial the old machine any more
        cluster.replace(old)
        self._machines[self._machines.index(old)] = TWIN
        if self._draw.random() < 0.5:
            for name in minority:
                cluster.restart(name)
                cluster.until_ready([name])
        cluster.split([old, *minority])

    def _repair(self) -> None:
        cluster = self._cluster
        if cluster.replaced:
            cluster.crash(cluster.replaced)
        cluster.slow_down(0)
        cluster.split([])
        for name in self._machines:
            if cluster.hosts[name].process.alive:
                cluster.wake(name)
            else:
                cluster.start(name)
        cluster.run(3)  # the slow packets arrive
        cluster.until_ready(self._machines)
