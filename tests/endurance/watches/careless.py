"""Ordinary users beside one careless client at a time, on nodes that follow the production checklist."""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from tests.chaos.nodes import HostNode
from tests.chaos.probes import Loop
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.sharing import checklist
from tests.endurance.sharing.backends import PRIVATE, TENANT, Backends, EventLoop
from tests.endurance.sharing.careless import CARELESS, Visit
from tests.endurance.sharing.checklist import CARELESS_DEVICE, CARELESS_USER
from tests.endurance.sharing.client import Doors
from tests.endurance.sharing.ordinary import Experience, OrdinaryUsers
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support.nodes import START_S, eventually
from tests.support.web import ask

GROWTH_MB_MAX: Final = 200
SHARED: Final = ("call", "call of a blocking backend", "entry into a room", "removal from a room")  # they take turns
_TRANSIT_S: Final = 0.1  # for the way through the nodes, and the request's own question to the authorizer
_BUSY_MACHINE_S: Final = 1.0  # a wait that misses its goal by more is a violation
_NOTICE_S: Final = 15.0  # for the report about a full store


def wait_s_max(case: str) -> float:
    """Return the goal for an ordinary user's wait: two of the careless client's calls."""
    return 2 * CARELESS[case].call_s + _TRANSIT_S


def wait_until_healthy(cluster: FeatureCluster) -> None:
    eventually(lambda: not _ask(cluster, "/status")["problems"], START_S, "a healthy cluster", poll_s=0.5)


class CarelessClients(Feature):
    """Each step's case names a careless client, which stays for about `seconds`."""

    def __init__(self, seconds: float) -> None:
        self._seconds: Final = seconds
        self._record_mb = 0.0  # the largest growth that a case was blamed for

    def prepare(self, cluster: FeatureCluster) -> None:
        checklist.apply(cluster)

    def attend(self, stage: Stage) -> Iterator[None]:
        cluster = stage.cluster
        wait_until_healthy(cluster)
        self._doors = Doors(cluster)
        self._backends = Backends(self._doors)
        self._users = OrdinaryUsers(self._doors, self._backends)
        with contextlib.ExitStack() as stack:
            with cluster.clients.inside():
                stack.enter_context(self._backends.running())
                self._loop = stack.enter_context(contextlib.closing(EventLoop()))
                self._careless_loop = stack.enter_context(contextlib.closing(EventLoop()))  # its bursts delay no user
            self._loop.run(self._users.arrive())
            self._first_mb = {node.name: _resident_mb(_pids(cluster, node)) for node in cluster}
            yield
            self._loop.run(self._users.leave())

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        visit = Visit(self._doors, self._backends, self._seconds)
        disconnections = self._backends.disconnections
        with self._watching_memory(trial):
            experience = self._loop.run(self._users.live_during(self._act(trial.case, visit)))
        _judge(trial, experience)
        for outcome, count in visit.outcomes.items():
            trial.total(f"the careless client's requests, {outcome}", count)
        trial.broken(*visit.harms)
        if self._backends.disconnections > disconnections:
            trial.broken("a backend was disconnected")
        if any(PRIVATE in node.log() for node in trial.cluster):
            trial.broken("a log shows a job's payload")
        if kind := CARELESS[trial.case].fills:
            _check_that_the_operator_learns(trial, kind)

    async def _act(self, case: str, visit: Visit) -> None:
        """Let the careless client act. Then kill its sessions, whose unread messages would disturb the next case."""
        await self._careless_loop.run_for_other_loop(visit.run(CARELESS[case]))
        for name in (CARELESS_USER, CARELESS_DEVICE):
            await self._users.backend.call("wamp.session.kill_by_authid", name)

    @contextlib.contextmanager
    def _watching_memory(self, trial: Trial) -> Iterator[None]:
        """Measure the nodes' growth since the first case, with all their workers."""
        pids = {node.name: _pids(trial.cluster, node) for node in trial.cluster}
        sizes_mb: dict[str, list[float]] = {name: [] for name in pids}

        def measure() -> None:
            for name, sizes in sizes_mb.items():
                sizes.append(_resident_mb(pids[name]))

        with Loop(measure, 0.1):
            yield
        in_case_mb = max(max(sizes) - sizes[0] for sizes in sizes_mb.values())
        in_all_mb = max(max(sizes) - self._first_mb[name] for name, sizes in sizes_mb.items())
        trial.most("largest growth of a node, in this case", in_case_mb, "MB")
        trial.most("largest growth of a node, since the first case", in_all_mb, "MB")
        if in_all_mb > max(GROWTH_MB_MAX, self._record_mb):
            self._record_mb = in_all_mb
            trial.broken(f"a node has grown by {in_all_mb:.0f} MB")


def _judge(trial: Trial, experience: Experience) -> None:
    trial.total("ordinary requests", sum(map(len, experience.waits_s.values())))
    trial.none("losses of ordinary users", experience.losses.total())
    trial.broken(*(f"ordinary users lost {count} times: {loss}" for loss, count in experience.losses.items()))
    for kind in SHARED:
        worst_s = max(experience.waits_s[kind], default=0)
        trial.most(f"longest wait, {kind}", worst_s, "s")
        if worst_s > wait_s_max(trial.case) + _BUSY_MACHINE_S:
            trial.broken(f"an ordinary {kind} waited for {worst_s:.1f} s")
    others_s = [max(waits_s) for kind, waits_s in experience.waits_s.items() if kind not in SHARED]
    trial.most("longest other request", max(others_s, default=0), "s")


def _check_that_the_operator_learns(trial: Trial, kind: str) -> None:
    deadline = time.monotonic() + _NOTICE_S
    while (omissions := _omissions(trial.cluster, kind)) and time.monotonic() < deadline:
        time.sleep(0.5)
    trial.broken(*omissions)


def _omissions(cluster: FeatureCluster, kind: str) -> list[str]:
    """Return what the operator has not learned about the tenant's full store."""
    found = []
    path = "/jobs" if kind == "jobs" else "/stored"
    stores = [each for each in _ask(cluster, path).get("largest", ()) if each["realm"] == TENANT]
    if not any(each["kind"] == kind and each["publisher"]["authid"] == CARELESS_USER for each in stores):
        found.append(f"{path} does not name the user who filled the store: {stores}")
    lines = [line for node in cluster for line in node.log().splitlines() if "store_largest_user" in line]
    word = kind.removesuffix("s")
    if not any(TENANT in line and word in line and CARELESS_USER in line for line in lines):
        found.append(f"no log names the user who filled the store: {lines}")
    status = _ask(cluster, "/status")
    if kind == "jobs" and not any(each["kind"] == "job_queue_full" for each in status["problems"]):
        found.append("the status hides the full queue")
    return found


def _ask(cluster: FeatureCluster, path: str) -> dict[str, Any]:
    return dict(json.loads(ask(cluster.folder / "a.run" / "admin.sock", path).body))


def _pids(cluster: FeatureCluster, node: HostNode) -> list[int]:
    """Return a node's processes, except its spare one, which starts late and stays idle."""
    count = cluster.workers(node)
    workers = [cluster.worker_pid(node, number + 1) for number in range(count)] if count > 1 else []
    return [node.pid, *workers]


def _resident_mb(pids: list[int]) -> float:
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6
