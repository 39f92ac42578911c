"""Run one row of a scenario: start its cluster and workloads, inject its faults in turn, and check the records."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import os
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from tests.chaos.nemesis import Nemesis
from tests.chaos.results import Report
from tests.endurance import faults, figures
from tests.endurance.cluster import FeatureCluster
from tests.endurance.copies import COUNT, Copies
from tests.endurance.distance import far_away
from tests.endurance.features.backends import Backends, unused
from tests.endurance.features.every import check, unseen_effects
from tests.endurance.inspection import Inspection
from tests.endurance.load import spawn
from tests.endurance.records import Recorder, Run
from tests.endurance.scenario import Row, Step
from tests.endurance.trial import Phase, Stage, Trial, sleep_until
from tests.endurance.verdict import Verdict, Violation
from tests.support.journals import write_histories
from tests.support.nodes import REALM, START_S, eventually

_ROUND_TRIP_S: Final = 0.05  # of distant clients
_HEAL_S: Final = 60.0
_CALM_S: Final = 2.0  # between two faults of a full cluster
_ANSWER_S: Final = 45.0  # a request is answered within this time, so the checks of a running load lag by it


class Driver:
    """One run. Its files stay in `directory`."""

    def __init__(self, directory: Path, row: Row, seed: int = 1, store_mb: int = 0) -> None:
        self.run: Final = Run()
        self.verdict = Verdict()  # complete after the run
        self._directory: Final = directory
        self._row: Final = row
        self._is_full: Final = row.setup.full
        realm = "tenants.acme" if seed % 2 else "shop"
        self.cluster: Final = FeatureCluster(directory, row.setup, row.workloads, realm)
        self._stage: Final = Stage(self.cluster, Nemesis(self.cluster), self.run, Recorder(directory), seed)
        self._plan: Final = {"addresses": self.cluster.addresses, "realm": realm, "death_s": self.cluster.death_s}
        self._copies: Final = Copies(self.cluster.clients, directory, self._plan)
        self._inspection: Final = Inspection(self._stage, store_mb)
        self._injected = 0
        self._is_healthy = True
        self._checked_until = -math.inf
        self._store_mb: Final = store_mb
        if store_mb:
            histories = write_histories(directory / "a.data", REALM, store_mb, 600)
            for node in self.cluster:
                node.settings["realms"][0]["history"] = histories
        if any(step.kind == "clock" for step in row.steps):
            self.cluster.fake_clock(faults.WRONG_CLOCK)

    def drive(self) -> Verdict:
        """Inject the row's faults, and return the verdict. Stop early if the cluster does not heal."""
        with self.running():
            all(map(self.inject, self._row.steps))
        return self.verdict

    def reports(self, name: str) -> list[Report]:
        """Return the figures and violations of a finished run."""
        return figures.reports(name, self._row, self._stage.seed, self.run, self.verdict)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Run the cluster and the workloads during the block."""
        has_started = False
        with contextlib.closing(self._stage.record):
            try:
                with self.cluster, contextlib.ExitStack() as stack:
                    self._start_nodes()
                    if self._is_full or self._row.setup.distant:
                        stack.enter_context(far_away(self.cluster.network, self.cluster.clients, _ROUND_TRIP_S))
                    if self._is_full:
                        stack.enter_context(self._load())
                    for workload in self._row.workloads:
                        stack.enter_context(contextlib.contextmanager(workload.attend)(self._stage))
                    has_started = True
                    yield
            except Exception:
                if self._is_full or not has_started:
                    raise
                self._stage.broken(traceback.format_exc())  # beside the earlier violations, which may explain it
        if not self._is_full:
            self.verdict = check(self.run.read(self._directory), self._row.workloads)

    def inject(self, step: Step) -> bool:
        """Inject a fault, and wait until its effects are over. Return False if they last."""
        self._injected += 1
        trial = Trial(self._stage, step, self._injected)
        fault = trial.fault
        try:
            self._is_healthy = self._watch(trial)
        except Exception:
            self._is_healthy = False
            trial.broken(traceback.format_exc())
        finally:
            for watch in trial.watches:
                watch.close()
        self._inspection.read_logs(trial)
        fault.end = time.monotonic()
        trial.record("operator", "fault", detail=dataclasses.asdict(fault))
        outcome = f"{'dead, ' if fault.dead else ''}healthy after {trial.healed - trial.lifted:.1f} s"
        line = f"{fault.number:4} at {fault.begin:.1f}: {fault.kind} {fault.text}"
        print(f"{line}; {outcome if self._is_healthy else 'failed'}; load {os.getloadavg()[0]:.0f}", flush=True)
        if self._is_full:
            self._inspection.look_at_nodes()
            self._check_so_far()
            sleep_until(fault.end + _CALM_S)
        return self._is_healthy

    def _watch(self, trial: Trial) -> bool:
        """Lead the workloads through the phases of a fault. Return False if the cluster does not heal."""
        for workload in (*self._row.workloads, *trial.step.workloads):
            watch = workload.watch(trial)
            trial.watches[watch] = next(watch, None)
        trial.fault.begin = trial.began = time.monotonic()
        try:
            faults.ALL_KINDS[trial.step.kind](faults.Injector(trial, self._copies), **trial.step.options)
        except AssertionError as error:
            trial.broken(str(error))
        trial.lifted = min(trial.lifted, time.monotonic())
        trial.reach(Phase.REMOVED)
        sleep_until(trial.began + trial.step.watched_s)
        if self._is_full:
            time.sleep(1)  # a node needs a moment to notice that it was fenced
            if not self._wait_for(lambda: self._problems(trial), "did not heal"):
                return False
        else:
            self.cluster.wait_until_whole()
        trial.healed = time.monotonic()
        trial.reach(Phase.HEALED)
        trial.reach(Phase.JUDGED)
        return True

    def _start_nodes(self) -> None:
        if not self._is_full:
            self.cluster.start().wait_until_whole()
            return
        for node in self.cluster:
            node.launch()

        def is_healthy() -> bool:
            for node in self.cluster:
                assert node.running(), f"{node.name} has exited:\n{node.log()}"
            return not self.cluster.problems()

        within_s = 2 * START_S + self._store_mb
        eventually(is_healthy, within_s, "a healthy cluster", lambda: str(self.cluster.problems()), poll_s=0.3)

    # ---- the load of a full cluster

    @contextlib.contextmanager
    def _load(self) -> Iterator[None]:
        """Let the clients send during the block, and then find the verdict."""
        workloads = self._row.workloads
        classes = [f"{type(each).__module__}:{type(each).__name__}" for each in workloads if each.has_clients()]
        with self.cluster.clients.inside():
            self._process = spawn("load", self._directory, {**self._plan, "features": classes})
        with self._process as process, contextlib.closing(self._copies):
            for _ in range(COUNT if any(isinstance(each, Backends) for each in workloads) else 0):
                self._copies.start()
            assert process.stdin
            self._wait_for(self._unready_clients, "the clients did not start")
            self._inspection.read_logs()
            process.stdin.write(b"\n")
            time.sleep(_CALM_S)
            yield
            if self._is_healthy:
                self._wait_for(self._unseen_effects, "the load did not use all features")
            process.stdin.write(b"\n")
            self.verdict = self._final_verdict()

    def _wait_for(self, problems: Callable[[], list[str]], failure: str) -> bool:
        deadline = time.monotonic() + _HEAL_S
        while found := problems():
            assert self._process.poll() is None, (self._directory / "load.log").read_text()
            if time.monotonic() > deadline:
                self._stage.broken(f"{failure} within {_HEAL_S:.0f} s: {found}")
                return False
            time.sleep(0.3)
        return True

    def _problems(self, trial: Trial) -> list[str]:
        return self.cluster.problems() or self._unready_clients() or unused(self.run, trial.fault)

    def _unready_clients(self) -> list[str]:
        run = self.run.read(self._directory)
        attached = {(each.who, each.uri) for each in run.all("attached")}
        return [
            *([] if run.all("started") else ["the load is starting"]),
            *self._copies.absent(run),
            *(
                f"{who} is absent"
                for who in run.steady()
                if not any(c.end == math.inf for c in run.connections[who][-1:])
            ),
            *(f"{each.who} lacks {each.uri}" for each in run.all("wants") if (each.who, each.uri) not in attached),
        ]

    def _unseen_effects(self) -> list[str]:
        self._inspection.look_at_nodes()
        return unseen_effects(self.run.read(self._directory), self._row.workloads)

    def _check_so_far(self) -> None:
        run = self.run.read(self._directory)
        run.begin, run.end = self._checked_until, time.monotonic() - _ANSWER_S
        self._checked_until = run.end
        print_violations(run, check(run, self._row.workloads).violations)

    def _final_verdict(self) -> Verdict:
        """Wait until the last messages have arrived, and check the records up to then.

        Later records stay unread: a testament that became due a moment ago would count as lost.
        """
        run, deadline = self.run, time.monotonic() + _ANSWER_S
        run.begin, run.end = time.monotonic() - _ANSWER_S, math.inf
        former: list[Violation] | None = None
        while time.monotonic() < deadline:
            time.sleep(_CALM_S if former is None else 5)
            self._inspection.read_logs()
            violations = check(run.read(self._directory), self._row.workloads).violations
            if not violations or (violations == former and not any("answer" in each.text for each in violations)):
                break
            former = violations
        run.begin = -math.inf
        return check(run, self._row.workloads)


def print_violations(run: Run, violations: list[Violation]) -> None:
    """Print the first violation of each kind for each fault."""
    groups: dict[tuple[int, str], list[Violation]] = defaultdict(list)
    for each in sorted(violations):
        number = sum(fault.begin - _CALM_S / 2 <= each.at for fault in run.faults)
        groups[number, each.text[:90] if each.kind == "error" else each.kind].append(each)
    for (number, _), (first, *more) in groups.items():
        fault = f"fault {number} ({run.faults[number - 1].kind} {run.faults[number - 1].text})" if number else "start"
        count = f" (and {len(more)} more)" if more else ""
        print(f"VIOLATION {fault}, at {first.at:.1f}: {first.kind}: {first.text}{count}", flush=True)
