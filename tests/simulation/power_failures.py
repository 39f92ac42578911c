"""Simulate voters with disks that fail, and check what the cluster promises about stored data (protocol rules 60-69).

python -m tests.simulation.power_failures --seeds 200               random schedules
python -m tests.simulation.power_failures --mutant 64-clock         search for a schedule that notices a mutant
python -m tests.simulation.power_failures --acknowledged 100        whole nodes with limits.acknowledge_on_disk
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import lru_cache
from io import BytesIO
from pathlib import Path
from typing import Final
from unittest.mock import patch

import txaio

from tests.simulation import declined
from tests.simulation.disk_mutants import MUTANTS
from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.world import REALM, Host, World
from wampha.base.metrics import Counters
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.journal_file import FILE, FrameReader
from wampha.ledger.disk.journal_load import read_format
from wampha.ledger.disk.journal_replay import Replay
from wampha.ledger.disk.stored_data import StoredData, generation_of
from wampha.ledger.disk.voter_files import VoterRecord
from wampha.ledger.founding import bootstrap
from wampha.state import snapshot
from wampha.state.commands import Clear, EventToStore, HistorySpec, KeptEvent, Outcome, StoreBatch
from wampha.state.machine import Machine
from wampha.state.tables import Tables

PROMISE_S: Final = 2.0  # an acknowledged write is on a majority of the disks after this time
LONG_WAIT_S: Final = 15.0  # replaces W, to keep the runs short
TOPICS: Final = 4
ALL_WRITES: Final = HistorySpec("prefix", "", 10**6, 10**9)  # a history that shows which writes a copy of the data has


@dataclass(frozen=True)
class Write:
    """A retained event, or the clearing of one."""

    topic: str
    clears: bool


def writes_in(tables: Tables) -> list[int]:
    archive = tables.kept.of(REALM)
    history = archive.histories.get((ALL_WRITES.match, ALL_WRITES.topic)) if archive else None
    return [stored.event.publication for stored in history.events] if history else []


def data_on_disk(content: bytes) -> StoredData:
    file = BytesIO(content)
    file_format = read_format(file, Path(FILE))
    return Replay(Machine(Counters()), file_format).load(FrameReader(file)) if file_format else StoredData()


@lru_cache(maxsize=16)
def writes_on_disk(content: bytes) -> list[int]:
    return writes_in(data_on_disk(content).tables)


class DiskWorld(World):
    """A world whose voters have journals. It checks each new cluster against the writes that were promised."""

    def __init__(self, seed: int = 0, voters: int = 3, observers: int = 0, *, wall_clock: bool = True) -> None:
        """Without `wall_clock`, the date is always 1970. That is safe as long as no disk fails."""
        self.disks: Final = {f"v{number}": Disk() for number in range(voters)}
        self.writes: Final[dict[int, Write]] = {}  # by publication id
        self.promised: set[int] = set()  # the writes that have been on a majority of the disks
        self.weakened: set[int] = set()  # those that are no longer, because a disk was lost
        self.generation = -1  # of the newest cluster
        self._directories: Final[dict[str, SimulatedDirectory]] = {}
        self._checked: Final[set[tuple[str, int]]] = set()  # (node, cluster)
        self.clusters: Final[set[int]] = set()
        self._due: Final[dict[int, float]] = {}  # acknowledged write -> when it must be on a majority of the disks
        super().__init__(seed, voters, observers, log_entries_max=60)
        if not wall_clock:
            self.clock.wall_ms = lambda: 0  # type: ignore[method-assign]

    def open_journal(self, name: str) -> Journal | None:
        if name not in self.disks:
            return None
        directory = self._directories[name] = SimulatedDirectory(self.disks[name], self.clock, self.chance)
        return Journal(directory, Machine(Counters()), self._wall_ms, VoterRecord("cluster", name))

    def _wall_ms(self) -> int:
        return self.clock.wall_ms()

    def journal(self, name: str) -> Journal:
        journal = self.hosts[name].ledger._cluster_identity.storage.journal
        assert journal is not None
        return journal

    # ---- clients

    def write(self, host: Host, topic: int = 0, *, clears: bool = False) -> int:
        """Retain an event or clear a topic through a node, and return the publication id."""
        number, ledger = len(self.writes) + 1, host.ledger
        write = self.writes[number] = Write(f"topic.{topic}", clears)
        event = KeptEvent(number, write.topic, 0, 1, False, b"", b"", 1, 1, b"x")
        requests = (
            EventToStore(REALM, event, not clears, (ALL_WRITES,)),
            *[Clear(REALM, "exact", write.topic)] * clears,
        )
        batch = StoreBatch(
            ledger.incarnation, ledger.tables.kept.handled_of(ledger.incarnation).number + 1, 100, 10**6, requests
        )
        ledger.propose(batch, lambda outcome: self._on_outcome(host, number, outcome))
        return number

    def _on_outcome(self, host: Host, number: int, outcome: Outcome) -> None:
        working = [
            name
            for name, disk in self.disks.items()
            if self.hosts[name].remembers
            and self.hosts[name].cluster == host.cluster
            and not (disk.full or disk.hanging or self.journal(name).failure or self.journal(name).busy)
        ]
        if outcome is Outcome.OK and self._is_majority(len(working)) and not self.network.cuts:
            self._due[number] = self.clock.time + PROMISE_S

    # ---- faults

    def on_fault(self) -> None:
        """Record the promised writes before a fault. Younger writes need not reach the disks in time any more."""
        self.promised |= self._on_majority()
        late = [number for number, at in self._due.items() if at <= self.clock.time and number not in self.promised]
        assert not late, f"the writes {late} are not on a majority of the disks {PROMISE_S} s after their PUBLISHED"
        self._due.clear()

    def kill(self, name: str, fin: bool = True) -> Host:
        self.on_fault()
        if name in self._directories:
            self._directories[name].kill()
        return super().kill(name, fin)

    def cut_power(self, *names: str) -> None:
        """Switch off these machines, or all. Their disks work again afterwards."""
        for name in names or list(self.hosts):
            if self.hosts[name].alive:
                self.kill(name, fin=False)
            if disk := self.disks.get(name):
                disk.cut_power(self.chance)
                disk.hanging = False

    def break_disk(self, name: str, *, full: bool = False, hanging: bool = False) -> None:
        self.on_fault()
        self.disks[name].full, self.disks[name].hanging = full, hanging

    def lose_disk(self, name: str) -> None:
        """Give a stopped voter a new disk."""
        self.on_fault()
        self.disks[name] = Disk()
        kept = self._on_majority()
        self.weakened |= self.promised - kept
        self.promised = kept
        if self._is_majority(sum(FILE not in disk.synced_files for disk in self.disks.values())):
            self.weakened.clear()

    def start_all(self, *names: str) -> None:
        """Start those of these nodes, or of all, that don't run."""
        for name in names or list(self.hosts):
            if not self.hosts[name].alive:
                self.start(name)

    # ---- checks

    def _on_majority(self) -> set[int]:
        copies = Counter(number for disk in self.disks.values() for number in writes_on_disk(disk.synced_content(FILE)))
        return {number for number, count in copies.items() if self._is_majority(count)}

    def _is_majority(self, count: int) -> bool:
        return 2 * count > len(self.disks)

    def on_tick(self, host: Host) -> None:
        """Check a new cluster's generation, and each node's data when it first has its vote or serves in a cluster."""
        super().on_tick(host)
        cluster = host.cluster
        if cluster is None or (host.name, cluster) in self._checked or not (host.remembers or host.ledger.serving()):
            return
        self._checked.add((host.name, cluster))
        if cluster not in self.clusters:
            self.clusters.add(cluster)
            self._check_new_cluster(host, generation_of(cluster))
        self.check_retained(host)

    def _check_new_cluster(self, host: Host, generation: int) -> None:
        if generation <= self.generation:
            self.invariants.violated(f"generation {generation} starts after generation {self.generation}")
        self.generation = generation
        self.promised |= self._on_majority()
        self.trace.append(f"{self.clock.time:.4f} {host.name} founds {generation} with {host.ledger._bootstrap.origin}")
        voters = [each.ledger._bootstrap for each in self.alive if each.ledger._bootstrap]
        waited = any(voter._has_waited(self.clock.time) for voter in voters)
        self._check_has(host, self.promised, "were on a majority of the disks")
        self._check_has(host, () if waited else self.weakened, "were on a majority of the disks before one was lost")
        self.weakened.clear()

    def _check_has(self, host: Host, writes: Iterable[int], reason: str) -> None:
        if lost := set(writes).difference(writes_in(host.ledger.tables)):
            self.invariants.violated(f"{host.name} lacks the writes {sorted(lost)}, which {reason}")

    def check_retained(self, host: Host) -> None:
        """Check that the node retains the last write of each topic, and that its events are in log order."""
        tables = host.ledger.tables
        last = {self.writes[number].topic: number for number in writes_in(tables)}
        expected = {topic: number for topic, number in last.items() if not self.writes[number].clears}
        archive = tables.kept.of(REALM)
        found = {topic: events[-1].event.publication for topic, events in archive.retained.items()} if archive else {}
        if found != expected:
            self.invariants.violated(f"{host.name} retains {found} instead of {expected}")
        for history in archive.histories.values() if archive else ():
            if (order := [stored.order for stored in history.events]) != sorted(order):
                self.invariants.violated(f"{host.name} has events that are not in log order: {order}")


def short_waits() -> AbstractContextManager[float]:
    return patch.object(bootstrap, "LONG_WAIT_S", LONG_WAIT_S)


class Schedule:
    """Random writes and faults. Afterwards some majority returns, and must serve without an operator."""

    def __init__(self, seed: int) -> None:
        self._disks_fail = bool(seed % 2)  # only then may safety depend on the wall clock
        self.world = DiskWorld(seed, 5 if seed % 5 == 4 else 3, seed // 2 % 2, wall_clock=self._disks_fail)
        self._chance = self.world.chance

    def run(self, seconds: float) -> DiskWorld:
        world, chance = self.world, self._chance
        end = world.clock.time + seconds
        with short_waits(), patch.object(snapshot, "_ROWS_MAX", 20):
            while world.clock.time < end:
                if chance.random() < 0.3:  # the moments of a founding are short, so aim at them
                    self._work(8.0, until_pledge=True)
                    self._work(chance.uniform(0.0, 1.0))
                else:
                    self._work(chance.expovariate(1 / 3))
                self._fault()
            self._recover()
        assert not any(host.counters["ledger_failures"] for host in world.hosts.values())
        return world

    def _work(self, seconds: float, *, until_pledge: bool = False) -> None:
        world, chance = self.world, self._chance
        end = world.clock.time + seconds
        while world.clock.time < end:
            voters = [host.ledger._bootstrap for host in world.alive if host.ledger._bootstrap]
            if until_pledge and any(voter.recovering and voter.pledge for voter in voters):
                return
            serving = [host for host in world.alive if host.ledger.serving()]
            if serving and chance.random() < 0.4:
                world.write(chance.choice(serving), chance.randrange(TOPICS), clears=chance.random() < 0.3)
            world.run(min(0.1, end - world.clock.time))

    def _fault(self) -> None:
        world, chance = self.world, self._chance
        name, names = chance.choice(world.voters), list(world.hosts)
        kinds = {"kill": 2, "power": 2, "power of all": 3, "partition": 1, "heal": 2, "start": 3, "start majority": 5}
        if self._disks_fail:
            kinds |= {"lose disk": 1, "full disk": 1, "hanging disk": 1, "repair disks": 1}
        [kind] = chance.choices(list(kinds), list(kinds.values()))
        world.trace.append(f"{world.clock.time:.4f} {kind} {name}")
        world.on_fault()
        if kind == "kill" and world.hosts[name].alive:
            world.kill(name)
        elif kind in ("power", "lose disk"):
            world.cut_power(name)
            if kind == "lose disk":
                world.lose_disk(name)
        elif kind == "power of all":
            world.cut_power()
            world.start_all(*self._majority())
        elif kind == "partition":
            some = chance.sample(names, len(names) // 2)
            world.network.partition(some, [each for each in names if each not in some])
        elif kind == "heal":
            world.network.heal()
        elif kind in ("start", "start majority"):
            world.start_all(*([chance.choice(names)] if kind == "start" else self._majority()))
        elif kind != "kill":
            for each in world.voters if kind == "repair disks" else [name]:
                world.break_disk(each, full=kind == "full disk", hanging=kind == "hanging disk")

    def _majority(self) -> list[str]:
        voters = self.world.voters
        return self._chance.sample(voters, self._chance.randint(len(voters) // 2 + 1, len(voters)))

    def _recover(self) -> None:
        world, back = self.world, self._majority()
        world.network.heal()
        for name in world.hosts:
            if name not in back:
                world.cut_power(name)
        world.start_all(*back)
        world.run(2.0)  # leases from before the faults end
        ledger = world.hosts[back[0]].ledger
        world.run(3 * LONG_WAIT_S, lambda: ledger.serving() or bool(ledger.awaited_copies()))
        if awaited := ledger.awaited_copies():
            ledger.accept_loss(awaited)
        world.until_serving(back, 3 * LONG_WAIT_S)
        for name in back:
            world.check_retained(world.hosts[name])
        world.run(0.0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=20, help="the number of schedules")
    parser.add_argument("--seconds", type=float, default=90.0, help="simulated time with faults in each schedule")
    parser.add_argument("--mutant", choices=MUTANTS, metavar="NAME", help="disable this rule")
    parser.add_argument("--trace", action="store_true", help="print the events of a failing schedule")
    parser.add_argument("--acknowledged", type=int, metavar="N", help="count the events that N power failures lose")
    parser.add_argument("--large", action="store_true", help="with --acknowledged: add events of up to 1 MiB")
    declined.add_option(parser)
    options, clusters, promised = parser.parse_args(), 0, 0
    if options.acknowledged:
        txaio.use_twisted()
        from tests.simulation.acknowledged import count_losses  # Autobahn needs the line above first

        lost = {}
        for on_disk in (True, False):
            with declined.for_seed(options.first, options.declined):
                events, lost[on_disk] = count_losses(
                    options.acknowledged, options.first, on_disk=on_disk, large=options.large
                )
            print(f"acknowledge_on_disk={on_disk}: acknowledged {dict(events)}, lost {dict(lost[on_disk])}", flush=True)
        return int(bool(lost[True]) or not lost[False])
    with MUTANTS[options.mutant]() if options.mutant else nullcontext():
        for seed in range(options.first, options.first + options.seeds):
            with declined.for_seed(seed, options.declined):
                schedule = Schedule(seed)
                try:
                    world = schedule.run(options.seconds)
                except AssertionError as error:
                    print(*schedule.world.trace * options.trace, f"seed {seed} {declined.option()}: {error}", sep="\n")
                    return 1
            clusters, promised = clusters + len(world.clusters), promised + len(world.promised)
    print(f"{options.seeds} schedules, {clusters} founded clusters, {promised} promised writes: every promise held")
    return 0


if __name__ == "__main__":
    sys.exit(main())
