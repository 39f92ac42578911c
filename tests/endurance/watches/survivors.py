"""The clients of the nodes or workers that a fault does not hit."""

from __future__ import annotations

import contextlib
import math
import re
import time
from typing import Final

from tests.chaos.nodes import HostNode, Watch
from tests.chaos.probes import Acknowledgements, Calls, Listener, Returns, Stream
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support.nodes import POLL_S, START_S, eventually
from tests.support.ports import holder
from tests.support.wampclient import ConnectionEndedError, Session

BEFORE_S: Final = 0.5  # load before the fault
_RESULT_MAX_S: Final = 30.0  # a result that takes longer counts as lost


def judge_stream(trial: Trial, stream: Stream) -> None:
    """Record the figures of a finished stream between two survivors, which may lose nothing."""
    trial.most("longest pause of publishing between survivors", stream.pause_s(trial.began), "s")
    trial.total("events between survivors", stream.published)
    trial.none("events lost", stream.lost)
    trial.none("events doubled or out of order", stream.wrong)
    if stream.lost or stream.wrong:
        trial.broken(f"P4, P5: {stream.lost} events lost, {stream.wrong} doubled or out of order")


class Survivors(Feature):
    """Events and new subscriptions on two survivors, calls to the victim, and a callee that fails over."""

    def __init__(self, *, times_links: bool = False) -> None:
        """With `times_links`, also measure how soon a restarted node's links end the survivors' wait."""
        self._times_links: Final = times_links

    def watch(self, trial: Trial) -> Watching:
        victim, one, two, *_ = trial.places or (trial.node, *trial.survivors)
        where, members = ("at another worker", "other workers") if trial.places else ("on a survivor", "survivors")
        with contextlib.ExitStack() as stack:
            waiting = [stack.enter_context(Acknowledgements(place)) for place in (one, two)]
            stream = stack.enter_context(Stream(one, two))
            calls = stack.enter_context(Calls(two, stack.enter_context(Listener(victim, mute=True))))
            returns = stack.enter_context(Returns(one, stack.enter_context(Listener(victim)), two))
            if self._times_links:
                observer = trial.survivors[0] if trial.step.at == "leader" else trial.cluster.leader()
                link = Watch(observer, lambda line: f"control link to {victim.name} at " in line)
                stack.callback(link.end)
            time.sleep(BEFORE_S)
            yield Phase.HEALED
            began = trial.began
            while returns.result_after_s(began) == math.inf and time.monotonic() < began + _RESULT_MAX_S:
                time.sleep(POLL_S)
        if self._times_links and link.at is not None:
            after_s = (max(0.0, probe.last_before_stall(began) - link.at) for probe in waiting)
            trial.times("links of the restarted node up to SUBSCRIBED on a survivor", *after_s)
        trial.times(f"SUBSCRIBED {where}", *(probe.stall_s(began) for probe in waiting))
        trial.none(f"sessions of {members} that were ended", stream.ended + sum(bool(each.ended) for each in waiting))
        judge_stream(trial, stream)
        trial.times("callers of the dead node's callee answered", *calls.answered_after_s(began))
        trial.times("RESULT of a callee that has come back elsewhere", returns.result_after_s(began))
        trial.broken(*calls.violations())


class QuickDrain(Feature):
    """A stopping node waits only 2 s for the calls of `Survivors`, which never end."""

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["node"]["drain"] = {"spread_s": 3, "deadline_s": 10}


class Workers(Feature):
    """Places the clients of `Survivors` on the workers of a standalone node. The case is the victim's role in Raft."""

    def prepare(self, cluster: FeatureCluster) -> None:
        cluster["a"].expect_log(r"worker \d was ended by SIGKILL")

    def watch(self, trial: Trial) -> Watching:
        node, count = trial.node, trial.cluster.workers(trial.node)
        eventually(lambda: len(re.findall(r"\S+ serves", node.log())) >= count, START_S, "all serve", node.log)
        workers = [_Worker(trial.cluster, node, number) for number in range(1, count + 1)]
        victim = workers.pop(trial.step.options["number"] - 1)
        leads = re.findall(r"(\S+) leads the cluster in term", node.log())[-1] == victim.name
        trial.places = [victim, *workers]
        trial.case = "leader" if leads else "follower"
        votes = node.log().count(line := f" {victim.name} votes again")
        yield Phase.REMOVED
        eventually(lambda: node.log().count(line) > votes, START_S, "it is back", node.log)


class _Worker:
    """One worker of a node, as if it had a port of its own."""

    def __init__(self, cluster: FeatureCluster, node: HostNode, number: int) -> None:
        self.name = node.name if number == 1 else f"worker-{number}.{node.name}"
        self._cluster, self._node, self._number = cluster, node, number

    def session(self, transport: str = "websocket", serializer: str = "json") -> Session:
        """Open a session on this worker. The kernel picks any worker, so close the wrong connections and retry."""
        while True:
            with contextlib.suppress(ConnectionEndedError, OSError), self._node.host.inside():  # it is being killed
                session = self._node.session(transport, serializer)
                if holder(session.connection.socket, [self._cluster.worker_pid(self._node, self._number)]):
                    return session
                session.close()
