"""Three copies of a backend, a caller at each member, and the part of a trial that checks their calls."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from tests.simulation.liveness.clients import WampVisitor
from tests.simulation.liveness.cluster import Cluster
from tests.simulation.nodes.client import ERROR
from tests.simulation.nodes.wire import ClientProtocol

SHARED, QUEUED = "pool.shared", "pool.queued"
ANSWER_S = 5.0
TURN_S = 0.6  # more for each queued call: its work, and a round trip over a distant detour
_OPTIONS = {SHARED: {"invoke": "roundrobin"}, QUEUED: {"invoke": "roundrobin", "concurrency": 1}}
_WORK_S = 0.05
_CALL_EVERY_S = 1.0
_GREEDY_CALLS = 3
_CALL, _RESULT = 48, 50
Findings = Callable[[], Iterable[tuple[str, str]]]  # yields (rule, sentence) for each thing that is still wrong


@dataclass
class Job:
    """A call."""

    caller: Caller
    procedure: str
    is_long: bool  # it runs until the trial ends it
    may_return: bool  # when it was made, a member did not serve
    copy: Copy | None = None
    answer: str = ""  # "result", or an error
    finish: Callable[[], None] | None = None

    @property
    def is_overtaken(self) -> bool:
        """Return True if a later call of the same caller and procedure has started."""
        later = itertools.takewhile(lambda job: job is not self, reversed(self.caller.calls.values()))
        return any(job.copy and job.procedure == self.procedure for job in later)

    def release(self) -> None:
        """Let a long call end, now or as soon as it starts."""
        if self.is_long and self.finish:
            self.finish()
        self.is_long = False


class Copy(WampVisitor):
    def __init__(self, world: Cluster, name: str, node: str, jobs: list[Job]) -> None:
        super().__init__(world, name, node)
        self._jobs = jobs

    @property
    def is_ready(self) -> bool:
        """Return True if the copy has registered, and its node has kept the connection."""
        return self.is_joined and not self.pending and self._connection.transport.peer.open

    def freeze(self) -> None:
        """Stop the process. If its session has ended, let it register first; the next call then stops it."""
        if self.is_ready:
            self.process.stop()
        elif self.process.stopped:
            self.process.wake()
            self.reconnect()

    def ask(self, code: int, options: dict[str, Any], uri: str, *rest: Any) -> None:
        super().ask(code, _OPTIONS[uri], uri)

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        for procedure in _OPTIONS:
            self.ask(64, {}, procedure)
        self._check_connection(self.joins)

    def _check_connection(self, joins: int) -> None:
        """Notice a node that has lost power, as a heartbeat does."""
        if joins == self.joins and self.is_joined:
            self._reactor.callLater(2.0, self._check_connection, joins)
            if not self._connection.transport.peer.open:
                self.reconnect()

    def _on_invocation(self, protocol: ClientProtocol, message: list[Any]) -> None:
        job = self._jobs[message[4][0]]
        if job.copy:
            self.world.violated("once", f"a call of {job.caller.name} ran at {job.copy.name} and at {self.name}")
        job.copy, job.finish = self, lambda: self._reactor.callLater(_WORK_S, protocol.send, [70, message[1], {}])
        if not job.is_long:
            job.finish()


class Caller(WampVisitor):
    def __init__(self, world: Cluster, node: str, jobs: list[Job]) -> None:
        super().__init__(world, f"caller-{node}", node)
        self.calls: dict[int, Job] = {}  # request id -> call, in this session
        self.is_greedy = False  # it follows each answered queued call with a new one
        self._jobs = jobs
        self._procedures = itertools.cycle((SHARED, SHARED, QUEUED))
        self._reactor.callLater(world.chance.uniform(0.0, 3 * _CALL_EVERY_S), self._tick)

    def call(self, procedure: str, *, is_long: bool = False) -> Job:
        may_return = any(host.process.alive and not host.serves() for host in self.world.hosts.values())
        self._jobs.append(job := Job(self, procedure, is_long, may_return))
        if self.is_joined:
            self.ask(_CALL, {}, procedure, [len(self._jobs) - 1])
            self.calls[self._request] = job
        return job

    def _tick(self) -> None:
        self._reactor.callLater(_CALL_EVERY_S, self._tick)
        self.call(next(self._procedures))

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self.calls.clear()

    def _received(self, protocol: ClientProtocol, message: list[Any]) -> None:
        super()._received(protocol, message)
        if protocol is self._connection and message[0] in (_RESULT, ERROR):
            request, answer = (message[2], message[4]) if message[0] == ERROR else (message[1], "result")
            job = self.calls[request]
            if job.answer:
                self.world.violated("once", f"{self.name} got {answer} after {job.answer} for the same call")
            job.answer = answer
            if self.is_greedy and (job.procedure, answer) == (QUEUED, "result"):
                self.call(QUEUED)


class Backends:
    """The copies and their callers. The first copy is in the core, and never freezes."""

    def __init__(self, world: Cluster, core: list[str], frozen: list[str]) -> None:
        """`frozen` has the members at which a copy will freeze."""
        jobs: list[Job] = []
        places = [world.chance.choice(core), *frozen, *world.chance.sample(world.names, max(0, 2 - len(frozen)))]
        self.copies = [Copy(world, f"copy{number}", place, jobs) for number, place in enumerate(places)]
        self.callers = [Caller(world, name, jobs) for name in world.names]
        self._victims = self.copies[1 : 1 + len(frozen)]

    def set_frozen(self, members: set[str]) -> None:
        for copy in self._victims:
            if copy.node in members:
                copy.freeze()
            elif copy.process.stopped:
                copy.process.wake()


class BackendTrial:
    """The checks for `callers`, which reach all of `copies`. `wait` runs until its findings are gone, or raises."""

    def __init__(
        self, world: Cluster, copies: list[Copy], callers: list[Caller], wait: Callable[[float, Findings], None]
    ) -> None:
        self._world, self._copies, self._callers, self._wait = world, copies, callers, wait
        self._awake = [copy for copy in copies if not copy.process.stopped]

    def run(self, *, is_slow: bool) -> None:
        """With `is_slow`, an overtaken call may wait for one particular copy, as docs/reference/calls.md says."""
        if not self._callers:
            return
        self._share()
        self._finish_earlier_calls()
        self._queue(is_slow)

    def unready(self, frozen: set[str]) -> Iterator[tuple[str, str]]:
        for client in (*self._copies, *self._callers):
            if not client.is_ready:
                yield "answer", f"{client.name} has no session at {client.node}, or has not registered"
        running = {copy.node for copy in self._copies} - {copy.node for copy in self._copies if copy.process.stopped}
        for member in sorted(frozen & running):
            yield "frozen", f"the copy at {member} has a new session, and is not frozen yet"

    def _share(self) -> None:
        """Each caller's calls must reach every copy that runs, and no frozen one."""
        jobs = [caller.call(SHARED) for caller in self._callers for _ in range(2 * len(self._copies))]
        self._wait(ANSWER_S, lambda: _unanswered("answer" if self._awake == self._copies else "frozen", jobs))
        used = {(job.caller, job.copy) for job in jobs}
        unused = [pair for pair in itertools.product(self._callers, self._awake) if pair not in used]
        self._wait(0.0, lambda: [("avoided", f"the calls of {one.name} avoid {two.name}") for one, two in unused])

    def _finish_earlier_calls(self) -> None:
        """A frozen copy may keep its shared calls, but only one queued call.

        It may also keep a call that a suspended node returned after later ones had started elsewhere (rule 243).
        """
        frozen = len(self._copies) - len(self._awake)
        jobs = [job for caller in self._callers for job in caller.calls.values() if not job.answer]

        def stuck() -> Iterator[tuple[str, str]]:
            left = [job for job in jobs if not job.answer and (job.procedure == QUEUED or not frozen)]
            left = [job for job in left if not (frozen and job.may_return and job.is_overtaken and not job.copy)]
            return _unanswered("stuck", left if len(left) > frozen else [])

        self._wait(ANSWER_S, stuck)

    def _queue(self, is_slow: bool) -> None:
        """Occupy all copies, queue a call at each member, and free one copy. Its nearest caller keeps calling."""
        chance = self._world.chance
        first, free = chance.choice(self._callers), chance.choice(self._awake)
        greedy = next((caller for caller in self._callers if caller.node == free.node), first)
        long = [first.call(QUEUED, is_long=True) for _ in self._awake]

        def idle() -> Iterator[tuple[str, str]]:
            for copy in self._awake:
                if all(job.copy is not copy for job in long):
                    yield "queue", f"{copy.name} at {copy.node} is idle, but gets no call of {first.name}"

        def starved() -> Iterator[tuple[str, str]]:
            due = [job for job in jobs if not (is_slow and job.is_overtaken)]
            return _unanswered("queue", due, f", although {free.name} at {free.node} takes calls")

        try:
            self._wait(ANSWER_S, idle)
            greedy.is_greedy = True
            jobs = [greedy.call(QUEUED) for _ in range(_GREEDY_CALLS)]
            jobs += [caller.call(QUEUED) for caller in self._callers]
            self._world.run(chance.uniform(0.0, TURN_S))
            next(job for job in long if job.copy is free).release()
            self._wait(ANSWER_S + TURN_S * len(jobs), starved)
        finally:
            greedy.is_greedy = False
            for job in long:
                job.release()
        self._wait(ANSWER_S, lambda: _unanswered("queue", long + jobs))


def _unanswered(rule: str, jobs: list[Job], remark: str = "") -> Iterator[tuple[str, str]]:
    for job in jobs:
        if job.answer != "result":
            yield rule, f"{job.caller.name} got {job.answer or 'no answer'} for {job.procedure}{remark}"
