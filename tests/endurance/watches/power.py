"""Stored data survives a stop of all voters. `Writers` checks it, and the other workloads make a stop harder."""

from __future__ import annotations

import contextlib
import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from typing import Final

from tests.chaos import dying_founder
from tests.chaos.namespaces import run
from tests.chaos.nodes import HostNode
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.endurance.writers import Writer
from tests.support.nodes import MEANT, START_S, eventually, is_joined
from wampha.ledger.disk.journal_file import COMMAND, FrameReader
from wampha.ledger.founding.bootstrap import LONG_WAIT_S

PROMISE_S: Final = 2.0  # a change that was acknowledged this long before the failure must survive
_UNSYNCED_S: Final = 1.0  # a power failure loses the writes of this period
_LATE_S: Final = 20.0
_DISK_BYTES: Final = 32 << 20
_CLEARING: Final = {"uri": "wampha.retained.clear", "allow": {"call": True}}


def _data(node: HostNode) -> Path:
    return node.log_path.with_suffix(".data")


def _running(trial: Trial) -> list[HostNode]:
    return [node for node in trial.cluster if node.running()]


def _wait_for_journals(trial: Trial) -> None:
    """Wait until all running voters have their vote, and their journals are complete."""
    marker, nodes = trial.chance.randbytes(8).hex(), _running(trial)
    with nodes[0].session() as session:
        session.publish("test.marker", [marker], retain=True)
    for path in (_data(node) / "journal" for node in nodes):
        eventually(lambda p=path: p.exists() and marker.encode() in p.read_bytes(), START_S, f"{path} is complete")


class Writers(Feature):
    """Three writers work until the fault. Their data is read when its nodes serve again, and when all nodes do."""

    def __init__(self, *, rests: bool = False) -> None:
        """If it `rests`, the writers end before the fault, and nothing may be lost."""
        self._rests: Final = rests

    def prepare(self, cluster: FeatureCluster) -> None:
        self._writers = [Writer(f"w{number}") for number in range(3)]
        role = {**MEANT, "permissions": [*MEANT["permissions"], _CLEARING]}
        for node in cluster:
            node.settings["node"]["data_dir"] = str(_data(node))
            node.settings["realms"][0] |= {"roles": [role], "history": [w.history_settings() for w in self._writers]}

    def watch(self, trial: Trial) -> Watching:
        _wait_for_journals(trial)
        with ThreadPoolExecutor() as threads, contextlib.ExitStack() as stack:
            stack.callback((stop := Event()).set)
            for writer, node in zip(self._writers, _running(trial) * 3, strict=False):
                threads.submit(writer.write, node, stop)
            eventually(self._count_acknowledged, START_S, "a change is acknowledged")
            time.sleep(trial.chance.uniform(0.2, PROMISE_S + 1))
            if not self._rests:
                yield Phase.BROKEN
        yield Phase.REMOVED
        for node in (nodes := _running(trial)):
            eventually(lambda n=node: is_joined(n.session), START_S + LONG_WAIT_S, f"{node.name} serves", node.log)
        trial.times(f"time until {'all' if len(nodes) == 3 else 'two'} serve", time.monotonic() - trial.lifted)
        self._check(trial, trial.chance.choice(nodes))
        for node in (late := trial.cluster.others(*nodes)):
            node.launch().wait_until_serving()
        yield Phase.HEALED
        for node in late or nodes:
            self._check(trial, node)

    def _count_acknowledged(self) -> int:
        return sum(change.acknowledged_at is not None for writer in self._writers for change in writer.changes)

    def _check(self, trial: Trial, node: HostNode) -> None:
        trial.total("acknowledged changes", self._count_acknowledged())
        for writer in self._writers:
            if (lost := writer.check(node)) is None:
                trial.broken(f"{writer.prefix}* has a gap, an outdated event or a cleared event at {node.name}")
            ages_s = [max(0.0, trial.began - (change.acknowledged_at or 0.0)) for change in lost or ()]
            if lost and (self._rests or ages_s[0] >= PROMISE_S):
                trial.broken(f"{lost[0]} was lost, {ages_s[0]:.2f} s after its acknowledgement")
            trial.total("lost acknowledged changes", len(ages_s))
            trial.most("age of the oldest lost change", max(ages_s, default=0.0), "s")


class CutJournals(Feature):
    """Each journal loses the commands that may not have been synced at the kill, and ends with a torn record."""

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        synced_until = time.time() - (time.monotonic() - trial.began) - _UNSYNCED_S
        for node in trial.nodes:
            with (_data(node) / "journal").open("r+b") as file:
                start, frames = len(file.readline()), FrameReader(file)
                for frame in frames:
                    if frame.kind == COMMAND and frame.time_ms / 1000 > synced_until:
                        file.truncate(trial.chance.randrange(start, frames.offset))
                        break
                    start = frames.offset


@dataclass
class Outdated(Feature):
    """This voter is killed 5 s before the fault."""

    name: str

    def watch(self, trial: Trial) -> Watching:
        trial.nemesis.kill(trial.cluster[self.name])
        time.sleep(5)
        yield from ()


@dataclass
class Returning(Feature):
    """Only these voters start after the fault. They must serve without the others."""

    names: str

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        trial.nodes = [trial.cluster[name] for name in self.names]


class NewDisk(Feature):
    """Voter a loses its disk, and starts with the outdated voter c. They must wait for b, which starts 20 s later."""

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        a, b, c = trial.cluster
        shutil.rmtree(_data(a))
        trial.nodes, early = [b], [a.launch(), c.launch()]
        time.sleep(_LATE_S)
        if any(is_joined(node.session) for node in early):
            trial.broken("two voters serve without waiting for the one with the newest data")


@dataclass
class DyingFounder(Feature):
    """All journals have the same position, so the smallest name founds the cluster. It dies at this step."""

    step: str

    def watch(self, trial: Trial) -> Watching:
        founder, *others = trial.cluster
        with founder.session() as session:
            for number in range(100 * (trial.fault.number == 1)):  # the transfer needs many pieces
                session.publish(f"test.large{number}", ["x" * 50_000], retain=True)
        _wait_for_journals(trial)
        yield Phase.BROKEN
        founder.prefix[:] = [sys.executable, "-P", dying_founder.__file__, self.step]
        founder.launch().status()  # it starts more slowly than the others, and they must not go on without it
        for node in others:
            node.launch()
        assert founder.exit_status() == -signal.SIGKILL, founder.log()
        founder.prefix.clear()


class Standalone(Feature):
    """Before the fault, c runs alone, and a and b have no data. Without c's data, a would found the cluster."""

    def watch(self, trial: Trial) -> Watching:
        for node in trial.cluster:
            node.kill()
            if node.name != "c" or trial.fault.number == 1:
                shutil.rmtree(_data(node))
        single = trial.cluster["c"]
        section = single.settings.pop("cluster")
        single.launch().wait_until_serving()
        single.settings["cluster"] = section
        yield Phase.REMOVED
        for node in trial.survivors:
            node.launch()


class SmallDisks(Feature):
    """The voters a and b have small file systems."""

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in (cluster["a"], cluster["b"]):
            node.expect_log("No space left on device")
            _data(node).mkdir()
            run("mount", "-t", "tmpfs", "-o", f"size={_DISK_BYTES}", "tmpfs", str(_data(node)))
            cluster.resources.callback(run, "umount", "--lazy", str(_data(node)))


@dataclass
class FullDisks(Feature):
    """These voters have a full disk, and only they report it. They get room when the cluster has restarted."""

    names: str

    def watch(self, trial: Trial) -> Watching:
        def is_reported(node: HostNode) -> bool:
            return any(problem["kind"] == "journal_unwritable" for problem in node.status()["problems"])

        fillers = [_data(trial.cluster[name]) / "filler" for name in self.names]
        for filler in fillers:
            with contextlib.suppress(OSError):
                filler.write_bytes(bytes(_DISK_BYTES))
        time.sleep(3)
        for node in trial.cluster:
            eventually(lambda n=node: is_reported(n) == (n.name in self.names), START_S, "the report", node.log)
        time.sleep(3)
        yield Phase.REMOVED
        for filler in fillers:
            filler.unlink()
