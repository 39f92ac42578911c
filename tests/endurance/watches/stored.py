"""Stored events beside changes of the voters and of the nodes' release."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.traffic import Flow, Traffic
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support.nodes import HISTORY
from tests.support.releases import reported_version, unpacked

BESIDE_VOTERS: Final = Flow("voters", 0.01, ["history.voters"], {"acknowledge": True, "exclude_me": False}, calls=True)
# A burst has a history event, a retained one, both at once, and a plain one.
_TOPICS: Final = ("history.a", "history_not.a", "history.b", "history_not.b")
BESIDE_UPGRADES: Final = Flow("stored", 0.04, _TOPICS, {"acknowledge": True}, _TOPICS[1:3], burst=4, waits=True)


class Steady(Feature):
    """A client on each of the first voters publishes stored events and calls, and must notice none of the faults."""

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["node"]["data_dir"] = f"{node.name}.data"
            node.settings["realms"][0]["history"] = [HISTORY]

    def attend(self, stage: Stage) -> Iterator[None]:
        with Traffic(list(stage.cluster), BESIDE_VOTERS) as traffic:
            yield
        stage.broken(*traffic.violations)
        stage.total("stored events and calls", len(traffic.acknowledged()))
        stage.most("longest wait for an answer", max(each.answered - each.sent for each in traffic.acknowledged()), "s")


class Upgrades(Feature):
    """The nodes start with a release. Each restart switches a node between that and the current code."""

    def __init__(self, commit: str) -> None:
        self._commit: Final = commit

    def prepare(self, cluster: FeatureCluster) -> None:
        self._code = str(unpacked(self._commit, cluster.folder / "release"))
        self._version = reported_version(self._commit)
        for node in cluster:
            node.environment["PYTHONPATH"] = self._code
            node.settings["realms"][0]["history"] = [HISTORY]

    def watch(self, trial: Trial) -> Watching:
        node, nodes = trial.node, list(trial.cluster)
        if is_rollback := not node.environment.pop("PYTHONPATH", None):
            node.environment["PYTHONPATH"] = self._code
        with Traffic(nodes, BESIDE_UPGRADES, receivers=trial.survivors, stopping=[node]) as traffic:
            yield Phase.HEALED
        with node.session() as session:
            assert session.welcome["agent"].endswith(self._version) == is_rollback, f"{node.name} runs other code"
        trial.broken(*traffic.violations)
        trial.total("acknowledged events", len(traffic.acknowledged()))
