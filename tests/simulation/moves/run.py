"""Stop a node, cause one fault at one step of a session's move, and check what the application has seen."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from typing import NamedTuple

from tests.simulation.moves.application import PARTS, Backend, Request, User, topic_of
from tests.simulation.moves.cluster import ORDERED, STEPS, MovingCluster
from tests.simulation.nodes.client import REALM
from wampha.state.tables import Registration, Tables
from wampha_client import WampError

HARMLESS = ("none", "drain new")
FAULTS = (*HARMLESS, "kill old", "kill new", "cut old", "cut new")
LAG_S = (0.07, 0.08)  # between the new and the third node, in some seeds; more than a client's round trip
RECONNECT_S = 1.5  # after a fault, until a client has noticed it and is back
DEADLINE_S = 25.0


class Case(NamedTuple):
    fault: str
    step: str
    mover: str


CASES = [Case(*each) for each in itertools.product(FAULTS, STEPS, ("backend", "user"))]


class Trial:
    """The backend and one user are on the node that stops. A witness is on the third node."""

    def __init__(self, world: MovingCluster, case: Case) -> None:
        self._world = world
        self._case = case
        self._is_harmless = case.fault in HARMLESS
        self._fault_at = 0.0
        world.start_all()
        world.until_serving()
        nodes = world.chance.sample(world.voters, 3)
        if world.names != world.voters:
            nodes[1] = world.names[-1]
        self._old, self._new, third = nodes
        self._backend = Backend(world, "backend", nodes)
        user_nodes = nodes if case.mover == "user" else [self._old, third, self._new]
        self._users = [User(world, "user", user_nodes), User(world, "witness", nodes[::-1])]
        self._machines = {each.name: each for each in (self._backend, *self._users)}
        self._concurrency = world.chance.choice((2, 3, 10))
        invoke = world.chance.choice(("single", "roundrobin"))
        self._backend.process.enter(self._backend.serve, self._concurrency, invoke)
        for user in self._users:
            user.process.enter(user.subscribe)
        world.run(0.6)
        self._first_ids = self._session_ids()
        if world.chance.random() < 0.3:
            world.network.path(self._new, third).delay_s = LAG_S
            world.network.path(third, self._new).delay_s = LAG_S

    def _session_ids(self) -> dict[str, int | None]:
        return {name: each.client.session and each.client.session.id for name, each in self._machines.items()}

    def play(self) -> None:
        world = self._world
        for user in self._users:
            user.process.enter(user.work)
        world.run(0.2)
        old = world.hosts[self._old]
        old.stop()
        deadline = world.timeline.time + DEADLINE_S
        step = (self._case.step, self._first_ids[self._case.mover])
        assert world.run(5, lambda: step in world.steps), "the move has not reached the step"
        world.run(world.chance.choice((0, 0, 0.002, 0.03)))
        self._cause_fault()
        world.run(0.8)
        for user in self._users:
            user.is_busy = False
        assert self._run_until(deadline - world.timeline.time, lambda: not old.process.alive), "the stop is late"
        assert self._run_until(DEADLINE_S, self._is_calm), "a request has not ended, or a session is left over"
        for user in self._users:
            user.process.enter(user.request, "call")
        assert self._run_until(5, self._is_calm), "the backend does not answer"
        world.run(0.3)  # for the last events

    def _run_until(self, seconds: float, condition: Callable[[], bool]) -> bool:
        for _ in range(int(seconds / 0.1)):
            self._world.run(0.1)
            if condition():
                return True
        return False

    def _cause_fault(self) -> None:
        world = self._world
        action, _, place = self._case.fault.partition(" ")
        node = self._old if place == "old" else self._new
        host = world.hosts[node]
        self._fault_at = world.timeline.time
        world.note(f"fault: {self._case}")
        if action == "cut":
            world.network.reset_between(self._case.mover, node)
        elif action == "drain":
            host.process.enter(host.node.lifecycle.drain_clients, host.node.settings.node.drain)
        elif action == "kill":
            world.kill(node)

    def _is_calm(self) -> bool:
        """Return True if all requests have ended, and the nodes list exactly the clients' sessions and procedures."""
        ids = self._session_ids()
        for host in self._world.running:
            tables = host.node.ledger.tables
            callees = [callee.session for _, row in self._rows(tables) for callee in row.callees]
            if not host.serves() or set(tables.session_table.within(REALM)) != set(ids.values()):
                return False
            if callees != [ids["backend"]] * 2:
                return False
        return self._backend.is_idle and all(request.ended_at for user in self._users for request in user.requests)

    @staticmethod
    def _rows(tables: Tables) -> list[tuple[str, Registration]]:
        return [each for member in tables.up for each in tables.registrations_of(member)]

    # ---- the checks

    def _is_unnoticed(self) -> bool:
        """Return True if all sessions must move. A drain may close a new connection before its HELLO arrives."""
        have_arrived = all(("hello", self._first_ids[name]) in self._world.steps for name in ("backend", "user"))
        return self._case.fault == "none" or (self._is_harmless and have_arrived)

    def violations(self) -> Iterator[str]:
        backend = self._backend
        table = self._world.running[0].node.ledger.tables.session_table
        for name, session in sorted(self._session_ids().items() & self._first_ids.items()):
            self._world.counts["sessions kept"] += 1
            if not table.testaments(session).destroyed:
                yield f"the session of {name} continues without its testament"
        if self._is_unnoticed() and self._session_ids() != self._first_ids:
            yield "a session has ended"
        if self._is_harmless and backend.most_calls > self._concurrency:
            yield f"the backend has run {backend.most_calls} calls at once"
        for user in self._users:
            for kind, runs in backend.runs.items():
                numbers = [number for name, number in runs if name == user.name]
                if numbers != sorted(set(numbers)):
                    yield f"the {kind}s of {user.name} have run twice or out of order: {numbers}"
            for (topic, publisher), numbers in user.events.items():
                if numbers != sorted(set(numbers)):
                    yield f"{user.name} has got {publisher}'s events on {topic} twice or out of order: {numbers}"
            for request in user.requests:
                self._world.counts["failed" if request.error else "requests"] += 1
                if problem := self._problem_of(request):
                    yield f"{request}: {problem}"

    def _problem_of(self, request: Request) -> str | None:
        if request.parts != list(range(len(request.parts))):
            return "the stream has a hole"
        if request.error is not None:
            return self._problem_of_failure(request, request.error)
        if request.kind == "stream":
            return None if len(request.parts) == PARTS else "the stream is cut off silently"
        if self._is_unnoticed() and request.is_early:
            return "the result has overtaken its event"
        is_stored = request.kind == "publish" and topic_of(request.name[1]) == ORDERED
        is_missed = any(request.name not in user.seen for user in self._users)
        return "its event is missing" if is_missed and (self._is_unnoticed() or is_stored) else None

    def _problem_of_failure(self, request: Request, error: WampError) -> str | None:
        """Accept only the failures that the loss of a node or connection causes without a move (G8b, G8c, G8f)."""
        if self._is_harmless or request.ended_at < self._fault_at or request.sent_at > self._fault_at + RECONNECT_S:
            return "no fault explains the failure"
        has_run = request.name in self._backend.runs.get(request.kind, self._users[1].seen)
        if has_run and not error.may_have_run:
            return "the error denies that it has run"
        is_cut = self._case.fault.startswith("cut")
        if is_cut and self._case.mover == "user" and request.name[0] != "user":
            return "another user's connection was cut"
        is_gone = is_cut and self._case.mover == "backend" and not error.may_have_run
        return None if is_gone or error.kwargs.get("outcome") == "unknown" else f"a crash causes no {error.uri}"


def run_moves(seed: int) -> MovingCluster:
    """Run a seed, and return its closed world. Consecutive seeds go through all of `CASES`."""
    case = CASES[seed % len(CASES)]
    observers = 1 if case.fault == "kill new" else 0  # the new node; a second lost voter would end the quorum
    with MovingCluster(seed, observers) as world:
        try:
            trial = Trial(world, case)
            trial.play()
            for violation in trial.violations():
                world.violated("moves", f"{case}: {violation}")
        except AssertionError as error:
            world.violated("liveness", f"{case}: {error}")
    return world
