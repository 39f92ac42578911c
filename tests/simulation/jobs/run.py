"""Run one seed: jobs flow among faults, reloads and deletions. Then the faults end, and every job must end."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from tests.simulation.jobs.cluster import RIGHT, File, JobCluster, draw_queues
from tests.simulation.jobs.load import Load
from tests.simulation.jobs.oracle import Job, Oracle, Scope
from tests.simulation.nodes import faults
from tests.simulation.nodes.client import REALM
from wampha.state.commands import FAILED_JOBS, JOBS, MoveJobs

if TYPE_CHECKING:
    from tests.simulation.nodes.run import Setting

RECOVERY_S = 40.0
END_S = 60.0  # enough for all attempts of a long job, of which a hanging worker gets some
_SHARE_OF_SECONDS = 0.6
_SHARE_OF_RATE = 0.075  # of a plain run's operations, because each job takes the log twice
_COMMANDS_PER_S = 0.8
_STEP_S = 0.25
_SCOPES = (Scope.PLANNED, Scope.EVERYTHING, Scope.CRASHES, Scope.EVERYTHING, Scope.PLANNED)  # in turn, by the seed
_OF_WORKERS = ("worker_reconnects", "worker_restarts", "client_stops", "client_cut")
_KINDS = {
    Scope.PLANNED: ("stop_next",),
    Scope.CRASHES: ("kill_next", "kill_next", "stop_next", "worker_reconnects"),
    Scope.EVERYTHING: (*faults.LINKS, *faults.PROCESSES, *faults.RESTARTS, *faults.DISASTERS, *_OF_WORKERS),
}


class JobFaults(faults.Faults):
    """The random faults, those of workers, and stops and kills that leave the other nodes alone."""

    world: JobCluster
    load: Load

    def _next_node(self) -> str | None:
        """Return a node to stop or kill, mostly the dispatching one. Return None until all nodes are ready."""
        world = self.world
        if not world.is_whole():
            return None
        dispatcher = world.dispatcher()
        return dispatcher if dispatcher and self._chance.random() < 0.5 else self._chance.choice(world.names)

    def _stop_next(self) -> None:
        if name := self._next_node():
            self.world.hosts[name].stop()
            self._start_when_gone(name)

    def _start_when_gone(self, name: str) -> None:
        if self.world.hosts[name].gone:
            self.world.start(name, certified=True)
        else:
            self._begin("leave", 1.0, partial(self._start_when_gone, name), nodes=[name])

    def _kill_next(self) -> None:
        if name := self._next_node():
            self.world.kill(name)
            start = partial(self.world.start, name, certified=self._chance.random() < 0.5)
            self._begin("kill", self._chance.uniform(0.05, 3.3), start, nodes=[name])

    def _worker_reconnects(self) -> None:
        worker = self._chance.choice(self.load.clients)
        worker.process.enter(worker.reconnect, self._between(0.05, 1.0))
        self._begin("kill", 0.0, clients=[worker.name])

    def _worker_restarts(self) -> None:
        worker = self._chance.choice(self.load.clients)
        worker.process.enter(worker.restart)
        self._begin("kill", 0.0, clients=[worker.name])


class Operator:
    """Deletes and repeats single jobs, and gives nodes files with mistakes, while it `is_active`."""

    def __init__(self, world: JobCluster, oracle: Oracle, outdated_node: str) -> None:
        """Only the file of `outdated_node` may lack a queue."""
        self._world = world
        self._oracle = oracle
        self._chance = world.chance
        self._outdated_node = outdated_node
        self.is_active = True
        self._next()

    def _next(self) -> None:
        if self.is_active:
            self._chance.choice((self._delete, self._delete, self._repeat, self._reload))()
            self._world.timeline.after(self._chance.expovariate(_COMMANDS_PER_S), self._next)

    def _delete(self) -> None:
        """Delete a job, preferably one that the dispatcher already knows."""
        waiting = list(self._oracle.waiting)
        if known := [job for job in waiting if job.runs or job.delay_s] or waiting:
            job = self._chance.choice(known)
            job.may_be_deleted = True
            self._move(job, JOBS, "")

    def _repeat(self) -> None:
        if self._oracle.failed:
            self._move(self._chance.choice(list(self._oracle.failed)), FAILED_JOBS, JOBS)

    def _move(self, job: Job, source: str, target: str) -> None:
        """Propose the log entry of `wampha jobs` at any node."""
        world = self._world
        host = world.hosts[self._chance.choice(world.names)]
        stored = (self._oracle.waiting if source == JOBS else self._oracle.failed)[job]
        rows = ((*stored.order, stored.event.publication, ""),)

        def propose() -> None:
            if host.serves():
                ledger = host.node.ledger
                world.note(f"the operator {'repeats' if target else 'deletes'} {job} at {host.name}")
                ledger.propose(
                    MoveJobs(ledger.incarnation, REALM, job.queue.name, source, target, rows), lambda _: None
                )

        host.process.enter(propose)

    def _reload(self) -> None:
        """Give all nodes a file with or without a misspelled `call`, or let the outdated node lack a queue."""
        world = self._world
        queue = self._chance.choice(world.queues).name
        if self._outdated_node and self._chance.random() < 0.5:
            world.give(self._outdated_node, File(lacking=queue))
            return
        is_right = all(file == RIGHT for file in world.files.values())
        for name in world.names:
            world.give(name, File(misspelled=queue) if is_right and self._chance.random() < 0.7 else RIGHT)


def run_jobs(seed: int, setting: Setting) -> JobCluster:
    """Run a seed, and return its closed world with the violations."""
    draw = Random(f"jobs {seed}")
    scope = _SCOPES[seed % len(_SCOPES)] if setting.kinds == faults.EVERYTHING else Scope.EVERYTHING
    chosen = setting
    if scope is not Scope.EVERYTHING:
        chosen = replace(setting, kinds=_KINDS[scope], faults=2 * setting.faults)
    elif setting.kinds == faults.EVERYTHING:
        kinds = draw.sample(_KINDS[scope], draw.randint(2, len(_KINDS[scope])))
        chosen = replace(setting, kinds=tuple(kinds), faults=setting.faults * draw.choice((0.4, 0.8, 1.4)))
    is_small = draw.random() < 0.4 if setting.small is None else setting.small
    observers = setting.observers if draw.random() < 0.25 else 0
    with JobCluster(seed, draw_queues(draw), voters=setting.voters, observers=observers) as world:
        if is_small:
            world.options = replace(world.options, log_entries_max=60)
        world.note(f"{scope.value}: {world.queues}")
        try:
            _play(world, scope, chosen)
        except AssertionError as error:
            if not world.violations:
                world.violated("liveness", str(error))
    return world


def _play(world: JobCluster, scope: Scope, setting: Setting) -> None:
    oracle = Oracle(world, scope)
    world.start_all(certified=True)
    _wait(world, world.is_whole, RECOVERY_S, lambda: "the start")
    load = Load(world, oracle, setting.rate * _SHARE_OF_RATE)
    if scope is Scope.EVERYTHING and world.chance.random() < 0.4:
        load.outdated_node = world.chance.choice(world.names)
    operator = Operator(world, oracle, load.outdated_node)
    world.run(1.0)
    injected = JobFaults(world, load, kinds=setting.kinds, rate=setting.faults)
    world.run(setting.seconds * _SHARE_OF_SECONDS, lambda: bool(world.violations))
    load.is_active = operator.is_active = False
    injected.heal()
    world.note("calm")
    _wait(world, world.is_whole, RECOVERY_S, lambda: "all nodes to serve")
    for name in world.names:
        if world.files[name] != RIGHT:
            world.give(name, RIGHT)
    _wait(world, lambda: not oracle.waiting, END_S, lambda: f"the end of {', '.join(map(str, oracle.waiting))}")
    oracle.check_acknowledged()
    world.check()


def _wait(world: JobCluster, is_done: Callable[[], bool], seconds: float, what: Callable[[], str]) -> None:
    for _ in range(round(seconds / _STEP_S)):
        world.run(_STEP_S)
        if is_done():
            return
    raise AssertionError(f"waited {seconds} s for {what()}")
