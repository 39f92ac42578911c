"""Faults that may cost stored data: crashes, power failures, lagging voters, bad files, and changes of the voters.

Only a minority of the disks is ever damaged, so no acknowledged message may be lost.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.chaos import noted_syncs
from tests.chaos.nodes import HostNode
from tests.endurance.trial import Trial
from tests.support.nodes import eventually
from wampha.ledger.disk.journal_file import FILE

HEAL_S: Final = 180.0  # generous, because these faults test no duration
_NAMES: Final = "abcde"  # of five voters
_NAPS_S: Final = (0.3, 1.0, 3.0, 7.0)
_LAG_S: Final = 8.0  # longer than a silent node stays a member


def prepare_disk(node: HostNode) -> None:
    """Give a node a data directory that these faults can hit. Call this before its start."""
    node.settings["node"]["data_dir"] = str(_data(node))
    node.prefix[:] = [sys.executable, noted_syncs.__file__, str(_notes(node))]
    node.forks_children = True
    node.expect_log(r"node\.data_dir: .* damaged")


def _data(node: HostNode) -> Path:
    return node.log_path.with_suffix(".data")


def _notes(node: HostNode) -> Path:
    return node.log_path.with_suffix(".syncs")


def _wipe(node: HostNode) -> None:
    shutil.rmtree(_data(node))
    _notes(node).unlink(missing_ok=True)


class DiskFault:
    """One fault on a healthy cluster."""

    def __init__(self, trial: Trial) -> None:
        self._trial: Final = trial
        self._cluster: Final = trial.cluster
        self._nemesis: Final = trial.nemesis
        self._chance: Final = trial.chance

    def run(self, kind: str) -> None:
        """Inject one of `KINDS`, remove it, and wait until every voter has its vote and its journal."""
        self._trial.fault.text = kind
        self._trial.total("faults", 1)
        KINDS[kind](self)
        self._trial.lifted = time.monotonic()
        self._await_health(list(self._cluster))

    # ---- processes and links

    def crash(self) -> None:
        """Kill any number of voters."""
        voters = self._voters()
        victims = self._chance.sample(voters, self._chance.randint(1, len(voters)))
        self._kill(victims)
        self._nap()
        self._start(victims)

    def power(self) -> None:
        """Cut the power of all voters. A bare majority must serve before the others start."""
        late = self._minority()
        first = [node for node in self._voters() if node not in late]
        self._cut_power(self._voters())
        self._start(first)
        self._await_health(first)
        time.sleep(1)
        self._start(late)

    def partition(self) -> None:
        """Partition a minority. Then move the partition, while another minority restarts after a power failure."""
        with self._nemesis.healed():
            self._nemesis.isolate(self._minority())
            self._nap()
            self._cut_power(victims := self._minority())
            self._start(victims)
        with self._nemesis.healed():
            self._nemesis.isolate(self._minority())
            time.sleep(_LAG_S)

    def lag(self) -> None:
        """Pause a minority. Another voter then loses its power, and meets only those lagging voters."""
        lagging = self._minority()
        victim = self._chance.choice([node for node in self._voters() if node not in lagging])
        current = [node for node in self._voters() if node not in (victim, *lagging)]
        self._signal(lagging, signal.SIGSTOP)
        time.sleep(_LAG_S)
        self._cut_power([victim])
        self._signal(current, signal.SIGSTOP)
        self._signal(lagging, signal.SIGCONT)
        self._start([victim])
        time.sleep(1.5 * _LAG_S)
        self._signal(current, signal.SIGCONT)

    # ---- the files of a minority

    def flipped_bit(self) -> None:
        self._damage(self._minority(), self._flip_bit)

    def truncation(self) -> None:
        self._damage(self._minority(), self._truncate)

    def lost_disk(self) -> None:
        self._damage(self._minority(), _wipe)

    def old_directory(self) -> None:
        """Return to the copy of a directory that was made when this fault first hit that name."""
        victims = self._minority()
        for node in victims:
            if not _data(node).with_suffix(".old").exists():
                self._signal([node], signal.SIGSTOP)
                shutil.copytree(_data(node), _data(node).with_suffix(".old"))
                self._signal([node], signal.SIGCONT)
        self._nap()
        self._damage(victims, self._restore_copy)

    def _damage(self, victims: Sequence[HostNode], change: Callable[[HostNode], None]) -> None:
        """Change these voters' files. In half of the cases, all voters restart together."""
        stopped = self._chance.choice((victims, self._voters()))
        self._kill(stopped)
        for node in victims:
            change(node)
        self._start(stopped)

    def _flip_bit(self, node: HostNode) -> None:
        """Spare the first line, because a node refuses to start with an unknown format."""
        path = _data(node) / FILE
        content = bytearray(path.read_bytes())
        content[self._chance.randrange(content.index(b"\n") + 1, len(content))] ^= 1 << self._chance.randrange(8)
        path.write_bytes(content)

    def _truncate(self, node: HostNode) -> None:
        path = _data(node) / FILE
        os.truncate(path, self._chance.randrange(path.stat().st_size))

    def _restore_copy(self, node: HostNode) -> None:
        _wipe(node)
        shutil.copytree(_data(node).with_suffix(".old"), _data(node))

    # ---- members

    def voter_change(self) -> None:
        """Go from three voters to five, or from five to three. A partition and a power failure hit the change."""
        cluster = self._cluster
        former = self._voters()
        names = _NAMES if len(former) == 3 else sorted(self._chance.sample(cluster.voters, 3))
        self._trial.fault.text += f" to {', '.join(names)}"
        self._list_voters(names)
        time.sleep(self._chance.uniform(1, 7))
        with self._nemesis.healed():
            self._nemesis.isolate([self._chance.choice(former)])
            self._cut_power(victims := self._chance.sample(former, self._chance.randint(1, 2)))
            self._start(victims)
            self._nap()
        self._await_health(list(cluster))
        for node in former:
            if node.name not in names:
                node.end()
                _wipe(node)
                cluster.remove(node.name)

    def _list_voters(self, names: Sequence[str]) -> None:
        """Reload all nodes with this list, and start the new voters."""
        cluster = self._cluster
        new = [cluster.observer(name) for name in names if name not in cluster.nodes]
        cluster.voters = tuple(names)
        cluster.prepare()
        for node in cluster:
            node.expect_log("cannot be reached|refuses this node")
            node.settings["cluster"] |= cluster.cluster_settings(node.name)
        for node in cluster.others(*new):
            cluster.write_settings(node)
            os.kill(node.pid, signal.SIGHUP)
        for node in new:
            node.settings["node"]["workers"] = cluster.workers(node)
            node.launch()

    # ---- helpers

    def _voters(self) -> list[HostNode]:
        return [self._cluster[name] for name in self._cluster.voters]

    def _minority(self) -> list[HostNode]:
        voters = self._voters()
        return self._chance.sample(voters, len(voters) // 2)

    def _nap(self) -> None:
        time.sleep(self._chance.choice(_NAPS_S))

    def _signal(self, nodes: Iterable[HostNode], number: int) -> None:
        """Send a signal to these nodes and their workers."""
        for node in nodes:
            workers = Path(f"/proc/{node.pid}/task/{node.pid}/children").read_text().split()
            for pid in (node.pid, *map(int, workers)):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)

    def _kill(self, nodes: Sequence[HostNode]) -> None:
        self._trial.fault.text += f", {''.join(node.name for node in nodes)} killed"
        self._signal(nodes, signal.SIGSTOP)  # so that none sees another die
        for node in nodes:
            self._nemesis.kill(node)

    def _cut_power(self, nodes: Sequence[HostNode]) -> None:
        self._kill(nodes)
        for node in nodes:
            lost_bytes = noted_syncs.cut_unsynced(_data(node) / FILE, _notes(node))
            self._trial.total("unsynced bytes that power failures removed", lost_bytes)

    def _start(self, nodes: Iterable[HostNode]) -> None:
        for node in nodes:
            self._nemesis.start(node)

    def _await_health(self, nodes: Sequence[HostNode]) -> None:
        """Wait until these nodes are ready at the same time, and linked, and have the wanted voters."""
        statuses: list[object] = []

        def is_healthy(node: HostNode) -> bool:
            assert node.running(), f"{node.name} has exited:\n{node.log()[-3000:]}"
            status = node.status()
            statuses[:] = [status]
            is_changing = any(problem["kind"] == "voters_changing" for problem in status["problems"])
            has_voters = set(status["voters"]) == set(self._cluster.voters) and not is_changing
            is_linked = sum(link["up"] for link in status["links"].values()) >= len(nodes) - 1
            return bool(status["ready"]) and has_voters and is_linked

        eventually(lambda: all(map(is_healthy, nodes)), HEAL_S, "a healthy cluster", lambda: str(statuses), poll_s=0.5)


KINDS: Final[dict[str, Callable[[DiskFault], None]]] = {
    "crash": DiskFault.crash,
    "power": DiskFault.power,
    "partition": DiskFault.partition,
    "lag": DiskFault.lag,
    "flipped-bit": DiskFault.flipped_bit,
    "truncation": DiskFault.truncation,
    "lost-disk": DiskFault.lost_disk,
    "old-directory": DiskFault.old_directory,
    "voter-change": DiskFault.voter_change,
}
