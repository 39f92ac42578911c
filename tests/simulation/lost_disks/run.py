"""Draw long schedules in which a minority of the disks is lost, while the voters with the data are absent."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Final

from tests.simulation.durability.cluster import TWIN
from tests.simulation.lost_disks.clients import Clients
from tests.simulation.lost_disks.cluster import MACHINES, FragileCluster
from wampha.ledger.founding.bootstrap import LONG_WAIT_S

_SHORT_S: Final = (0.3, 1, 3, 7, 9)
_LONG_S: Final = {LONG_WAIT_S + 10: 90, 2 * LONG_WAIT_S + 10: 8, 5 * LONG_WAIT_S + 10: 2}  # absence -> its share
_LEASE_S: Final = 2.0  # a partitioned node may serve for this long
_LOOK_S: Final = 0.1  # so the next fault can hit a voter that has just got its vote
_HEAL_S: Final = 30.0  # less than LONG_WAIT_S, so no timer may be needed once all voters run


def run_lost_disks(seed: int) -> FragileCluster:
    """Run a seed, and return its closed cluster with the violations."""
    draw = random.Random(f"lost disks {seed}")
    with FragileCluster(seed, draw.choice((3, 3, 3, 5))) as cluster:
        try:
            Schedule(cluster, draw, Clients(cluster)).run()
        except AssertionError as error:
            if not cluster.violations:
                cluster.violated("liveness", str(error))
    return cluster


class Schedule:
    """Rounds of faults, which may pile up. One round has an absence of minutes."""

    has_long_absence = True

    def __init__(self, cluster: FragileCluster, draw: random.Random, clients: Clients) -> None:
        self._cluster: Final = cluster
        self._draw: Final = draw
        self._clients: Final = clients
        self._lost: set[str] = set()  # the machines whose disk was lost, and that have not been ready since
        self._is_changing = False  # the voters

    def run(self) -> None:
        draw = self._draw
        self._publish()
        rounds = draw.randint(2, 3)
        long_round = draw.randrange(rounds)
        is_healthy = True
        for number in range(rounds):
            absence_s = draw.choice(_SHORT_S)
            if number == long_round and self.has_long_absence:
                (absence_s,) = draw.choices(list(_LONG_S), list(_LONG_S.values()))
            self._cluster.note(f"round {number + 1}")
            if is_healthy and draw.random() < 0.15:
                self._boot_a_former_machine(absence_s)
            else:
                if is_healthy and draw.random() < 0.25:
                    self._change_voters()
                self._lose_disks(absence_s)
            self._clients.collect()
            is_healthy = number == rounds - 1 or draw.random() < 0.6
            self._repair(waits=is_healthy)
            if is_healthy and draw.random() < 0.7:
                self._cluster.settle()
        self._publish()
        self._clients.check(draw.choice(self._cluster.voters))

    # ---- rounds

    def _lose_disks(self, absence_s: float) -> None:
        """Let a minority lag, and stop some voters. Mostly the others then lose their disks, or are absent."""
        cluster = self._cluster
        draw = self._draw
        lagging = self._minority(cluster.voters)
        self._let_lag(lagging)
        self._publish()
        self._note_progress()
        self._publish(draw.uniform(0, 0.01))  # the next faults hit these messages
        has_power = draw.random() < 0.5
        for name in self._some(cluster.members):
            cluster.switch_off(name, power=not has_power)
        suspects = [name for name in cluster.members if name not in lagging or draw.random() < 0.2]
        self._damage(suspects)
        absent = self._minority([name for name in suspects if name not in self._lost])
        self._keep_away(absent)
        self._wait(absence_s)

    def _boot_a_former_machine(self, absence_s: float) -> None:
        """Let a voter's former machine boot beside a partitioned minority, which restarts or not."""
        cluster = self._cluster
        *minority, name = sorted(self._draw.sample(cluster.voters, len(cluster.voters) // 2 + 1))  # the last one dials
        cluster.switch_off(name)
        has_new_disk = self._draw.random() < 0.6
        if has_new_disk:
            cluster.wipe(name)
        self._repair(waits=True)
        if not has_new_disk:
            cluster.settle()
        cluster.split([TWIN, *minority])
        for other in self._some(minority):
            cluster.switch_off(other, power=self._draw.random() < 0.5)
            cluster.switch_on(other)
        cluster.boot_former_machine(name)
        cluster.counts["former machines"] += 1
        self._wait(absence_s)
        cluster.crash(TWIN)

    def _change_voters(self) -> None:
        """Begin a change between three voters and five, or the replacement of one voter."""
        cluster = self._cluster
        draw = self._draw
        if len(cluster.voters) == len(MACHINES):
            voters = draw.sample(MACHINES, 3)
        elif draw.random() < 0.6:
            voters = list(MACHINES)
        else:
            spare = [name for name in MACHINES if name not in cluster.voters]
            voters = [*draw.sample(cluster.voters, 2), draw.choice(spare)]
        if draw.random() < 0.4:
            for name in draw.sample(cluster.voters, len(cluster.voters) // 2):
                self._hang_disk(name)
            self._publish()
        cluster.begin_change(sorted(voters))
        cluster.counts["voter changes"] += 1
        self._is_changing = True
        cluster.run(draw.uniform(0, 6))

    def _repair(self, *, waits: bool) -> None:
        """End all faults. The cluster must then serve, and finish its change, without an operator."""
        cluster = self._cluster
        cluster.split([])
        for name in cluster.members:
            cluster.mend_disk(name)
            cluster.switch_on(name)
        if not waits:
            cluster.run(self._draw.uniform(0, 4))
            return
        cluster.run(0.5)
        for _ in range(round(_HEAL_S / _LOOK_S)):
            if all(map(cluster.is_ready, cluster.voters)) and cluster.has_wanted_voters():
                self._note_progress()
                return
            cluster.run(_LOOK_S)
        reasons = {name: cluster.describe(name) for name in cluster.members}
        raise AssertionError(f"the faults ended {_HEAL_S:.0f} s ago: {reasons}")

    # ---- faults

    def _let_lag(self, names: Sequence[str]) -> None:
        cluster = self._cluster
        ways = (cluster.switch_off, self._pause, self._hang_disk, self._fill_disk)
        if self._draw.random() < 0.3:
            cluster.split(names)
        else:
            for name in names:
                self._draw.choice(ways)(name)
        cluster.run(self._draw.choice((0.1, 2, 2, 6)))

    def _pause(self, name: str) -> None:
        if self._cluster.hosts[name].running:
            self._cluster.pause(name)

    def _hang_disk(self, name: str) -> None:
        self._cluster.note(f"the disk of {name} hangs")
        self._cluster.disks[name].hanging = True

    def _fill_disk(self, name: str) -> None:
        self._cluster.note(f"the disk of {name} is full")
        self._cluster.disks[name].full = True

    def _damage(self, suspects: Sequence[str]) -> None:
        """Lose as many of these disks as leaves a majority intact. During a change, that holds for each list."""
        cluster = self._cluster
        lost_max = 1 if self._is_changing else len(cluster.voters) // 2
        ways = self._ways_to_damage()
        for name in self._draw.sample(suspects, len(suspects)):
            if len(self._lost | {name}) <= lost_max and self._draw.random() < 0.7:
                way = self._draw.choice(list(ways))
                cluster.switch_off(name)
                ways[way](name)
                cluster.counts[way] += 1
                self._lost.add(name)

    def _ways_to_damage(self) -> dict[str, Callable[[str], None]]:
        return {
            "empty disks": self._cluster.wipe,
            "flipped bits": self._cluster.flip_bit,
            "old directories": self._cluster.return_to_former_run,
        }

    def _keep_away(self, absent: Sequence[str]) -> None:
        """Run all other members. The absent ones are partitioned, or else off or paused."""
        cluster = self._cluster
        is_partition = self._draw.random() < 0.5
        cluster.split(absent if is_partition else [])
        for name in cluster.members:
            if is_partition or name not in absent:
                cluster.mend_disk(name)
                cluster.switch_on(name)
            else:
                self._draw.choice((cluster.switch_off, self._pause))(name)

    # ---- helpers

    def _wait(self, seconds: float) -> None:
        """Let the faults last, and then publish. Only one side of a partition may serve."""
        cluster = self._cluster
        cluster.run(seconds)
        serving = {name for name, host in cluster.hosts.items() if host.serves()}
        if seconds > _LEASE_S and serving & cluster.cut_off and serving - cluster.cut_off:
            cluster.violated("G7", f"{sorted(serving)} serve, although {sorted(cluster.cut_off)} are partitioned")
        if seconds > LONG_WAIT_S:
            cluster.counts["absences with service" if serving else "absences without service"] += 1
        self._publish()
        self._note_progress()

    def _publish(self, wait_s: float = 2.0) -> None:
        """Publish on each side that serves."""
        cluster = self._cluster
        for side in (cluster.cut_off, cluster.hosts.keys() - cluster.cut_off):
            ready = [name for name in sorted(side) if name in cluster.hosts and cluster.is_ready(name)]
            if ready:
                self._clients.publish(self._draw.choice(ready), wait_s)

    def _note_progress(self) -> None:
        """Count a ready voter's disk as intact again. After a change, stop the former voters, as an operator would."""
        cluster = self._cluster
        self._lost = {name for name in self._lost if not self._is_repaired(name)}
        if self._is_changing and cluster.has_wanted_voters():
            cluster.remove_former_voters()
            self._lost &= set(cluster.voters)
            self._is_changing = False

    def _is_repaired(self, name: str) -> bool:
        return self._cluster.is_ready(name)

    def _minority(self, names: Sequence[str]) -> list[str]:
        return self._draw.sample(names, min(len(names), len(self._cluster.voters) // 2))

    def _some(self, names: Sequence[str]) -> list[str]:
        return self._draw.sample(names, self._draw.randint(0, len(names)))
