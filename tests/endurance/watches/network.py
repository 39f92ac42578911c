"""The effects of partitions, bad links and wrong clocks."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from typing import Final

from tests.chaos.nodes import Watch
from tests.chaos.probes import LATE_S, Acknowledgements, Listener, Publishes, Stream
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching, sleep_until
from tests.endurance.watches.detours import carrier
from tests.endurance.watches.survivors import judge_stream
from tests.support.nodes import START_S, eventually

_BEFORE_S: Final = 1.0
_EQUAL_S: Final = 8.0
_COUNTERS: Final = {"nodes fenced": "fences", "nodes suspended": "leases_lost", "gaps that were announced": "link_gaps"}


def _counts(cluster: FeatureCluster) -> Counter[str]:
    statuses = [node.status() for node in cluster]
    counts = {name: sum(each["counters"].get(key, 0) for each in statuses) for name, key in _COUNTERS.items()}
    return Counter(counts, elections=max(each["term"] for each in statuses))


class Minority(Feature):
    """A minority serves until its last acknowledged publication."""

    def watch(self, trial: Trial) -> Watching:
        terms = _counts(trial.cluster)["elections"]
        with contextlib.ExitStack() as stack:
            probes = [stack.enter_context(Publishes(node)) for node in trial.nodes]
            time.sleep(_BEFORE_S)
            yield Phase.BROKEN
            sleep_until(trial.due)
            trial.most("elections in one cut, most", _counts(trial.cluster)["elections"] - terms)
            if trial.step.kind != "cut":  # the ends of one link still reach the majority
                served_s = [probe.last_before(trial.due) - trial.began for probe in probes]
                trial.times("the minority serves after the cut", *served_s)
                if max(served_s) > trial.cluster.death_s:
                    trial.broken("the minority still served when the others could declare it dead")
            yield Phase.REMOVED


class Majority(Feature):
    """Events and new subscriptions on the two healthy nodes beside a slow one (G1f)."""

    def watch(self, trial: Trial) -> Watching:
        with contextlib.ExitStack() as stack:
            waiting = [stack.enter_context(Acknowledgements(node)) for node in trial.survivors]
            stream = stack.enter_context(Stream(*trial.survivors))
            time.sleep(_BEFORE_S)
            yield Phase.HEALED
        trial.most("longest wait for SUBSCRIBED", max(probe.stall_s(trial.began) for probe in waiting), "s")
        judge_stream(trial, stream)
        ended = stream.ended + sum(probe.ended is not None for probe in waiting)
        trial.none("sessions of healthy nodes that ended", ended)
        if ended:
            trial.broken(f"G1: the healthy nodes ended {ended} sessions")


class Goodput(Feature):
    """Events from node a to node b. Each must arrive, unless a node announces a gap."""

    def watch(self, trial: Trial) -> Watching:
        cluster, before = trial.cluster, _counts(trial.cluster)
        with Stream(cluster["a"], cluster["b"]) as stream:
            eventually(lambda: stream.heard, LATE_S, "an event")
            calm = time.monotonic()
            time.sleep(_BEFORE_S)
            yield Phase.HEALED
        more = _counts(cluster) - before
        cluster.wait_until_equal(_EQUAL_S)
        ends = (calm, trial.began), (trial.began, max(trial.lifted, trial.began + trial.step.watched_s))
        fair, hindered = (sum(begin < at <= end for at in stream.times) / (end - begin) for begin, end in ends)
        trial.least("events heard meanwhile, of the undisturbed rate", min(100 * hindered / max(fair, 1), 100), "%")
        trial.total("events lost", stream.lost)
        trial.none("events doubled or out of order", stream.wrong)
        for name in before:
            trial.total(name, more[name])
        if stream.wrong:
            trial.broken(f"P3, P4: {stream.wrong} events doubled or out of order")
        if stream.lost and not more["gaps that were announced"] and not stream.ended:
            trial.broken(f"P5: of {stream.published} events lost in silence: {stream.missing}")


class Noticed(Feature):
    """The time that each end of a silent link takes to log that it is down."""

    def watch(self, trial: Trial) -> Watching:
        eventually(lambda: not carrier(*trial.nodes), START_S, "the end of an earlier detour", poll_s=0.2)
        watches = {
            node.name: Watch(node, lambda line, peer=peer: f"link to {peer.name} is down" in line)
            for node, peer in (trial.nodes, trial.nodes[::-1])
        }
        yield Phase.REMOVED
        for name, watch in watches.items():
            trial.most(f"{name} notices the silence after", (watch.end() or float("inf")) - trial.began, "s")


class Undisturbed(Feature):
    """Steps of the wall clocks may cause no suspension, election or loss, and end no session."""

    def prepare(self, cluster: FeatureCluster) -> None:
        for name in cluster.nodes:
            cluster.fake_clock(name)

    def watch(self, trial: Trial) -> Watching:
        a, b, c = trial.cluster
        with contextlib.ExitStack() as stack:
            stayers = [stack.enter_context(Listener(node)) for node in trial.cluster]
            stream, waiting = stack.enter_context(Stream(a, b)), stack.enter_context(Acknowledgements(c))
            before = _counts(trial.cluster)
            yield Phase.REMOVED
            more = _counts(trial.cluster) - before
        counts = {name: more[name] for name in before}
        counts["sessions that ended"] = sum(each.ended is not None for each in stayers)
        counts["events lost or wrong"] = stream.lost + stream.wrong
        for name, count in counts.items():
            trial.none(name, count)
            trial.broken(*[f"P11: {name}: {count}"] * bool(count))
        trial.most("longest wait for SUBSCRIBED", waiting.stall_s(trial.began), "s")
        trial.most("longest pause of publishing", stream.pause_s(trial.began), "s")
