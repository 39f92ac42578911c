"""Check the manual's promises for clients behind a load balancer, each during one fault."""

from __future__ import annotations

import contextlib
import itertools
import math
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from tests.chaos.namespaces import run
from tests.endurance.balancers.clients import LATE_SENDER, PINGING, connected
from tests.endurance.balancers.entrances import DIRECT, Entrance, Entrances, log_path, node_of
from tests.endurance.cluster import MONITORING_PORT
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching, sleep_until
from tests.support.nodes import eventually
from tests.support.wampclient import CALL, INVOCATION, YIELD, AnsweredError, ConnectionEndedError
from wampha.node.lifecycle import NEW_CLIENTS_WAIT_S

FREED_S: Final = 15.0
_FREED_BY_KERNEL_S: Final = 23.0  # nginx alone: keep-alive probes, and then retransmissions
_PINGED_S: Final = 13.0  # the node has pinged a silent client by then
_LOST_S: Final = 165.0  # Caddy's keep-alive takes 150 s


class _Watch(Feature):
    def __init__(self, entrances: Entrances) -> None:
        self._entrances: Final = entrances


class Stranded(_Watch):
    """The clients of a dead machine lose their connections, and all others keep theirs."""

    def watch(self, trial: Trial) -> Watching:
        entrances = self._entrances.ready(trial.cluster)
        with connected(trial, entrances) as clients:
            yield Phase.BROKEN
            sleep_until(trial.due)
            for (name, kind), group in itertools.groupby(clients, lambda each: (each.entrance.name, each.kind)):
                self._judge(trial, name, kind, [each.closed_at - trial.began for each in group if each.closed_at])
        for entrance in entrances:
            if entrance.name != DIRECT:
                with contextlib.ExitStack() as stack:
                    entrance.join_each_node(trial.cluster.clients, stack)  # it must skip the dead one

    def _judge(self, trial: Trial, name: str, kind: str, closed_after_s: list[float]) -> None:
        if name == DIRECT and kind != PINGING:
            trial.total(f"{name}, {kind}: still connected after {trial.step.seconds} s", 1 - len(closed_after_s))
            return
        if len(closed_after_s) != 1:
            trial.broken(f"{name}, {kind}: {len(closed_after_s)} of three clients were disconnected, instead of one")
            return
        trial.most(f"{name}, {kind}: disconnected after", closed_after_s[0], "s")
        limit_s = _FREED_BY_KERNEL_S if (name, kind) == ("nginx", LATE_SENDER) else FREED_S
        if closed_after_s[0] > limit_s:
            trial.broken(f"{name}, {kind}: still connected after {limit_s} s")


class Staying(_Watch):
    """All clients keep their connections, and new clients reach a node."""

    _may_refuse_from = math.inf  # from this time on, the nodes themselves may refuse new clients

    def watch(self, trial: Trial) -> Watching:
        entrances = self._entrances.ready(trial.cluster)
        ended = threading.Event()
        with connected(trial, entrances) as clients, ThreadPoolExecutor(len(entrances)) as pool:
            tasks = [pool.submit(self._visit, trial, entrance, ended) for entrance in entrances]
            try:
                yield from self._follow(trial)
            finally:
                ended.set()
            for task in tasks:
                task.result()
            closed = [each for each in clients if each.closed_at]
            trial.total("clients that stayed connected", len(clients) - len(closed))
            trial.broken(*(f"{each.entrance.name}, {each.kind}: disconnected" for each in closed))

    def _follow(self, trial: Trial) -> Watching:
        yield Phase.HEALED

    def _visit(self, trial: Trial, entrance: Entrance, ended: threading.Event) -> None:
        """Start a new client twice a second, even while earlier ones wait."""
        visits = []
        with ThreadPoolExecutor(10) as pool:
            while not ended.wait(0.5):
                visits.append(pool.submit(self._join, trial, entrance))
        for visit in visits:
            visit.result()

    def _join(self, trial: Trial, entrance: Entrance) -> None:
        try:
            entrance.join(trial.cluster.clients, entrance.addresses[0]).close()
        except (OSError, ConnectionEndedError) as error:
            if time.monotonic() >= self._may_refuse_from:
                trial.total("new clients refused after a long suspension (G1e)", 1)
            else:
                trial.broken(f"{entrance.name}: a new client reached no node: {error!r}")
        else:
            trial.total("new clients admitted", 1)


class NoneReady(Staying):
    """The fault lasts until all nodes answer "not ready", and then for one interval of the health checks."""

    def _follow(self, trial: Trial) -> Watching:
        def is_none_ready() -> bool:
            asked_at = time.monotonic()
            statuses = {trial.cluster.get(node, "/readyz")[0] for node in trial.cluster}
            if statuses == {200}:
                self._may_refuse_from = asked_at + NEW_CLIENTS_WAIT_S
            return statuses == {503}

        yield Phase.BROKEN
        self._may_refuse_from = trial.began + NEW_CLIENTS_WAIT_S
        eventually(is_none_ready, FREED_S, "no node is ready")
        time.sleep(1)
        yield Phase.HEALED


class LongCalls(_Watch):
    """A stopping node's callers get their results, although its health check fails."""

    def __init__(self, entrances: Entrances, call_s: float) -> None:
        super().__init__(entrances)
        self._call_s: Final = call_s

    def watch(self, trial: Trial) -> Watching:
        entrances = self._entrances.ready(trial.cluster)
        with contextlib.ExitStack() as stack:
            callee = stack.enter_context(trial.survivors[0].session())
            callee.register("test.work")
            calls = []
            for entrance in entrances:
                sessions = entrance.join_each_node(trial.cluster.clients, stack)
                (caller,) = (each for each in sessions if node_of(each) == trial.node.name)
                calls.append((entrance.name, caller, caller.start(CALL, {}, "test.work")))
            invocations = [callee.next(INVOCATION) for _ in calls]
            yield Phase.BROKEN
            time.sleep(self._call_s)
            callee.connection.send_many([YIELD, each[1], {}] for each in invocations)
            for name, caller, request in calls:
                try:
                    caller.answer(request)
                except (OSError, ConnectionEndedError, AnsweredError) as error:
                    trial.broken(f"{name}: the call failed with {error!r}")
                else:
                    trial.total(f"calls of {self._call_s} s that were answered", 1)


class BlockedHealthPort(_Watch):
    """A firewall hides one node's monitoring port. HAProxy moves that node's clients, and logs the cause."""

    def watch(self, trial: Trial) -> Watching:
        cluster = trial.cluster
        entrances = self._entrances.ready(cluster)
        checking = [each.name for each in entrances if each.name not in (DIRECT, "nginx")]
        offsets = {name: log_path(cluster, name).stat().st_size for name in checking}
        nft = ("ip", "netns", "exec", trial.node.host.namespace, "nft")
        chain = f"type filter hook input priority 0; tcp dport {MONITORING_PORT} drop;"
        with connected(trial, entrances) as clients:
            yield Phase.REMOVED
            run(*nft, f"table ip health {{ chain input {{ {chain} }}; }}")
            time.sleep(FREED_S)
            run(*nft, "delete table ip health")
            closed = Counter(each.entrance.name for each in clients if each.closed_at)
        trial.total("clients that were disconnected", sum(closed.values()))
        kinds = {each.kind for each in clients}
        if closed != dict.fromkeys(checking, len(kinds)):
            trial.broken(f"HAProxy must disconnect the clients of one node, but these were: {closed}")
        for name, offset in offsets.items():
            if b"is DOWN, reason: Layer4 timeout" not in log_path(cluster, name).read_bytes()[offset:]:
                trial.broken(f"{name}: the log does not name the cause")


class DnsOutage(_Watch):
    """The DNS server of the load balancers ignores all queries."""

    def watch(self, trial: Trial) -> Watching:
        self._entrances.dns_answers = False
        yield Phase.JUDGED
        self._entrances.dns_answers = True


class BusyAndLost(_Watch):
    """Clients that read nothing keep their sessions. Those whose machine vanishes lose them.

    A proxy finds a client that is lost before the node's ping by retransmissions, and a later one by keep-alive probes.
    """

    def watch(self, trial: Trial) -> Watching:
        cluster = trial.cluster
        entrances = self._entrances.ready(cluster)
        vanishing = cluster.network.add("vanishing")
        yield Phase.REMOVED
        with contextlib.ExitStack() as stack:
            busy = {each.name: each.join_each_node(cluster.clients, stack) for each in entrances}
            lost: dict[int, str] = {}  # session id -> its description
            for when, wait_s in (("after", _PINGED_S), ("before", 1)):
                for entrance in entrances:
                    session = stack.enter_context(entrance.join(vanishing, entrance.addresses[0]))
                    lost[session.id] = f"{entrance.name}, lost {when} a ping"
                time.sleep(wait_s)
            cluster.network.unplug("vanishing")
            remaining = self._watch_sessions(trial, lost)
        for name, sessions in busy.items():
            kept = remaining & {each.id for each in sessions}
            trial.total("busy clients that stayed connected", len(kept))
            if len(kept) < len(sessions):
                trial.broken(f"{name}: a busy client was disconnected")
        trial.broken(*(f"{lost[each]}: its session stays" for each in remaining & set(lost)))

    def _watch_sessions(self, trial: Trial, lost: dict[int, str]) -> set[int]:
        """Record how long the lost clients' sessions last. Return the ids of all sessions that remain."""
        began = time.monotonic()
        with trial.node.session() as operator:
            while True:
                time.sleep(1)
                remaining = set(operator.call("wamp.session.list")[0][0])
                elapsed_s = time.monotonic() - began
                for each in remaining & set(lost):
                    trial.most(f"{lost[each]}: its session lasts", elapsed_s, "s")
                if elapsed_s > _LOST_S:
                    return remaining
