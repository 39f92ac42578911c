"""Stored events beside changes of the voters and of the nodes' release, and beside slow links."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tests.chaos.nodes import HostNode
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.traffic import Flow, Traffic
from tests.endurance.trial import Phase, Stage, Trial, Watching, sleep_until
from tests.support import mqtt
from tests.support.nodes import HISTORY, START_S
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


class InMemory(Feature):
    """Nodes without `data_dir` keep a history, jobs and a durable session's queue while no election can succeed."""

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["node"]["data_dir"] = None
            mqtt.accept_mqtt(node, durable_sessions=True)
            node.settings["realms"][0]["history"] = [HISTORY]
            node.settings["realms"][0]["queues"] = [{"name": "work", "uri": "jobs", "call": "work"}]

    def watch(self, trial: Trial) -> Watching:
        first, *_, last = trial.cluster
        numbers = list(range(10))
        with _device(first, "asleep") as device:
            device.subscribe("commands", options=1)
            device.disconnect()
        with first.session() as session, _device(first, "sender") as sender:
            for number in numbers:
                session.publish("history.kept", [number])
                session.publish("jobs", [number])
                sender.publish("commands", str(number), 1)
        yield Phase.BROKEN
        sleep_until(trial.due)
        for node in trial.cluster:
            assert "cluster.election_timeout_s" in node.status()["founding"], f"{node.name} does not name the cause"
        yield Phase.HEALED
        trial.times("time until all serve", trial.healed - trial.lifted)
        with last.session() as session, _device(last, "asleep") as device:
            events = session.call("wamp.subscription.get_events", [session.subscribe("history.kept"), 100])[0]
            assert sorted(event["args"][0] for event in events) == numbers
            session.register("work")
            assert sorted(session.answer_invocation([], timeout_s=START_S)[4][1] for _ in numbers) == numbers
            assert [int(device.message().payload) for _ in numbers] == numbers
        trial.total("kept events, jobs and queued messages", 3 * len(numbers))


def _device(node: HostNode, name: str) -> mqtt.Client:
    with node.host.inside():
        return mqtt.connect(node.port, name, clean=False, session_expiry=3600)
