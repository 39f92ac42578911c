"""The cases `--jobs` of `pair.py` and `--delayed` of `idle.py`: the cost of a job, and of jobs that are not due."""

import re
import statistics
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench.peers.nats import QUEUE, wampha_group
from bench.peers.stored_load import IN_FLIGHT, PADDING, STORED, WAIT_S, Load
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Server, start
from bench.rig.routers import REPOSITORY, Wampha
from tests.support.wampclient import PUBLISH
from tests.support.web import ask

_LOAD_S: Final = 2.0  # about, of one measurement in the full size
_LOADS: Final = (Load("burst", STORED, 10_000, None), Load("1,000 a second", STORED, 2000, 1000))
_HISTORY: Final = {"uri": "kept", "limit": 100_000, "bytes_max": 1 << 26}
_DAY_S: Final = 86_400
_ROUNDS: Final = 5
_DUE_JOBS: Final = 20  # in each round
_FINISHED: Final = re.compile(r"^wampha_jobs_finished_total\S* [1-9]", re.MULTILINE)


def compare_versions(checkout: Path, pairs: int, seconds: float, report: Report) -> None:
    """Measure a cluster of this version and one of `checkout`, in alternating order, after a pair that warms up."""
    versions = [Wampha(each, monitored=True, in_memory=True, log="text") for each in (REPOSITORY, checkout)]
    with ExitStack() as stack:
        groups = [wampha_group(stack, each.cluster(queues=[QUEUE]), jobs=True) for each in versions]
        for load in _LOADS:
            sized = load._replace(events=max(1, int(load.events * seconds / _LOAD_S)))
            costs: list[list[float]] = [[], []]
            for number in range(pairs + 1):
                for which in (0, 1) if number % 2 else (1, 0):
                    costs[which].append(groups[which].measure(sized).cpu_us)
            report.add(f"{load.name}: CPU, µs", costs[0][1:], checkout.resolve().name, costs[1][1:], goal=1.0)


class _Site:
    """Three nodes with a job queue. Its publisher and its worker are at a node that does not dispatch."""

    def __init__(self, stack: ExitStack) -> None:
        router = Wampha(monitored=True, log="text")
        self.nodes: Final = start(stack, router.cluster(queues=[QUEUE], history=[_HISTORY]))
        self._stack: Final = stack
        self._connect(self.nodes[0])
        self.time_due_job()
        self.dispatcher: Final = self._find_dispatcher()
        self._publisher.close()
        self._worker.leave()
        self._connect(next(node for node in self.nodes if node is not self.dispatcher))

    def _connect(self, node: Server) -> None:
        self._publisher = self._stack.enter_context(node.session("rawsocket"))
        self._worker = self._stack.enter_context(node.session("rawsocket"))
        self._worker.register(QUEUE["call"], invoke="roundrobin", concurrency=IN_FLIGHT)

    def _find_dispatcher(self) -> Server:
        deadline = time.monotonic() + WAIT_S
        while time.monotonic() < deadline:
            for node in self.nodes:
                port = int(node.settings["monitoring"]["endpoint"].split(":")[1])
                if _FINISHED.search(ask(port, "/metrics").text):
                    return node
            time.sleep(0.2)
        raise BenchError("No node has counted the finished job.")

    def publish_delayed(self, topic: str, count: int) -> None:
        options = {"acknowledge": True, "_delay_s": _DAY_S}
        for done in range(0, count, IN_FLIGHT):
            portion = range(min(IN_FLIGHT, count - done))
            for request in [self._publisher.start(PUBLISH, options, topic, ["delayed", PADDING]) for _ in portion]:
                self._publisher.answer(request, WAIT_S)

    def time_due_job(self) -> float:
        """Publish a job without a delay, and return the milliseconds until the worker has it."""
        began = time.monotonic()
        request = self._publisher.start(PUBLISH, {"acknowledge": True}, STORED, ["due"])
        invocation = self._worker.answer_invocation(timeout_s=WAIT_S)
        waited_s = time.monotonic() - began
        if invocation[4][1] != "due":
            raise BenchError("A delayed job has started a day early.")
        self._publisher.answer(request, WAIT_S)
        return 1000 * waited_s

    def cpu_s(self) -> float:
        return sum(node.cpu_s() for node in self.nodes)


def _idle_shares(sites: Sequence[_Site], seconds: float) -> list[float]:
    """Return each cluster's CPU use in the same seconds, in percent of a core."""
    before = [site.cpu_s() for site in sites]
    time.sleep(seconds)
    return [100 * (site.cpu_s() - used_s) / seconds for site, used_s in zip(sites, before, strict=True)]


def compare_delayed(count: int, settle_s: float, seconds: float, report: Report) -> None:
    """Measure a cluster with `count` delayed jobs beside one without jobs. The rounds share `seconds`.

    A third cluster keeps the same events in a history. It shows the idle cost of any stored data.
    """
    peer = "no delayed jobs"
    with ExitStack() as stack:
        sites = [_Site(stack), _Site(stack)]
        storing = _Site(stack)
        sites[0].publish_delayed(STORED, count)
        storing.publish_delayed(_HISTORY["uri"], count)
        time.sleep(settle_s)
        rounds = [_idle_shares([*sites, storing], seconds / _ROUNDS) for _ in range(_ROUNDS)]
        ours, empty, with_history = zip(*rounds, strict=True)
        report.add("three idle nodes, beside an empty cluster, % of a core", ours, peer, empty)
        report.add("three idle nodes, beside one with that history, % of a core", ours, peer, with_history)

        waits: list[list[float]] = [[], []]
        for _ in range(_ROUNDS):
            for site, medians in zip(sites, waits, strict=True):
                medians.append(statistics.median(site.time_due_job() for _ in range(_DUE_JOBS)))
        report.add("wait of a due job, ms", waits[0], peer, waits[1])

        first_waits = []
        for site in sites:
            site.dispatcher.stop()
            first_waits.append(site.time_due_job())
        report.add("wait of a due job after the dispatcher's stop, ms", first_waits[:1], peer, first_waits[1:])
