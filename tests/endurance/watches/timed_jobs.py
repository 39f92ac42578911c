"""Jobs of a given duration, for workers that record each start: long jobs through node faults, and bad workers."""

from __future__ import annotations

import importlib
import itertools
import json
import logging
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.chaos.nodes import CLIENT_PORT
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.sharing import checklist
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.endurance.watches.job_workers import empty_queues, prepare
from tests.support.nodes import REALM, START_S, eventually

_TESTS: Final = Path(__file__).parents[2]
_PROGRAM: Final = _TESTS / "chaos" / "programs" / "timed_worker"
_SHORT: Final = "short"  # the queue of the short jobs
_SHORT_EVERY_S: Final = 0.25
_BATCH: Final = 6  # long jobs for each library, which fill half of its workers' slots
_INSTANT: Final = 900  # jobs before the first batch; a worker's share exceeds the room for its claims
_LONG_SLOTS: Final = 4
_NOTICE_S: Final = 1.0  # a job may start elsewhere before its former worker has noticed the close
_PUBLISHERS: Final = 20  # threads
_HEALTHY_SLOTS: Final = 5
_HEALTHY_JOB_S: Final = 0.25
_END_S: Final = 300.0


class Library(NamedTuple):
    name: str
    queue: str  # also the topic's and the procedure's last component
    command: Sequence[str]
    is_autobahn: bool


_PYTHON: Final = (sys.executable, f"{_PROGRAM}.py")
_JAVASCRIPT: Final = ("node", f"{_PROGRAM}.mjs")
PACKAGES: Final = (
    Library("Python package", "python", _PYTHON, is_autobahn=False),
    Library("JavaScript package", "javascript", _JAVASCRIPT, is_autobahn=False),
)
AUTOBAHN: Final = (
    Library("Autobahn for Python", "python", _PYTHON, is_autobahn=True),
    Library("Autobahn for JavaScript", "javascript", _JAVASCRIPT, is_autobahn=True),
)


class Record(NamedTuple):
    at: float
    worker: str
    what: str  # registered, left, started or ended
    job: int  # its number


class JobClients:
    """The workers' processes and their records, and a publisher of the Python package."""

    def __init__(self, cluster: FeatureCluster, stack: ExitStack) -> None:
        """`stack` ends the workers and the publisher."""
        self.published: Final[dict[int, float]] = {}  # job's number -> when the publisher began to publish it
        self._cluster: Final = cluster
        self._stack: Final = stack
        self._file: Final = cluster.folder / "workers.jsonl"
        self._file.touch()
        self._urls: Final = [f"ws://{node.host.address}:{CLIENT_PORT}/ws" for node in cluster]
        self._numbers: Final = itertools.count(1)
        self._workers: Final[list[str]] = []
        logging.getLogger("asyncio").setLevel(logging.ERROR)  # it warns about each write to a killed node
        sys.path.append(str(_TESTS.parent / "clients" / "python" / "src"))
        client = importlib.import_module("wampha_client.blocking").Client
        self._publisher: Final = client(self._urls, realm=REALM, authid="web", ticket="secret", timeout_s=START_S)
        stack.callback(self._publisher.close)

    def start_worker(self, library: Library, queue: str, concurrency: int | None, behaviour: str = "healthy") -> str:
        """Start a worker, and return its name. Each worker lists another node first."""
        name = f"{queue} {behaviour} {len(self._workers)}"
        first = len(self._workers) % len(self._urls)
        plan = {
            "name": name,
            "file": str(self._file),
            "urls": self._urls[first:] + self._urls[:first],
            "realm": REALM,
            "procedure": f"work.{queue}",
            "concurrency": concurrency,
            "behaviour": behaviour,
            "is_autobahn": library.is_autobahn,
        }
        with self._cluster.clients.inside(), (self._cluster.folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen([*library.command, json.dumps(plan)], stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        self._workers.append(name)
        return name

    def wait_for_workers(self) -> None:
        def have_registered() -> bool:
            return {each.worker for each in self.records("registered")} == set(self._workers)

        eventually(have_registered, 2 * START_S, "all workers", poll_s=0.2)

    def publish(self, queue: str, seconds: float) -> int:
        """Publish a job that takes this long, and return its number."""
        number = next(self._numbers)
        self.published[number] = time.monotonic()
        with self._cluster.clients.inside():
            self._publisher.publish(f"jobs.{queue}", number, seconds)
        return number

    def records(self, what: str) -> list[Record]:
        lines = self._file.read_text().split("\n")[:-1]
        return [Record(*json.loads(line)) for line in lines if f'"{what}"' in line]

    def by_job(self, what: str) -> dict[int, list[Record]]:
        found = defaultdict(list)
        for record in self.records(what):
            found[record.job].append(record)
        return found

    def wait_for(self, what: str, jobs: Iterable[int], within_s: float) -> None:
        """Wait until each of these jobs has such a record."""
        wanted = set(jobs)

        def lacking() -> set[int]:
            return wanted - self.by_job(what).keys()

        eventually(lambda: not lacking(), within_s, f"all jobs have {what}", lambda: str(lacking()), poll_s=0.5)


def _configure(cluster: FeatureCluster, names: Iterable[str], **settings: Any) -> None:
    queues = [{"name": name, "uri": f"jobs.{name}", "call": f"work.{name}", **settings} for name in names]
    for node in cluster:
        prepare(node, cluster.folder)
        checklist.apply_limits(node)
        node.settings["realms"][0]["queues"] = queues


class LongJobs(Feature):
    """Each library has three workers. They get a batch of long jobs before each round of `faults_per_round` faults.

    Short jobs flow all the time, in a queue of their own, to workers of the packages.
    """

    def __init__(
        self, libraries: Sequence[Library], job_s: float, faults_per_round: int, drain: dict[str, int]
    ) -> None:
        """`drain` is the nodes' `node.drain`. A long job must outlast its deadline."""
        self._libraries: Final = libraries
        self._job_s: Final = job_s
        self._faults_per_round: Final = faults_per_round
        self._drain: Final = drain

    def prepare(self, cluster: FeatureCluster) -> None:
        _configure(cluster, [_SHORT, *(each.queue for each in self._libraries)])
        for node in cluster:
            node.settings["node"]["drain"] = self._drain

    def attend(self, stage: Stage) -> Iterator[None]:
        self._long: dict[int, Library] = {}  # by the job's number
        self._are_planned = True  # all faults so far
        with ExitStack() as stack:
            clients = self._clients = JobClients(stage.cluster, stack)
            for library, _ in itertools.product(self._libraries, stage.cluster):
                clients.start_worker(library, library.queue, _LONG_SLOTS)
            for library in PACKAGES:
                clients.start_worker(library, _SHORT, _LONG_SLOTS)
            clients.wait_for_workers()
            instant = self._run_instant_jobs()
            with self._short_jobs():
                yield
            clients.wait_for("ended", clients.published, START_S)
            stage.broken(*(f"{each['failed']} jobs failed" for each in empty_queues(stage) if each["failed"]))
        starts = clients.by_job("started")
        short = clients.published.keys() - self._long.keys() - instant
        stage.times("wait of a short job", *(starts[job][0].at - clients.published[job] for job in short))
        stage.total("faults", len(stage.run.read(stage.cluster.folder).faults))
        for library in self._libraries:
            self._judge(stage, library, [starts[job] for job, each in self._long.items() if each is library])

    def watch(self, trial: Trial) -> Watching:
        clients = self._clients
        self._are_planned &= trial.step.kind == "restart"
        if (trial.fault.number - 1) % self._faults_per_round == 0:
            for library in [*self._libraries] * _BATCH:
                self._long[clients.publish(library.queue, self._job_s)] = library
            clients.wait_for("started", self._long, START_S)
        yield Phase.HEALED
        if trial.fault.number % self._faults_per_round == 0:
            clients.wait_for("ended", self._long, _END_S)
            empty_queues(trial, [each.queue for each in self._libraries])  # a handler whose call was lost ends earlier

    def _run_instant_jobs(self) -> set[int]:
        queues = [each.queue for each in self._libraries if not each.is_autobahn] * _INSTANT
        with ThreadPoolExecutor(_PUBLISHERS) as threads:
            jobs = set(threads.map(self._clients.publish, queues, itertools.repeat(0.0)))
        self._clients.wait_for("ended", jobs, _END_S)
        return jobs

    @contextmanager
    def _short_jobs(self) -> Iterator[None]:
        is_over = threading.Event()

        def publish() -> None:
            while not is_over.wait(_SHORT_EVERY_S):
                self._clients.publish(_SHORT, 0.0)

        with ThreadPoolExecutor() as threads:
            publishing = threads.submit(publish)
            try:
                yield
            finally:
                is_over.set()
            publishing.result()

    def _judge(self, stage: Stage, library: Library, jobs: Sequence[list[Record]]) -> None:
        """Check the starts of each job. With Autobahn, a kill or a lost session may repeat it."""
        stage.total(f"{library.name}: long jobs", len(jobs))
        stage.total(f"{library.name}: starts of their handlers", sum(map(len, jobs)))
        departures = self._clients.records("left")
        for earlier, later in itertools.chain.from_iterable(map(itertools.pairwise, jobs)):
            own = (each.at for each in departures if each.worker == earlier.worker)
            has_left = any(earlier.at < at < later.at + _NOTICE_S for at in own)
            if not library.is_autobahn or (self._are_planned and not has_left):
                stage.broken(f"{library.name}: a job started again: {earlier}, and then {later}")


class BadWorkers(Feature):
    """Two healthy workers finish a backlog alone, and then beside a crashing and a hanging one.

    The hanging worker has no `concurrency`. Apart from `timeout_s`, the queue has the default settings.
    """

    def __init__(self, library: Library, jobs: int, timeout_s: float) -> None:
        self._library: Final = library
        self._jobs: Final = jobs
        self._timeout_s: Final = timeout_s

    def prepare(self, cluster: FeatureCluster) -> None:
        _configure(cluster, [self._library.queue], timeout_s=self._timeout_s)

    def watch(self, trial: Trial) -> Watching:
        library = self._library
        with ExitStack() as stack:
            clients = JobClients(trial.cluster, stack)
            for _ in range(2):
                clients.start_worker(library, library.queue, _HEALTHY_SLOTS)
            alone_s = self._time_backlog(trial, clients)
            crashing = clients.start_worker(library, library.queue, _HEALTHY_SLOTS, "crashing")
            hanging = clients.start_worker(library, library.queue, None, "hanging")
            beside_s = self._time_backlog(trial, clients)
        workers = [each.worker for each in clients.records("started")]
        assert crashing in workers and hanging in workers, "a bad worker got no job"
        trial.total("jobs in a backlog", self._jobs)
        trial.most("time alone", alone_s, "s")
        trial.most("time beside the bad workers", beside_s, "s")
        trial.most("that time less one timeout, divided by the time alone", (beside_s - self._timeout_s) / alone_s)
        trial.total("calls to the crashing worker", workers.count(crashing))
        trial.total("calls to the hanging worker", workers.count(hanging))
        yield from ()

    def _time_backlog(self, trial: Trial, clients: JobClients) -> float:
        """Publish the jobs at once, and return the time from the first start to the last end."""
        clients.wait_for_workers()
        with ThreadPoolExecutor(_PUBLISHERS) as threads:
            jobs = list(threads.map(clients.publish, [self._library.queue] * self._jobs, [_HEALTHY_JOB_S] * self._jobs))
        (queue,) = empty_queues(trial)
        assert not queue["failed"], f"{queue['failed']} jobs failed"
        starts, ends = clients.by_job("started"), clients.by_job("ended")
        trial.broken(*(f"job {job} ended {len(ends[job])} times" for job in jobs if len(ends[job]) != 1))
        return max(each.at for job in jobs for each in ends[job]) - min(starts[job][0].at for job in jobs)
