"""The cluster's only backend, an unmodified Autobahn|Python component, loses its node."""

from __future__ import annotations

import itertools
import math
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.chaos.probes import Probe, request_of
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support.nodes import START_S, eventually
from tests.support.wampclient import CALL, ERROR

_OTHER, _REPEATABLE = "shop.order", "shop.read.price"
_PROCEDURES: Final = (_OTHER, _REPEATABLE)  # for even and odd numbers
_BACKEND: Final = Path(__file__).parents[2] / "integration" / "clients" / "autobahn_python_backend.py"
_BATCH: Final = 1000
_FLOOD_SESSIONS: Final = 4  # together they may have more pending calls than the node lets wait


class Failover(Feature):
    """Aims each fault at the backend's node. A caller on each other node neither waits for answers nor retries.

    No repeatable call may fail. Another call may fail only if it was sent to the lost node, and never runs twice.
    The backend gets each caller's calls in order. With `flood`, the backend dies for good, and that many calls follow.
    """

    def __init__(self, per_s: float, call_wait_s: float | None = None, flood: int = 0) -> None:
        self._per_s, self._flood = per_s, flood
        self._limits: Final = {"call_wait_s": call_wait_s} if call_wait_s else {}

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["realms"][0]["procedures"] = [{"uri": "shop.read.*", "repeatable": True}]
            node.settings["limits"] |= self._limits

    def attend(self, stage: Stage) -> Iterator[None]:
        self._homes: list[HostNode] = []  # the node of each of the backend's sessions
        self._ran: dict[int, list[int]] = {}  # caller -> numbers
        nodes = {node.host.address: node for node in stage.cluster}
        with stage.cluster.clients.inside():
            command = [sys.executable, str(_BACKEND), *(f"{address}:{CLIENT_PORT}" for address in nodes)]
            self._backend = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        with self._backend, ThreadPoolExecutor(1) as thread:
            thread.submit(self._read, nodes)
            try:
                eventually(lambda: self._homes, START_S, "the backend")
                yield
            finally:
                self._backend.kill()

    def _read(self, nodes: dict[str, HostNode]) -> None:
        for word, *values in map(str.split, self._backend.stdout or ()):
            if word == "ready":
                self._homes.append(nodes[values[0]])
            elif word == "ran":
                self._ran.setdefault(int(values[0]), []).append(int(values[1]))

    def watch(self, trial: Trial) -> Watching:
        trial.nodes, sessions = self._homes[-1:], len(self._homes)
        if self._flood:
            yield from self._watch_flood(trial)
            return
        with ExitStack() as stack:
            callers = [stack.enter_context(_Caller(node, self._per_s)) for node in trial.survivors]
            eventually(lambda: all(len(each.answers) > 20 for each in callers), START_S, "the first results")
            yield Phase.BROKEN
            for node, caller in zip(trial.survivors, callers, strict=True):
                with node.session() as probe:  # after a few round trips, the node has seen its link close
                    for _ in range(3):
                        probe.synchronize()
                caller.doomed = {"kill": caller.session.requests, "restart": 0, "pause": math.inf}[trial.step.kind]
            if trial.step.kind != "pause":
                yield Phase.REMOVED
            eventually(lambda: len(self._homes) > sessions, START_S, "the backend's return")
            yield Phase.REMOVED
            marks = {caller: caller.session.requests + 20 for caller in callers}
            eventually(lambda: all(mark in each.answers for each, mark in marks.items()), START_S, "later results")
        for caller in callers:
            trial.broken(*self._judge(trial, caller, len(self._homes) - sessions))
        trial.times("longest delay of a call in a failover", max(caller.longest_s for caller in callers))

    def _judge(self, trial: Trial, caller: _Caller, new_sessions: int) -> Iterator[str]:
        ran, counts = self._ran.get(caller.session.id, []), Counter[str]()
        runs = Counter(ran)
        for number in range(1, caller.session.requests + 1):
            procedure, answer = _PROCEDURES[number % 2], caller.answers.get(number)
            counts[procedure] += 1
            if answer is None:
                yield f"call {number} of {procedure} never ended"
            elif answer[0] == ERROR:
                counts[f"{procedure} failed"] += 1
                if procedure == _REPEATABLE or number > caller.doomed or answer[6:] != [{"outcome": "unknown"}]:
                    yield f"call {number} of {procedure} failed: {answer[4:]}"
            elif answer[3] != [number]:
                yield f"call {number} of {procedure} has another call's result"
            if runs[number] > 1:
                counts[f"{procedure} ran again"] += 1
                if procedure == _OTHER:
                    yield f"call {number} of {procedure} ran {runs[number]} times"
        if sum(later < earlier for earlier, later in itertools.pairwise(ran)) > new_sessions:
            yield f"the backend got the calls out of order: {ran}"  # each new session starts with the repeated ones
        for name, count in counts.items():
            trial.total(f"calls of {name}", count)

    def _watch_flood(self, trial: Trial) -> Watching:
        """Each call must get an error."""
        node, batches = trial.survivors[0], math.ceil(self._flood / _BATCH / _FLOOD_SESSIONS)
        with ExitStack() as stack, ThreadPoolExecutor(_FLOOD_SESSIONS) as threads:
            sessions, before = (
                [stack.enter_context(node.session()) for _ in range(_FLOOD_SESSIONS)],
                node.resident_bytes(),
            )
            yield Phase.BROKEN
            self._backend.kill()
            time.sleep(0.1)
            counts = threads.map(
                lambda s: Counter(s.next(ERROR, START_S)[4] for _ in range(batches * _BATCH)), sessions
            )
            for _, session in itertools.product(range(batches), sessions):
                session.pipeline(*[[CALL, {}, _OTHER, ["x" * 100]]] * _BATCH)
            for uri, count in sum(counts, Counter[str]()).items():
                trial.total(f"answered {uri}", count)
        peak_kib = int(Path(f"/proc/{node.pid}/status").read_text().split("VmHWM:")[1].split()[0])
        trial.most(f"memory for {self._flood} calls without a backend", peak_kib / 1024 - before / 2**20, "MiB")


class _Caller(Probe):
    """A session that calls at a steady rate during a `with` block, and then collects the remaining answers."""

    def __init__(self, node: HostNode, per_s: float) -> None:
        self.session: Final = node.session()
        self.answers: Final[dict[int | None, list[Any]]] = {}  # by request id, which is also the call's number
        self.longest_s = 0.0
        self.doomed = math.inf  # the last call that may have gone to the lost node
        self._per_s = per_s
        super().__init__(self.session)

    def _run(self) -> None:
        session, began, sent_at = self.session, time.monotonic(), dict[int | None, float]()
        until = math.inf
        while (is_calling := not self._stopping.is_set()) or len(self.answers) < session.requests:
            if not is_calling and time.monotonic() > (until := min(until, time.monotonic() + START_S)):
                return
            while is_calling and session.requests < (time.monotonic() - began) * self._per_s:
                sent_at[number := session.requests + 1] = time.monotonic()
                session.start(CALL, {}, _PROCEDURES[number % 2], [session.id, number])
            with suppress(TimeoutError):
                answer = session.connection.receive(0.01)
                self.answers[request := request_of(answer)] = answer
                self.longest_s = max(self.longest_s, time.monotonic() - sent_at[request])
