"""Traffic between the two ends of a failing link, or of a distant one. No member may lose a message."""

from __future__ import annotations

import contextlib
import itertools
import re
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from tests.chaos.nodes import HostNode
from tests.chaos.probes import LATE_S, Acknowledgements
from tests.chaos.proxy import Weather
from tests.endurance.cluster import MONITORING_PORT, WAMPHA, FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.moves import KeptMoves, ResumedMoves
from tests.endurance.traffic import Flow, Traffic
from tests.endurance.trial import Phase, Stage, Trial, Watching, sleep_until
from tests.support import warm
from tests.support.mqtt import accept_mqtt
from tests.support.nodes import START_S, eventually

_GAP: Final = re.compile(r"^.* are lost: .*$", re.MULTILINE)
_EVENTS: Final = Flow("events", 0.005, ["test.flow"])
_CALLS: Final = Flow("calls", 0.02, calls=True)
_QOS2: Final = Flow("qos2", 0.02, qos=2)
_FLOOD: Final = Flow("flood", 0.002, ["test.flood"], paddings=[100_000])
_ALL_KINDS: Final = (_EVENTS, Flow("qos1", 0.02, qos=1), _QOS2, _CALLS)


class Linked(Feature):
    """Nodes with MQTT, resumable sessions and monitoring. They may announce no gap, and each detour must end."""

    def __init__(self, *, tls: bool = False, round_trip_s: float = 0.0) -> None:
        self._tls, self._round_trip_s = tls, round_trip_s

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            accept_mqtt(node)
            node.settings["monitoring"] = {"endpoint": f"tcp:{MONITORING_PORT}"}
            node.settings["realms"][0]["resumable_sessions"] = {"grace_s": 60}
            if self._tls:
                cluster.use_tls(node)
        if cluster.proxy:
            cluster.proxy.set(Weather(delay_s=self._round_trip_s / 2))

    def attend(self, stage: Stage) -> Iterator[None]:
        _wait_until_well(stage.cluster)
        yield

    def watch(self, trial: Trial) -> Watching:
        offsets = {node: node.log_path.stat().st_size for node in trial.cluster}
        yield Phase.REMOVED
        _wait_until_well(trial.cluster)
        trial.most("time until no detour remains", time.monotonic() - trial.lifted, "s")
        yield Phase.JUDGED
        trial.broken(*(f"{node.name}: {line}" for node, at in offsets.items() for line in _GAP.findall(node.log(at))))


def _wait_until_well(cluster: FeatureCluster) -> None:
    """Wait until every node is ready, and no link is missing or takes a detour. `link_faulty` describes the past."""

    def is_well() -> bool:
        status = cluster.report()
        ready = [node for node in status.get("nodes", ()) if node["ready"] and not node["recovering"]]
        kinds = {problem["kind"] for problem in status.get("problems", ())} - {"link_faulty"}
        return len(ready) == len(cluster.nodes) and not any(kind.startswith("link") for kind in kinds)

    eventually(is_well, START_S, "a healthy cluster", lambda: str(cluster.report().get("problems")), poll_s=0.2)


@contextlib.contextmanager
def _traffic(trial: Trial, ends: Sequence[HostNode], flows: Sequence[Flow], *, moving: bool) -> Iterator[Traffic]:
    """Run each flow in each direction during the block, and then judge them. Only a pause may end a session."""
    with contextlib.ExitStack() as stack:
        traffic = stack.enter_context(Traffic(ends, *flows, dying=ends if trial.step.kind == "pause" else ()))
        moves = [stack.enter_context(kind(*ends)) for kind in (ResumedMoves, KeptMoves) if moving]
        yield traffic
    _judge(trial, traffic)
    for each in moves:
        trial.total("moves of sessions", len(each.moves_s))
        trial.most("slowest move", max(each.moves_s, default=0), "s")
        trial.total("reconnects that had to be repeated", each.retries)
        trial.broken(*filter(None, [each.failure]))


def _judge(trial: Trial, traffic: Traffic) -> None:
    trial.total("messages and calls", len(traffic.run.messages("")))
    trial.none("lost, duplicated or reordered", len(traffic.violations))
    trial.broken(*traffic.violations)
    if trial.step.kind != "pause":
        trial.most("longest pause", traffic.longest_pause_s(), "s")
    elif traffic.ends():
        trial.least("shortest pause that ended sessions", trial.step.seconds or 0, "s")


class Crossing(Feature):
    """Events, MQTT messages and calls cross the link both ways, and two sessions keep moving between its ends."""

    def watch(self, trial: Trial) -> Watching:
        with _traffic(trial, trial.nodes, _ALL_KINDS, moving=True):
            yield Phase.HEALED


class ShownDetour(Feature):
    """At the end of the cut, `wampha status` must fail and name the detour."""

    def watch(self, trial: Trial) -> Watching:
        def is_shown() -> bool:
            with trial.node.host.inside():
                done = warm.run([WAMPHA, "status"], START_S)
            return done.returncode == 1 and "only through" in " ".join(done.stdout.split())

        yield Phase.BROKEN
        sleep_until(trial.due)
        eventually(is_shown, LATE_S, "`wampha status` shows a detour")


def carrier(one: HostNode, two: HostNode) -> str | None:
    """Return the name of the node that carries the data between two nodes, or None if their link is direct."""
    place = re.findall(rf"data link to {two.name} at (.*) is up", one.log())[-1]
    return place.split()[-1] if "detour" in place else None


def _intermediary(trial: Trial) -> HostNode:
    return trial.cluster[eventually(lambda: carrier(*trial.nodes), LATE_S, "a detour", trial.node.log)]


class LostIntermediary(Feature):
    """For the second half of the cut, the node in between is dead or paused."""

    def __init__(self, *, hangs: bool) -> None:
        self._hangs: Final = hangs

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        sleep_until((trial.began + trial.due) / 2)
        nemesis, between = trial.nemesis, _intermediary(trial)
        (nemesis.pause if self._hangs else nemesis.kill)(between)
        sleep_until(trial.due)
        (nemesis.resume if self._hangs else nemesis.start)(between)


class Flooding(Feature):
    """Large events take the detour to a node that freezes for 0.9 or 2.5 s, and runs for 1 s in between."""

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        between, freezes_s = _intermediary(trial), itertools.cycle((0.9, 0.9, 2.5))
        time.sleep(3)
        before, sizes = between.status()["counters"], [between.resident_bytes()]
        with Traffic(trial.nodes, _FLOOD, senders=[trial.node], receivers=[trial.other]) as traffic:
            while time.monotonic() < trial.due + 3:
                time.sleep(1)
                sleep_until(trial.nemesis.pause(trial.other) + next(freezes_s))
                sizes.append(between.resident_bytes())
                trial.nemesis.resume(trial.other)
        after = between.status()["counters"]
        passed, leases = (after.get(key, 0) - before.get(key, 0) for key in ("link_detour_bytes_passed", "leases_lost"))
        _judge(trial, traffic)
        trial.most("passed on by the node in between", passed / 2**20, "MiB")
        trial.most("growth of its memory", (max(sizes) - sizes[0]) / 2**20, "MiB")
        trial.none("leases that it lost", leases)


class PausedEnd(Feature):
    """The paused node's clients publish and subscribe. Each subscriber gets everything, or its session ends."""

    def watch(self, trial: Trial) -> Watching:
        trial.total("pauses", 1)
        with _traffic(trial, trial.nodes, (_EVENTS, _QOS2), moving=False):
            yield Phase.HEALED


@contextlib.contextmanager
def _growing_log(*nodes: HostNode) -> Iterator[None]:
    """Let four clients of each node subscribe and unsubscribe without a pause."""
    with contextlib.ExitStack() as stack:
        for node in nodes * 4:
            stack.enter_context(Acknowledgements(node))
        yield


class Latencies(Feature):
    """Requests on the leader and on a follower, while the log grows."""

    def watch(self, trial: Trial) -> Watching:
        with _growing_log(*trial.cluster), _traffic(trial, trial.nodes, (_EVENTS, _CALLS), moving=False) as traffic:
            for role, node in zip(("the leader", "a follower"), trial.nodes, strict=True):
                with node.session() as session:
                    trial.most(f"SUBSCRIBE on {role}", _median_s(session.subscribe), "s")
                    retain = partial(session.publish, retain=True)
                    trial.most(f"acknowledged retained event on {role}", _median_s(retain), "s")
        for name, prefix in (("plain event", _EVENTS.name), ("call", f"test.{_CALLS.name}")):
            trial.most(f"{name} to another node", statistics.median(traffic.delays_s(prefix)), "s")
        yield from ()


def _median_s(act: Callable[[str], object]) -> float:
    """Return the median duration of an action on a new topic."""
    times = [time.monotonic()]
    for _ in range(9):
        act(f"test.latency.n{time.monotonic_ns()}")
        times.append(time.monotonic())
    return statistics.median(after - before for before, after in itertools.pairwise(times))


class BesideRestart(Feature):
    """Traffic between the other two nodes, while the log grows."""

    def watch(self, trial: Trial) -> Watching:
        with _growing_log(*trial.survivors), _traffic(trial, trial.survivors, _ALL_KINDS, moving=True):
            yield Phase.HEALED
        trial.most("slowest restart, until the node is ready", trial.healed - trial.began, "s")
