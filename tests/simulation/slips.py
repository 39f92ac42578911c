"""Simulate an operator's slips: data that reached a disk must be served, or named by the status (protocol rules 73-79).

python -m tests.simulation.slips --seeds 200                 random schedules
python -m tests.simulation.slips --mutant 76-not-kept        search for a schedule that notices a mutant
"""

from __future__ import annotations

import argparse
import copy
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from typing import Final
from unittest.mock import patch

from tests.simulation import declined
from tests.simulation.disk_mutants import SLIP_MUTANTS
from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.power_failures import (
    ALL_WRITES,
    LONG_WAIT_S,
    TOPICS,
    DiskWorld,
    Write,
    data_on_disk,
    short_waits,
    writes_in,
    writes_on_disk,
)
from tests.simulation.voter_changes import FIVE, THREE, change, in_effect
from tests.simulation.world import REALM, Host, SimulatedVoterStore
from wampha.base.metrics import Counters
from wampha.base.problems import Problem
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.kept_journals import UNUSED
from wampha.ledger.disk.lineage import Lineage, Version
from wampha.ledger.disk.restore import restore
from wampha.ledger.disk.stored_data import next_generation
from wampha.ledger.disk.voter_files import RESTORED, VOTER_FILE, VoterRecord
from wampha.state import snapshot
from wampha.state.commands import EventToStore, Incarnation, KeptEvent, Outcome, StoreBatch, Up
from wampha.state.machine import Machine


class SlipWorld(DiskWorld):
    """A world with an operator. A disk whose journal the operator replaces counts as another disk."""

    def __init__(self, seed: int = 0, voters: int = 3) -> None:
        self.reached: Final[dict[Disk, set[int]]] = {}  # disk -> all writes that its journal has ever had
        super().__init__(seed, voters)

    def on_fault(self) -> None:
        for disk in self.disks.values():
            self.reached.setdefault(disk, set()).update(writes_on_disk(disk.synced_content(FILE)))

    def _check_new_cluster(self, host: Host, generation: int) -> None:
        """Replace the promise about power failures, which old or foreign directories void, with `check_named`."""
        self.on_fault()
        self.trace.append(f"{self.clock.time:.4f} {host.name} founds {generation} with {host.ledger._bootstrap.origin}")

    def _on_outcome(self, host: Host, number: int, outcome: Outcome) -> None:
        pass

    # ---- the operator, on a stopped voter

    def attach(self, name: str, disk: Disk) -> None:
        disk.synced_files = dict(disk.files)
        self.disks[name], self.voter_stores[name] = disk, SimulatedVoterStore(self.voter_lists, disk.voters)
        self.on_fault()

    def detach(self, name: str) -> Disk:
        """Switch off a removed voter's machine for good, and return its disk."""
        self.cut_power(name)
        disk = self.copy_of(name)
        del self.hosts[name], self.disks[name], self._directories[name]
        return disk

    def copy_of(self, name: str, *without: str) -> Disk:
        disk = copy.deepcopy(self.disks[name])
        disk.voters = self.voter_stores[name].loaded
        disk.files = {file: inode for file, inode in disk.files.items() if file not in without}
        return disk

    def swap(self, one: str, other: str) -> None:
        """Swap two voters' disks, and delete `voter.json` as the refusals advise."""
        disks = self.copy_of(one, VOTER_FILE), self.copy_of(other, VOTER_FILE)
        self.attach(other, disks[0])
        self.attach(one, disks[1])

    def attach_foreign_disk(self, name: str) -> None:
        """Give a voter the disk of a cluster with the same names, which was founded just now."""
        self.attach(name, Disk())
        machine, generation = Machine(Counters()), next_generation(0, self._wall_ms())
        journal = Journal(self._directory(name), machine, self._wall_ms, VoterRecord("cluster", name))
        journal.take_loaded()
        self._store(machine, 5)
        journal.switch(machine.tables, Version(Lineage(self.chance.getrandbits(63)), generation, 6), is_own=True)
        journal.close()
        self.on_fault()

    def run_standalone(self, name: str, *, writes: bool, rewrites: bool = False) -> None:
        """Start a voter without its `cluster` section, and stop it again."""
        machine = Machine(Counters())
        journal = Journal(self._directory(name), machine, self._wall_ms)
        if writes:
            journal.add(journal.index + 2, self._store(machine, journal.index + 1))
        if rewrites:
            journal.restart(machine.tables, journal.generation, journal.index)
        journal.close()
        self.on_fault()

    def restore(self, name: str, backup: bytes) -> None:
        """Run `wampha restore` with the content of a journal."""
        self.run(0.01)  # two restores differ in time
        restore(self._directory(name), data_on_disk(backup), self._wall_ms())
        self.on_fault()

    def _directory(self, name: str) -> SimulatedDirectory:
        self.on_fault()
        self.disks[name].full, self.disks[name].load_s = False, 0.0
        return SimulatedDirectory(self.disks[name], self.clock, self.chance)

    def _store(self, machine: Machine, index: int) -> StoreBatch:
        """Apply a new write to `machine`, at the log index after `index`, and return its command."""
        number, owner = len(self.writes) + 1, Incarnation("outside", index)
        self.writes[number] = Write("topic.0", clears=False)
        event = KeptEvent(number, "topic.0", 0, 1, False, b"", b"", 1, 1, b"x")
        batch = StoreBatch(owner, 1, 100, 10**6, (EventToStore(REALM, event, True, (ALL_WRITES,)),))
        machine.execute(index, Up(owner, (), "", "", machine.reads))
        machine.execute(index + 1, batch)
        return batch

    # ---- what the operator sees

    def problems(self, name: str) -> list[Problem]:
        ledger = self.hosts[name].ledger
        of_journal = () if ledger.only_observes else self.journal(name).problems()
        return [*of_journal, *self.hosts[name].counters.problems.current()]

    def reasons(self) -> str:
        """Return all that the running voters report."""
        waits = [host.ledger.status()["founding"] or "" for host in self.alive]
        return "\n".join([*waits, *(problem.message for host in self.alive for problem in self.problems(host.name))])

    def is_ready(self) -> bool:
        hosts = self.hosts.values()
        return all(host.remembers and host.ledger.serving() and host.ledger.storing for host in hosts)

    def served(self) -> list[int]:
        return writes_in(self.leader.ledger.tables)

    def check_named(self) -> None:
        """Check that each write that reached a present disk is served, or is in a file that its voter reports."""
        self.run(1.5)
        for name, disk in self.disks.items():
            named = [disk.synced_content(problem.subject) for problem in self.problems(name)]
            lost = self.reached.get(disk, set()).difference(self.served(), *map(writes_on_disk, named))
            assert not lost, f"the writes {sorted(lost)} reached the disk of {name}, but are neither served nor named"


class Schedule:
    """Rounds of writes, a stop of some or all voters, slips, and starts in any order."""

    def __init__(self, seed: int) -> None:
        self.world = SlipWorld(seed, 5 if seed % 5 == 4 else 3)
        self.done: Final[Counter[str]] = Counter()  # kind of slip -> how often it happened
        self._chance = self.world.chance
        self._changes_voters = seed % 3 == 2
        self._left_over: Final[dict[str, Disk]] = {}  # removed voter -> its disk
        self._copies: Final[list[tuple[str, Disk]]] = []  # earlier states of the voters' directories
        self._slips: Final[dict[str, Callable[[str], None]]] = {
            "empty directory": lambda name: self.world.attach(name, Disk()),
            "deleted journal": lambda name: self.world.attach(name, self.world.copy_of(name, FILE)),
            "old directory": self._attach_old_directory,
            "old journal": self._copy_old_journal,
            "swapped directories": self._swap,
            "foreign directory": self.world.attach_foreign_disk,
            "standalone start": lambda name: self.world.run_standalone(name, writes=self._chance.random() < 0.5),
            "restore": lambda name: self.world.restore(name, self._old_copy()[1].synced_content(FILE)),
            "slow start": lambda name: setattr(self.world.disks[name], "load_s", self._chance.uniform(1, 25)),
            "full disk": lambda name: setattr(self.world.disks[name], "full", True),
        }

    def run(self, rounds: int) -> None:
        world = self.world
        with short_waits(), patch.object(snapshot, "_ROWS_MAX", 20):
            for _ in range(rounds):
                self._recover()
                if self._changes_voters:
                    self._change_voters()
                self._work(2.0)
                self._copies.extend((name, world.copy_of(name)) for name in world.voters)
                self._work(2.0)
                for _ in range(self._chance.randint(1, 3)):
                    self._stop_and_slip()
                    self._start_some()
            self._recover()
        assert not any(host.counters["ledger_failures"] for host in world.hosts.values())

    def _work(self, seconds: float) -> None:
        world, chance = self.world, self._chance
        for _ in range(int(seconds * 10)):
            serving = [host for host in world.alive if host.ledger.serving()]
            if serving and chance.random() < 0.2:
                world.write(chance.choice(serving), chance.randrange(TOPICS), clears=chance.random() < 0.3)
            world.run(0.1)

    def _change_voters(self) -> None:
        """Go from three voters to five, or back, while any node dies, or all. Former voters return with their disks."""
        world, chance, served = self.world, self._chance, self.world.served()
        goal = FIVE if len(world.voters) == len(THREE) else THREE
        for name in sorted(set(goal) - set(world.voters)):
            world.attach(name, self._left_over.pop(name, Disk()))
        change(world, goal)
        for _ in range(chance.randint(1, 2)):
            self._work(chance.uniform(0.0, 5.0))
            dying = chance.choice([FIVE, [chance.choice(FIVE)], [chance.choice(FIVE)]])
            world.trace.append(f"{world.clock.time:.4f} {dying} die during the change to {goal}")
            world.cut_power(*dying)
            self._work(chance.uniform(0.0, 3.0))
            world.start_all()
        assert world.run(3 * LONG_WAIT_S, lambda: in_effect(world, goal)), world.reasons()
        world.voters = goal
        self._left_over.update({name: world.detach(name) for name in FIVE if name not in goal})
        self._recover()
        assert world.served()[: len(served)] == served, "the change of voters has lost writes"
        self.done["change of voters"] += 1

    def _stop_and_slip(self) -> None:
        world, chance = self.world, self._chance
        stopped = chance.sample(world.voters, chance.choice([1, 2, len(world.voters), len(world.voters)]))
        world.cut_power(*stopped)
        for name in chance.sample(stopped, chance.randint(0, min(2, len(stopped)))):
            kind = chance.choice(list(self._slips))
            world.trace.append(f"{world.clock.time:.4f} {kind} {name}")
            self.done[kind] += 1
            self._slips[kind](name)

    def _start_some(self) -> None:
        world, chance = self.world, self._chance
        for name in chance.sample(world.voters, chance.randint(2, len(world.voters))):
            world.trace.append(f"{world.clock.time:.4f} start {name}")
            world.start_all(name)
            self._work(chance.choice([0.0, 0.0, 0.3, 1.0, 8.0, LONG_WAIT_S + 3]))

    def _old_copy(self) -> tuple[str, Disk]:
        return copy.deepcopy(self._chance.choice(self._copies))

    def _attach_old_directory(self, name: str) -> None:
        self.world.attach(name, copy.deepcopy(self._chance.choice([disk for of, disk in self._copies if of == name])))

    def _copy_old_journal(self, name: str) -> None:
        disk = self.world.copy_of(name)
        disk.files[FILE] = self._old_copy()[1].files[FILE]
        self.world.attach(name, disk)

    def _swap(self, name: str) -> None:
        stopped = [each for each in self.world.voters if each != name and not self.world.hosts[each].alive]
        if stopped:
            self.world.swap(name, self._chance.choice(stopped))

    def _recover(self) -> None:
        """Start all voters, and do what the status says until all are ready. Then check the rule."""
        world = self.world
        for disk in world.disks.values():
            disk.full = False
        for _ in range(2 * len(world.voters)):
            world.start_all()
            if world.run(3 * LONG_WAIT_S, lambda: world.is_ready() or self._needs_operator()) and world.is_ready():
                break
            self._follow_advice()
        assert world.run(12.0, lambda: not any(world.journal(name).failure for name in world.voters))
        world.check_named()
        assert world.is_ready(), world.reasons()
        assert not any(RESTORED in disk.synced_files for disk in world.disks.values()), "a restore could win twice"
        for disk in world.disks.values():
            disk.load_s = 0.0

    def _needs_operator(self) -> bool:
        world = self.world
        if world.clock.time % 3 > 0.01:  # looking is slow
            return False
        return "the journals of" in (reasons := world.reasons()) or "has a restored backup" in reasons

    def _follow_advice(self) -> None:
        world = self.world
        world.run(1.0)
        reasons = world.reasons()
        world.trace.append(f"{world.clock.time:.4f} the operator reads {reasons!r}")
        if "the journals of" in reasons:
            self.done["conflict"] += 1
            name = reasons.partition("the journals of ")[2][:2]
            world.cut_power(name)
            disk = world.disks[name]
            disk.files[f"{UNUSED}-moved-{world.clock.time}"] = disk.files.pop(FILE)
            world.attach(name, disk)
        elif "has a restored backup" in reasons:
            self.done["restore that waits"] += 1
            world.cut_power()
        else:
            assert world.run(10.0, world.is_ready), f"the voters are not ready, and report only this: {reasons}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=20, help="the number of schedules")
    parser.add_argument("--rounds", type=int, default=4, help="rounds of slips in each schedule")
    parser.add_argument("--mutant", choices=SLIP_MUTANTS, metavar="NAME", help="disable this rule")
    parser.add_argument("--trace", action="store_true", help="print the events of a failing schedule")
    declined.add_option(parser)
    options, done = parser.parse_args(), Counter[str]()
    with SLIP_MUTANTS[options.mutant]() if options.mutant else nullcontext():
        for seed in range(options.first, options.first + options.seeds):
            with declined.for_seed(seed, options.declined):
                schedule = Schedule(seed)
                try:
                    schedule.run(options.rounds)
                except AssertionError as error:
                    print(*schedule.world.trace * options.trace, f"seed {seed} {declined.option()}: {error}", sep="\n")
                    return 1
            done += schedule.done
    print(f"{options.seeds} schedules; all data was served or named:", dict(done.most_common()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
