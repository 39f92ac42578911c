"""Simulated nodes whose links, CPU and disk can be slow, and whose small files can be damaged."""

from __future__ import annotations

from itertools import permutations
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.simulation.acknowledged import DiskSite
from tests.simulation.declined import keeps_default
from tests.simulation.nodes import world
from tests.simulation.nodes.network import LAN_S
from wampha.errors import StartError
from wampha.ledger.disk.voter_list_file import VoterListFile
from wampha.node import cluster

UPLINK, DOWNLINK, LINKS, CPU, DISK = "uplink", "downlink", "links", "cpu", "disk"
WORK_S = 0.02  # a slow CPU or disk works for this time between two stalls


class Cluster(DiskSite):
    """A serving cluster. Its methods take the names of nodes."""

    def __init__(
        self, seed: int = 1, voters: int = 3, observers: int = 0, *, timeout_s: float = 0.5, disks: bool = False
    ) -> None:
        """The voters have disks with `disks`, or unless the run declines them."""
        disks = disks or keeps_default("node.data_dir")
        super().__init__(seed, voters, observers, on_disk=disks)
        self._systems.enter_context(patch.object(cluster, "VoterListFile", VoterListFile))
        self._systems.enter_context(patch.object(world, "LOOK_S", 0.2))
        self._delays: dict[tuple[str, str], float] = {}  # (node, part) -> seconds
        self.damaged: set[str] = set()
        self.jitter = 0.0  # the share by which each delay varies
        self.election_timeout_s = timeout_s
        if not disks:
            self.disks = {}
        self.start_all(certified=True)
        self.until_ready()

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["listeners"][0]["protocols"] = ["websocket", "rawsocket", "mqtt"]
        return given

    def until_ready(self) -> None:
        lifecycles = [host.node.lifecycle for host in self.running]
        for _ in range(300):
            self.run(0.1)
            if all(each.ready for each in lifecycles):
                return
        raise AssertionError([each.waits_for() for each in lifecycles])

    def count(self, counter: str) -> int:
        return sum(host.node.counters[counter] for host in self.hosts.values())

    def slow_down(self, name: str, part: str, delay_s: float) -> None:
        """Lengthen a node's round trips, or stall its CPU or disk again and again. A delay of 0 ends that."""
        is_new = (name, part) not in self._delays
        self._delays[name, part] = delay_s
        if part not in (CPU, DISK):
            self._delay_packets()
        elif is_new:
            self._stall(name, part)

    def _delay_packets(self) -> None:
        for source, target in permutations(self.names, 2):
            delay_s = self._one_way_s(source, UPLINK) + self._one_way_s(target, DOWNLINK)
            shortest_s = LAN_S[0] + delay_s * (1 - self.jitter)
            longest_s = LAN_S[1] + delay_s * (1 + self.jitter)
            self.network.path(source, target).delay_s = (shortest_s, longest_s)

    def _one_way_s(self, name: str, direction: str) -> float:
        return self._delays.get((name, direction), 0.0) + self._delays.get((name, LINKS), 0.0) / 2

    def _stall(self, name: str, part: str) -> None:
        delay_s = self._delays[name, part] * self.chance.uniform(1 - self.jitter, 1 + self.jitter)
        if part == CPU:
            self.hosts[name].process.stop()
        else:
            self.disks[name].hanging = True
        self.timeline.after(delay_s, self._work, name, part)

    def _work(self, name: str, part: str) -> None:
        if part == CPU:
            self.hosts[name].process.wake()
        else:
            self.disks[name].hanging = False
        self.timeline.after(WORK_S, self._stall, name, part)

    def restart_damaged(self, name: str) -> None:
        """Kill a node, flip a bit in some of its small files, and start it. It may refuse to start."""
        self.damaged.add(name)
        self.kill(name)
        for path in sorted(Path(self._folder.name).glob(f"*/{name}.*")):
            path.write_bytes(self._damage(path.name, path.read_bytes()))
        if name in self.disks:
            for file_name, inode in self.disks[name].files.items():
                if file_name.endswith(".json"):
                    inode.data = self._damage(file_name, inode.data)
        try:
            self.start(name, certified=True)
        except StartError as error:
            self.note(f"{name} refuses to start: {error}")

    def _damage(self, file_name: str, content: bytes) -> bytearray:
        """Sometimes change a digit. That leaves the syntax intact, so it is the hardest damage to notice."""
        damaged = bytearray(content)
        digits = [place for place, byte in enumerate(content) if chr(byte).isdigit()]
        if digits and self.chance.random() < 0.7:
            place = self.chance.choice(digits)
            damaged[place] ^= 1 << self.chance.randrange(3)
            self.note(f"byte {place} of {file_name} is damaged: {bytes(damaged)!r}")
        return damaged

    def _logged(self, event: dict[str, Any]) -> None:
        process = self.timeline.current
        may_report_errors = process is not None and process.name in self.damaged
        if "log_failure" in event or not may_report_errors:
            super()._logged(event)
