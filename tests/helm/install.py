"""Install the chart in a toy Kubernetes, and take the release through its whole life cycle.

    python -m tests.helm.install [--short] [--earlier COMMIT] [--logs FOLDER]

The run installs the image and chart of an earlier commit, upgrades to this checkout, rolls back and uninstalls. Along
the way one pod is deleted, one hangs and one is partitioned, and observers and voters come and go. Clients keep working
through the Service, and `load.py` checks their guarantees. Needs root, podman and `make container-tools`.
"""

from __future__ import annotations

import argparse
import copy
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.helm.balancer import Balancer
from tests.helm.charts import RELEASE
from tests.helm.containers import alone
from tests.helm.editions import Edition, NotThere, commit_before, earlier, of_working_tree
from tests.helm.figures import Measured, table
from tests.helm.kube import Kubernetes
from tests.helm.load import Crowd, Step
from tests.helm.release import Release
from tests.support.nodes import error_lines, eventually
from tests.support.wampclient import ConnectionEndedError

FULL: Final = f"{RELEASE}-wampha"
VOTERS: Final = tuple(f"{FULL}-{ordinal}" for ordinal in range(3))
QUORUM: Final = 2
CLIENTS: Final = 12
WAIT_S: Final = 150.0
SETTLE_S: Final = 2.0  # time under load between two steps
CUT_S: Final = 10.0
_LOOK_S: Final = 0.1
_ERROR: Final = re.compile(r'"level": "(error|critical)"')
# Errors that a node may log when a peer vanishes without notice.
_EXPECTED: Final = ("is declared dead", "Connection refused")


class Life:
    """The life cycle of one release. `steps` and `problems` hold the results."""

    def __init__(self, kubernetes: Kubernetes, release: Release, tell: Callable[[str], None]) -> None:
        self.steps: Final[list[Step]] = []
        self.problems: Final[list[str]] = []
        self.measured: Final = Measured()
        self._kubernetes: Final = kubernetes
        self._release: Final = release
        self._tell: Final = tell
        self._crowd: Crowd
        self._service: Balancer
        self._edition: Edition
        self._values: dict[str, Any] = {}

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Run clients during the block, then check their guarantees."""
        self._service = self._kubernetes.service(FULL, "wamp")
        self._crowd = Crowd(self._service, CLIENTS)
        with self._crowd.running():
            eventually(self._crowd.settled, WAIT_S, "all clients are there")
            yield
            time.sleep(SETTLE_S)
        self.problems += self._crowd.problems(self.steps, self._kubernetes.agent.stopped)
        self.measured.gaps_s += self._crowd.gaps_s
        for line in self._crowd.report():
            self._tell(line)

    @contextmanager
    def step(self, name: str, about: str = "", *, loaded: bool = True) -> Iterator[Step]:
        """Run one step on the edition `about`, and monitor the voters throughout."""
        step = Step(name, time.monotonic(), ready_min=len(VOTERS))
        self.steps.append(step)
        over = threading.Event()

        def look() -> None:
            while not over.wait(_LOOK_S):
                step.ready_min = min(step.ready_min, len(self._kubernetes.ready() & set(VOTERS)))

        looking = threading.Thread(target=look)
        if loaded:
            looking.start()
        try:
            yield step
        finally:
            step.end = time.monotonic()
            over.set()
            if loaded:
                looking.join()
        if loaded:
            time.sleep(SETTLE_S)
            eventually(self._crowd.settled, WAIT_S, "all clients are there again")
            step.end = time.monotonic()
        self._judge(step, about, loaded)

    def _judge(self, step: Step, about: str, loaded: bool) -> None:
        seconds = ", ".join(f"{what} {value:.1f} s" for what, value in step.seconds.items())
        moves = f"; interruptions per client: {sorted(self._crowd.moves(step))}" if loaded else ""
        ready = f"; voters ready: at least {step.ready_min}" if loaded else ""
        self._tell(f"{' '.join([step.name, about]).strip()}: {seconds}{ready}{moves}")
        if loaded and step.ready_min < QUORUM:
            self.problems.append(f"{step.name}: only {step.ready_min} voters were ready")
        for stop in self._kubernetes.agent.stopped:
            if step.begin <= stop.told and not stop.by_itself and stop.pod not in step.hurt:
                took = stop.ended - stop.told
                self.problems.append(f"{step.name}: {stop.pod} ended with {stop.status} after {took:.1f} s")
        self._kubernetes.agent.check()

    def _timed(self, step: Step, what: str, work: Callable[[], Any]) -> None:
        began = time.monotonic()
        work()
        step.seconds[what] = time.monotonic() - began

    def _until(self, step: Step, what: str, holds: Callable[[], Any]) -> None:
        self._timed(step, what, lambda: eventually(holds, WAIT_S, f"{step.name}: {what}", self.logs))

    def _whole(self) -> None:
        eventually(lambda: self._kubernetes.ready() >= set(VOTERS), WAIT_S, "all voters are ready", self.logs)

    def write_logs(self, folder: Path) -> None:
        """Write each pod's log to its own file."""
        folder.mkdir(parents=True, exist_ok=True)
        for number, (name, log) in enumerate(self._kubernetes.agent.all_logs()):
            (folder / f"{number:02}-{name}.log").write_text(log)

    def logs(self) -> str:
        """Return the tail of each pod's log, and the errors of pods that could not run."""
        agent = self._kubernetes.agent
        failed = [f"---- {pod.name} could not be run: {pod.failure}" for pod in agent.pods.values() if pod.failure]
        return "\n".join([*failed, *(f"---- {name}\n{log[-3000:]}" for name, log in agent.all_logs())])

    # ---- steps

    def install(self, edition: Edition, **values: Any) -> None:
        """`helm install`."""
        self._edition, self._values = edition, {**edition.values(), **values}
        with self.step("install", edition.name, loaded=False) as step:
            self._timed(step, "ready", lambda: self._release.install(edition.chart, self._values))

    def _apply(self, values: dict[str, Any]) -> None:
        self._release.upgrade(self._edition.chart, values)

    def test(self) -> None:
        """`helm test`."""
        with self.step("helm test", loaded=False) as step:
            self._timed(step, "done", self._release.test)

    def upgrade(self, edition: Edition) -> None:
        """Run `helm upgrade` to another image and its chart. This replaces the pods one by one."""
        self._edition, self._values = edition, edition.values()
        before = len(self._kubernetes.agent.stopped)
        with self.step("upgrade", f"to {edition.name}") as step:
            self._timed(step, "done", lambda: self._apply(self._values))
        self._all_run(edition.image)
        self._replaced("upgrade", before, len(VOTERS))

    def change_configuration(self) -> None:
        """Add a realm with `helm upgrade`. Every node must serve it, and no pod may be replaced."""
        self._values = copy.deepcopy(self._values)
        everything = {"call": True, "register": True, "publish": True, "subscribe": True}
        roles = [{"name": "anonymous", "permissions": [{"uri": "*", "allow": everything}]}]
        self._values["config"]["realms"] = [{"name": name, "roles": roles} for name in ("realm1", "realm2")]
        before = len(self._kubernetes.agent.stopped)
        with self.step("a realm is added") as step:
            self._timed(step, "done", lambda: self._apply(self._values))
            self._until(step, "joined at each node", self._joins("realm2"))
        self._replaced("a realm is added", before, 0)

    def _joins(self, realm: str) -> Callable[[], bool]:
        joined: set[str] = set()

        def attempt() -> bool:
            try:
                session = self._service.session(realm=realm)
                joined.add(self._service.target_of(session))
                session.leave()
            except (OSError, ConnectionEndedError):
                return False
            return joined >= set(VOTERS)

        return attempt

    def delete_leader(self) -> None:
        leader = self.leader()
        with self.step("the leader's pod is deleted") as step:
            uid = self._uid(leader)
            self._kubernetes.delete_pod(leader)
            self._timed(
                step, "replaced", lambda: eventually(lambda: self._uid(leader) not in ("", uid), WAIT_S, "a new pod")
            )
            self._timed(step, "ready", self._whole)

    def hang(self) -> None:
        """Freeze a pod's process until its liveness probe fails and it is killed."""
        name = max(set(VOTERS) - {self.leader()}, key=self._crowd.clients_at)
        pod = self._kubernetes.running(name)
        assert pod.container is not None
        before = pod.restarts
        with self.step("a pod hangs") as step:
            step.hurt[name] = time.monotonic()
            pod.container.kill("STOP")
            self._timed(
                step, "noticed", lambda: eventually(lambda: name not in self._kubernetes.ready(), WAIT_S, "noticed")
            )
            self._timed(step, "started again", lambda: eventually(lambda: pod.restarts > before, WAIT_S, "a restart"))
            self._timed(step, "ready", self._whole)

    def part(self) -> None:
        """Partition the leader from the other pods, then heal the partition."""
        name = self.leader()
        with self.step("the leader is cut off") as step:
            step.hurt[name] = time.monotonic()
            self._kubernetes.part(self._kubernetes.running(name).address)
            self._timed(
                step, "noticed", lambda: eventually(lambda: name not in self._kubernetes.ready(), WAIT_S, "noticed")
            )
            time.sleep(CUT_S)
            self._kubernetes.heal()
            self._timed(step, "ready", self._whole)

    def scale_observers(self) -> None:
        """Scale the observers from zero to two, move clients to them, and scale back to zero."""
        before = len(self._kubernetes.agent.stopped)
        with self.step("two observers come") as step:
            self._timed(step, "done", lambda: self._apply({**self._values, "observers": {"replicas": 2}}))
            self._crowd.come_again()
        there = sum(self._crowd.clients_at(f"{FULL}-observer-{ordinal}") for ordinal in range(2))
        if not there:
            self.problems.append("no client came to an observer")
        with self.step("two observers go") as step:
            self._timed(step, "done", lambda: self._apply(self._values))
            gone = {*VOTERS}
            eventually(lambda: {pod["metadata"]["name"] for pod in self._kubernetes.pods()} == gone, WAIT_S, "they go")
        self._replaced("observers come and go", before, 2)

    def scale_voters(self) -> None:
        """Go from three voters to five, move clients to the new ones, and go back to three."""
        before = len(self._kubernetes.agent.stopped)
        for count in (5, 3):
            with self.step(f"{count} voters") as step:
                self._timed(step, "done", partial(self._apply, {**self._values, "voters": {"replicas": count}}))
                self._until(step, "in effect", partial(self._has_voters, count))
                if count > len(VOTERS):
                    self._crowd.come_again()
                else:
                    self._until(step, "stopped", lambda: len(self._kubernetes.pods()) == len(VOTERS))
        self._replaced("two voters come and go", before, 2)

    def _has_voters(self, count: int) -> bool:
        return all(len(self._kubernetes.status(name).get("voters", ())) == count for name in VOTERS)

    def rollback(self, edition: Edition) -> None:
        """Run `helm rollback` to the first revision, which installed `edition`."""
        before = len(self._kubernetes.agent.stopped)
        with self.step("rollback") as step:
            self._timed(step, "done", lambda: self._release.rollback(1))
        self._all_run(edition.image)
        self._replaced("rollback", before, len(VOTERS))

    def uninstall(self) -> None:
        """`helm uninstall`."""
        with self.step("uninstall", loaded=False) as step:
            self._timed(step, "done", self._release.uninstall)

    # ---- observations

    def leader(self) -> str:
        """Return the leader's name, as a node reports it."""

        def named() -> Any:
            return self._kubernetes.status(VOTERS[0]).get("leader")

        found: str = eventually(named, WAIT_S, "a leader")
        return found

    def measure(self) -> None:
        """Record the voters' time to readiness and their memory use."""
        pods = [self._kubernetes.running(name) for name in VOTERS]
        ready_s = self.measured.ready_s = max(pod.ready_s or 0.0 for pod in pods)
        memory = self.measured.memory_bytes = max(pod.container.resident_bytes() for pod in pods if pod.container)
        self._tell(f"  from a container's start until it is ready: {ready_s:.1f} s; memory: {memory / 1e6:.0f} MB")

    def check_logs(self) -> None:
        """Check that no pod logged an unexpected error."""
        for name, log in self._kubernetes.agent.all_logs():
            errors = [*error_lines(log), *(line for line in log.splitlines() if _ERROR.search(line))]
            bad = [line for line in errors if not any(each in line for each in _EXPECTED)]
            self.problems += [f"{name} logged {line}" for line in bad]

    def _uid(self, name: str) -> str:
        return next((pod["metadata"]["uid"] for pod in self._kubernetes.pods() if pod["metadata"]["name"] == name), "")

    def _all_run(self, image: str) -> None:
        images = {pod["spec"]["containers"][0]["image"] for pod in self._kubernetes.pods()}
        if images != {image}:
            self.problems.append(f"pods run {images} and not {image}")

    def _replaced(self, what: str, before: int, wanted: int) -> None:
        count = len(self._kubernetes.agent.stopped) - before
        if count != wanted:
            self.problems.append(f"{what}: {count} pods were stopped and not {wanted}")


def live(life: Life, first: Edition, second: Edition, *, short: bool) -> None:
    """Run the full or the short life cycle of a release."""
    life.install(first)
    life.measure()
    life.test()
    with life.under_load():
        life.upgrade(second)
        life.delete_leader()
        if not short:
            life.change_configuration()
            life.part()
            life.scale_observers()
            life.scale_voters()
            life.hang()
        life.rollback(first)
    life.check_logs()
    life.uninstall()
    if not short:
        life.install(second)
        life.measure()
        life.test()
        life.uninstall()


def run(*, short: bool, commit: str | None, tell: Callable[[str], None], logs: Path | None = None) -> list[str]:
    """Build the images, run the life cycle, and return the problems. Without a commit, upgrade to the same code."""
    with ExitStack() as stack:
        first, second = stack.enter_context(earlier(commit)), of_working_tree()
        kubernetes = stack.enter_context(Kubernetes())
        life = Life(kubernetes, stack.enter_context(Release(kubernetes)), tell)
        try:
            live(life, first, second, short=short)
        except BaseException:
            tell(life.logs())
            raise
        finally:
            if logs is not None:
                life.write_logs(logs)
        if not short:
            for line in table(second.image, life.steps, life.measured):
                tell(line)
        return life.problems


@contextmanager
def _sentence() -> Iterator[None]:
    try:
        yield
    except NotThere as error:
        raise SystemExit(str(error)) from None


def main() -> int:
    """Run the life cycle and print its progress. Return 1 if there were problems."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--short", action="store_true", help="only what CI does")
    parser.add_argument(
        "--earlier",
        metavar="COMMIT",
        default=commit_before(),
        help="whose image and chart the upgrade begins with, and goes back to; default: the one before",
    )
    parser.add_argument("--logs", type=Path, metavar="FOLDER", help="where what the pods have written is kept")
    given = parser.parse_args()
    began = time.monotonic()

    def tell(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} {line}", flush=True)

    with alone(), _sentence():
        problems = run(short=given.short, commit=given.earlier, tell=tell, logs=given.logs)
    for problem in problems[:60]:
        print(f"WRONG: {problem}")
    print(f"{len(problems)} problems")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
