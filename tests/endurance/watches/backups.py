"""A backup under load, and its restore after the loss of all disks."""

from __future__ import annotations

import hashlib
import json
import shutil
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.chaos.nodes import HostNode
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.traffic import Flow, Traffic
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support.commands import Done, commands
from tests.support.nodes import HISTORY, REALM, eventually, is_joined
from tests.support.wampclient import EVENT, PUBLISH
from wampha.ledger.disk.stored_file import read_stored_file
from wampha.state.event_table import Archive

_WAIT_S: Final = 600.0
_WINDOW: Final = 500  # publications per acknowledgement
_VALUE: Final = ["x" * 100]
_TOPICS: Final = [f"history.load{number}" for number in range(50)]
_LOAD: Final = Flow("load", 0.001, _TOPICS, {"acknowledge": True, "retain": True}, waits=True)


class Backups(Feature):
    """The backup must have all that was acknowledged before it began, and must be refused if it is cut short.

    Each fault erases all disks. Voter a gets the backup, and the voters start in the step's order, `gap_s` apart. Each
    must then have exactly the backup's events.
    """

    def __init__(self, topics: int, gap_s: float, cuts: int) -> None:
        self._topics, self._gap_s, self._cuts = topics, gap_s, cuts

    def prepare(self, cluster: FeatureCluster) -> None:
        limits = {"retained_topics_max": self._topics + 1000, "retained_bytes_max": 2**20 + 500 * self._topics}
        self._folder, self._file = cluster.folder, cluster.folder / "whole.backup"
        self._wampha = cluster.resources.enter_context(commands(cluster.folder))
        for node in cluster:
            node.settings["node"]["data_dir"] = f"{node.name}.data"
            node.settings["realms"][0]["history"] = [HISTORY]
            node.settings["limits"] |= limits

    def attend(self, stage: Stage) -> Iterator[None]:
        a, b, _ = stage.cluster
        self._fill(a)
        with Traffic([a], _LOAD, receivers=()) as traffic:
            eventually(lambda: len(traffic.acknowledged()) > len(_TOPICS), _WAIT_S, "the load")
            iterations, before, began = _iterations(b), traffic.acknowledged()[-1].number, time.monotonic()
            archive = self._back_up(b, self._file)
        stage.broken(*traffic.violations)
        waits_s = [each.answered - each.sent for each in traffic.acknowledged() if each.answered > began]
        stage.most("size of the backup", self._file.stat().st_size / 10**6, "MB")
        stage.total("events stored during the backup", len(waits_s))
        stage.most("the slowest of them", max(waits_s), "s")
        for seconds, count in (_iterations(b) - iterations).items():
            stage.total(f"its node's event-loop iterations of {seconds} s", count)
        numbers = sorted(json.loads(archive.retained[topic][-1].event.data)[1] for topic in _TOPICS)
        if numbers[-1] < before or numbers[-1] - numbers[0] >= len(_TOPICS):
            stage.broken(f"event {before} was acknowledged before the backup, which has {numbers}")
        if len(archive.retained) != self._topics + len(_TOPICS):
            stage.broken(f"the backup has {len(archive.retained)} topics")
        self._digest = _digest(archive)
        yield

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        for node in trial.cluster:
            shutil.rmtree(self._folder / f"{node.name}.data")
        if trial.fault.number == 1:
            self._refuse_cut_backups()
        assert (done := self._command("a", "restore", self._file)).code == 0, done.err
        while trial.nodes[1:]:
            trial.nemesis.start(trial.nodes.pop(0))
            time.sleep(self._gap_s)
        yield Phase.REMOVED
        for node in trial.cluster:
            eventually(lambda n=node: is_joined(n.session), _WAIT_S, f"{node.name} serves", node.log, poll_s=0.2)
        trial.times("all voters serve after the last start", time.monotonic() - trial.lifted)
        for node in trial.cluster:
            with node.session() as session:
                session.subscribe(f"big.device{self._topics - 1}.state", get_retained=True)
                assert session.next(EVENT)[4] == _VALUE
            if _digest(self._back_up(node, self._folder / "again.backup")) != self._digest:
                trial.broken(f"{node.name} has other data than the backup")

    def _fill(self, node: HostNode) -> None:
        with node.session() as session:
            for low in range(0, self._topics, _WINDOW):
                *others, last = (f"big.device{each}.state" for each in range(low, min(self._topics, low + _WINDOW)))
                session.connection.send_many([PUBLISH, 1, {"retain": True}, topic, _VALUE] for topic in others)
                session.answer(session.start(PUBLISH, {"retain": True, "acknowledge": True}, last, _VALUE), _WAIT_S)

    def _command(self, name: str, verb: str, file: Path) -> Done:
        return self._wampha(verb, str(file), "-c", str(self._folder / f"{name}.yaml"))

    def _back_up(self, node: HostNode, file: Path) -> Archive:
        assert (done := self._command(node.name, "backup", file)).code == 0, done.err
        with file.open("rb") as opened:
            stored = read_stored_file(opened)
        assert stored.fault is None
        return stored.data.tables.kept.archives[REALM]

    def _refuse_cut_backups(self) -> None:
        content, cut = self._file.read_bytes(), self._folder / "cut.backup"
        for place in range(self._cuts):
            cut.write_bytes(content[: place * (len(content) - 1) // (self._cuts - 1)])
            done = self._command("a", "restore", cut)
            assert done.code == 1 and "Nothing was changed" in done.err, f"a cut backup was not refused: {done.err}"
        assert not (self._folder / "a.data").exists()


def _iterations(node: HostNode) -> Counter[str]:
    return Counter(node.status()["turns"]["lasting_s"])


def _digest(archive: Archive) -> str:
    digest = hashlib.sha256()
    for events in (*archive.retained.values(), *(history.events for history in archive.histories.values())):
        for stored in events:
            digest.update(b"%d %b %b" % (stored.event.publication, stored.event.topic.encode(), stored.event.data))
    return digest.hexdigest()
