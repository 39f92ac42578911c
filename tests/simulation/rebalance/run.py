"""Rebalance a busy application, cause one fault during the run, and check what the application has seen."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import NamedTuple

from tests.simulation.moves.application import PARTS, Backend, User
from tests.simulation.moves.cluster import STEPS
from tests.simulation.rebalance.cluster import BalancedCluster
from wampha.admin.actions.rebalance.report import ABORTED, EVEN

HARMLESS = ("none", "rival", "cancel", "drain", "stop")
FAULTS = (*HARMLESS, "kill", "freeze", "reset")
USERS = 8
FREEZE_S = 8.0  # the cluster declares the node dead meanwhile
CALM_S = 40.0
REQUEST_S = 2.5  # a stream, and the pauses of its caller and its callee; a timeout of a move takes longer


class Case(NamedTuple):
    fault: str
    role: str  # of the node that it hits


CASES = [Case(*each) for each in itertools.product(FAULTS, ("giver", "taker", "coordinator"))]


class Caller(User):
    """A user with short requests, because a session with a long one stays."""

    async def _working(self) -> None:
        self.request("publish")
        self.request("publish")  # the backend is slow for the request with the number 1
        while self.is_busy:
            self.request(self.world.chance.choices(("call", "publish", "stream"), (10, 6, 1))[0])
            await self.sleep(self.world.chance.uniform(0.1, 0.9))


class Trial:
    """All clients begin on one of three nodes. Another node coordinates the run."""

    def __init__(self, world: BalancedCluster, case: Case) -> None:
        self._world = world
        self._fault = case.fault
        nodes = dict(zip(("giver", "taker", "coordinator"), world.chance.sample(world.names, 3), strict=True))
        self._victim = nodes[case.role]
        self._coordinator = nodes["coordinator"]
        self._rival = nodes["giver"]
        (self._backend,) = world.connect(1, nodes["giver"], Backend)
        self._users = world.connect(USERS, nodes["giver"], Caller)
        self._backend.process.enter(self._backend.serve, 20, "single")
        for user in self._users:
            user.process.enter(user.subscribe)
        world.run(0.5)
        self._first_ids = world.session_ids()
        self._exposed: set[int | None] = set()  # sessions that were on the failed node, or were migrating to it

    def play(self) -> None:
        world = self._world
        for user in self._users:
            user.process.enter(user.work)
        world.run(0.3)
        run = world.begin(self._coordinator)
        step = world.chance.choice([each for each in STEPS if each != "flush"])
        assert world.run(10, lambda: any(taken == step for taken, _ in world.steps)), f"no move has reached {step}"
        world.run(world.chance.choice((0, 0.002, 0.03)))
        self._cause_fault(run)
        if self._victim != self._coordinator or self._fault not in ("stop", "kill"):
            report = world.result(run, self._coordinator)
            world.counts[report.outcome] += 1
            assert report.message
        world.run(1)
        for user in self._users:
            user.is_busy = False
        self._await_calm()
        self._check_later_runs()

    def _cause_fault(self, run: str) -> None:
        world = self._world
        host = world.hosts[self._victim]
        world.note(f"fault: {self._fault} {self._victim}")
        if self._fault in ("kill", "freeze"):
            manager = host.node.router.session_manager
            for session in self._first_ids.values():
                is_migrating = manager.resumes.is_arriving(session) or session in manager.moves._moves
                if session in manager.sessions or is_migrating:
                    self._exposed.add(session)
        faults = {
            "none": lambda: None,
            "rival": lambda: world.rebalance(self._rival),
            "cancel": lambda: world.request(self._coordinator, "POST", "/rebalance-stop", run=run),
            "drain": lambda: host.process.enter(host.node.set_drained, True),
            "stop": host.stop,
            "kill": lambda: world.kill(self._victim),
            "freeze": self._freeze,
            "reset": self._reset_links,
        }
        faults[self._fault]()

    def _freeze(self) -> None:
        self._world.pause(self._victim)
        self._world.run(FREEZE_S)
        self._world.wake(self._victim)

    def _reset_links(self) -> None:
        for other in self._world.names:
            if other != self._victim:
                self._world.network.reset_between(self._victim, other)

    def _await_calm(self) -> None:
        deadline = self._world.timeline.time + CALM_S
        while not self._is_calm():
            assert self._world.timeline.time < deadline, "a request or a move has not ended, or a session is left over"
            self._world.run(0.25)
        self._world.run(0.3)

    def _is_calm(self) -> bool:
        world = self._world
        sessions: list[int] = []
        for host in world.running:
            manager = host.node.router.session_manager
            sessions += manager.sessions
            if any(manager.moves.status().values()) or (manager.drained and manager.sessions):
                return False
            if not host.serves() or len(host.node.ledger.tables.up) != len(world.running):
                return False
        have_ended = all(request.ended_at for user in self._users for request in user.requests)
        return have_ended and sorted(sessions) == sorted(each or 0 for each in world.session_ids().values())

    def _check_later_runs(self) -> None:
        node = self._world.running[0].name
        report = self._world.rebalance(node)
        assert report.outcome != ABORTED, report
        if all(each.obstacle != "slow" for each in report.processes):
            assert report.outcome == EVEN, report
            assert self._world.rebalance(node).offers == 0

    def violations(self) -> Iterator[str]:
        for name, session in self._world.session_ids().items():
            if session == self._first_ids[name]:
                self._world.counts["sessions kept"] += 1
            elif self._first_ids[name] not in self._exposed:
                yield f"the session of {name} has ended"
        for user in self._users:
            sequences = [[number for name, number in runs if name == user.name] for runs in self._backend.runs.values()]
            for numbers in (*sequences, *user.events.values()):
                if numbers != sorted(set(numbers)):
                    yield f"calls or events of {user.name} came twice or out of order: {numbers}"
            self._world.counts["requests"] += len(user.requests)
            if self._fault in HARMLESS:
                yield from self._losses_of(user)

    def _losses_of(self, user: User) -> Iterator[str]:
        for request in user.requests:
            if request.kind == "stream":
                is_complete = request.parts == list(range(PARTS))
            else:
                is_complete = all(request.name in each.seen for each in self._users)
            if request.error or request.is_early or not is_complete:
                yield f"{request} has failed, or its events or parts are missing or late"
            if request.ended_at - request.sent_at > REQUEST_S:
                yield f"{request} has taken too long"


def run_rebalance(seed: int) -> BalancedCluster:
    """Run a seed, and return its closed world. Consecutive seeds go through all of `CASES`."""
    case = CASES[seed % len(CASES)]
    with BalancedCluster(seed) as world:
        try:
            trial = Trial(world, case)
            trial.play()
            for violation in trial.violations():
                world.violated("rebalance", f"{case}: {violation}")
        except AssertionError as error:
            world.violated("liveness", f"{case}: {error}")
    return world
