"""Simulated voters whose disks get lost, damaged or replaced by old ones, and whose list changes."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from copy import deepcopy
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.simulation.acknowledged import QUEUE
from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.durability.cluster import SYNCED, TWIN, Cluster
from tests.simulation.nodes.disks import FastDirectory
from wampha.ledger.disk.journal_file import FILE

MACHINES: Final = ("v0", "v1", "v2", "v3", "v4")
_SETTLE_S: Final = 1.0
_TAIL_BYTES: Final = 30  # they lie in a journal's last record


class Directory(NamedTuple):
    """A copy of a data directory at the end of a run."""

    disk: Disk
    files: dict[str, bytes]  # name -> content of the files that are not on the simulated disk


class FragileCluster(Cluster):
    """A serving cluster of three or five of the `MACHINES`.

    A replaced directory may return at any time. A copy of a directory that stays in use may return only after `settle`,
    because no voter can recognize it before the next run is on the peers' disks (protocol rule 551).
    """

    def __init__(self, seed: int = 1, voters: int = 3) -> None:
        self._former: dict[str, list[Directory]] = {name: [] for name in MACHINES}  # machine -> those that may return
        self._recent: dict[str, list[Directory]] = {name: [] for name in MACHINES}  # machine -> its other ended runs
        super().__init__(seed, voters, SYNCED)
        self.members = list(self.voters)  # during a change, the voters of both lists
        self.names = list(MACHINES)

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["realms"][0]["queues"] = [QUEUE]
        return given

    def _new_directory(self, name: str) -> SimulatedDirectory:
        return FastDirectory(self.disks[name], self.timeline, self.chance)

    def _logged(self, event: dict[str, Any]) -> None:
        if "was damaged" in str(event.get("sentence", "")):
            self.note(f"log {event['sentence']}")
        else:
            super()._logged(event)

    # ---- processes

    def is_alive(self, name: str) -> bool:
        return name in self.hosts and self.hosts[name].process.alive

    def describe(self, name: str) -> str:
        return f"waits for {self.hosts[name].node.lifecycle.waits_for()}; problems: {self.problems(name)}"

    def switch_off(self, name: str, *, power: bool = False) -> None:
        """Crash a node if it runs, and keep a copy of its directory. The disk works again afterwards."""
        if not self.is_alive(name):
            return
        self.crash(name, power=power)
        self.mend_disk(name)
        files = {path.name: path.read_bytes() for path in self.data_dir(name).glob("*")}
        self._recent[name].append(Directory(deepcopy(self.disks[name]), files))

    def switch_on(self, name: str) -> None:
        """Start a node, or let a paused one continue."""
        if self.is_alive(name):
            self.wake(name)
        else:
            self.start(name)

    # ---- disks; only `mend_disk` is for a running node

    def mend_disk(self, name: str) -> None:
        self.disks[name].hanging = False
        self.disks[name].full = False
        self.disks[name].read_only = False

    def wipe(self, name: str) -> None:
        self.note(f"{name} gets an empty disk")
        self._replace(name, Directory(Disk(), {}))

    def flip_bit(self, name: str) -> None:
        """Flip a bit in the journal, often in its last record. A node would refuse a damaged first line."""
        journal = self.disks[name].files.get(FILE)
        if journal is None:
            return
        size = len(journal.data)
        first = self.chance.choice((journal.data.index(b"\n") + 1, size - _TAIL_BYTES))
        offset = self.chance.randrange(first, size)
        self.note(f"{name} has a flipped bit in byte {offset} of {size}")
        journal.data[offset] ^= 1 << self.chance.randrange(8)

    def return_to_former_run(self, name: str) -> None:
        """Replace the directory by that of an earlier run, or else by an empty one."""
        if not self._former[name]:
            self.wipe(name)
            return
        number = self.chance.randrange(len(self._former[name]))
        self.note(f"{name} gets its former directory {number + 1} of {len(self._former[name])}")
        self._replace(name, self._former[name][number])

    def boot_former_machine(self, name: str) -> None:
        """Start the machine TWIN with this name, and with the directory of one of its ended runs."""
        self.note(f"a former machine of {name} boots")
        self.replaced = name
        self._install(TWIN, self.chance.choice(self._former[name]))
        self.start(TWIN)

    def settle(self) -> None:
        """Let a healthy cluster run for a moment. The directories of the voters' ended runs may then return."""
        self.run(_SETTLE_S)
        for name in self.voters:
            self._former[name] += self._recent[name]
            self._recent[name].clear()

    def _replace(self, name: str, directory: Directory) -> None:
        self._former[name] += self._recent[name][-1:]
        self._recent[name].clear()
        self._install(name, directory)

    def _install(self, name: str, directory: Directory) -> None:
        self.disks[name] = deepcopy(directory.disk)
        shutil.rmtree(self.data_dir(name), ignore_errors=True)
        self.data_dir(name).mkdir()
        for file, content in directory.files.items():
            Path(self.data_dir(name), file).write_bytes(content)

    # ---- the list of voters

    def begin_change(self, voters: Sequence[str]) -> None:
        """Reload all nodes with this list, and start the new voters with empty disks."""
        self.note(f"the voters shall be {voters}")
        self.voters = list(voters)
        for name in self.members:
            host = self.hosts[name]
            host.process.enter(host.node.reload)
        for name in voters:
            if name not in self.members:
                self.members.append(name)
                self.wipe(name)
                self.start(name)

    def has_wanted_voters(self) -> bool:
        """Return True if all members run, and report no change of the voters."""
        for name in self.members:
            host = self.hosts[name]
            if not host.running or "voters_changing" in self.problems(name):
                return False
            if set(host.node.ledger.voters) != set(self.voters):
                return False
        return True

    def remove_former_voters(self) -> None:
        for name in self.members:
            if name not in self.voters:
                self.switch_off(name)
        self.members = list(self.voters)
