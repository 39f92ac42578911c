"""Workers: ordinary callees, models of the client packages, and ones that crash or hang."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.simulation.jobs.cluster import JobCluster, Queue
from tests.simulation.jobs.oracle import CANCELED, ERROR, LATER, LATER_S, NEVER, SUCCESS, Job, Oracle, Run
from tests.simulation.liveness.clients import RETRY_S, WampVisitor
from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.wire import ClientProtocol
from tests.support import wampclient as wamp

HEALTHY, CRASHING, HANGING = "healthy", "crashing", "hanging"
_ROLES = {"callee": {"features": {"call_canceling": True, "progressive_call_results": True, "x_job_run": True}}}
_ERRORS = {
    ERROR: ("work.error", ["the disk is full"]),
    NEVER: ("wampha.job.never", ["no such address"]),
    LATER: ("wampha.job.later", [LATER_S]),
    CANCELED: ("wamp.error.canceled", []),
}
_BEAT_S = 0.7  # between two progressive results, and two heartbeats
_UNREAD_S = 0.05  # a node that closes a connection may not have read what the worker sent in this time


class Traits(NamedTuple):
    behaviour: str
    concurrency: int | None
    can_join: bool  # a second call joins a running job, as in the client packages
    cancels: bool  # an INTERRUPT ends its handler


@dataclass(eq=False)
class _Handler:
    """A job at a worker: it waits for a slot, runs, or has ended."""

    job: Job
    ticket: list[str] | None  # the newest `x_job`
    deadline: float  # of its first call; the wait for a slot counts
    requests: list[int] = field(default_factory=list)  # its unanswered invocations in this session
    run: Run | None = None
    is_overdue: bool = False  # it takes no slot, and no call joins it


class FailingOver(WampVisitor):
    """A client that tries the nodes in turn, and notices a connection that a power failure has ended."""

    world: JobCluster

    def __init__(self, world: JobCluster, name: str) -> None:
        super().__init__(world, name, world.chance.choice(world.names))
        self._reactor.callLater(_BEAT_S, self._beat)

    def reconnect(self, after_s: float = 0.0) -> None:
        names = self.world.names
        self.node = names[(names.index(self.node) + 1) % len(names)]
        super().reconnect(after_s)

    def _beat(self) -> None:
        self._reactor.callLater(_BEAT_S, self._beat)
        socket = self._connection and self._connection.transport
        if socket and socket.open and not socket.peer.open:
            self.world.network.segment(socket, "probe")


class Worker(FailingOver):
    """A callee of one queue. Its handlers outlive its sessions."""

    def __init__(self, world: JobCluster, oracle: Oracle, name: str, queue: Queue, traits: Traits) -> None:
        super().__init__(world, name)
        self._active: list[_Handler] = []
        self._ended: dict[Job, _Handler] = {}  # -> its last handler
        self._oracle = oracle
        self._queue = queue
        self._traits = traits
        world.note(f"{name} is {traits}")

    def restart(self) -> None:
        """Forget all jobs, as a new process does."""
        self.reconnect(RETRY_S[1])
        self._active.clear()
        self._ended.clear()

    def reconnect(self, after_s: float = 0.0) -> None:
        if self.is_joined:
            self._on_session_lost()
        super().reconnect(after_s)

    def _on_session_lost(self) -> None:
        now = self.world.timeline.time
        self.world.note(f"{self.name} loses its session at {self.node}")
        for handler in (*self._active, *self._ended.values()):
            handler.requests.clear()
            if handler.run and handler.run.ended > now - _UNREAD_S:
                handler.run.lost_sessions.append((now, self.node))
                handler.run.returned = math.inf

    def _current(self) -> list[_Handler]:
        return [each for each in self._active if not each.is_overdue]

    # ---- messages

    def _opened(self, protocol: ClientProtocol) -> None:
        protocol.send([wamp.HELLO, REALM, {"roles": _ROLES}])

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self.world.note(f"{self.name} joins at {self.node}")
        for handler in (*self._active, *self._ended.values()):
            if handler.run:
                handler.run.returned = min(handler.run.returned, self.world.timeline.time)
        options: dict[str, Any] = {"invoke": "roundrobin"}
        if self._traits.concurrency:
            options["concurrency"] = self._traits.concurrency
        if self._traits.can_join:
            handlers = (*self._current(), *self._ended.values())
            options["_job_runs"] = [each.ticket for each in handlers if each.ticket]
        self.ask(wamp.REGISTER, options, self._queue.procedure)

    def _on_answer(self, request: tuple[float, str], message: list[Any]) -> None:
        if message[0] == wamp.ERROR:
            self.reconnect(RETRY_S[0])

    def _received(self, protocol: ClientProtocol, message: list[Any]) -> None:
        if protocol is self._connection and message[0] == wamp.INTERRUPT:
            self._on_interrupt(message[1], message[2])
        else:
            super()._received(protocol, message)

    def _on_invocation(self, protocol: ClientProtocol, message: list[Any]) -> None:
        _, request, _, details, (about, number) = message
        job = self._oracle.jobs[number]
        self._oracle.on_called(job, about["attempt"], self.name)
        ticket = details.get("x_job") if self._traits.can_join else None
        running = next((each for each in self._current() if each.job is job), None)
        if ticket and running:
            self.world.counts["joins"] += 1
            running.ticket = ticket
            running.requests.append(request)
        elif ticket and (answer := self._remembered_answer(job, ticket)):
            self.world.counts["joins"] += 1
            self._answer(request, answer)
        else:
            self._active.append(_Handler(job, ticket, self.world.timeline.time + job.queue.timeout_s, [request]))
            self._check_concurrency()
            self._start_handlers()

    def _remembered_answer(self, job: Job, ticket: list[str]) -> str | None:
        """Return a success of any attempt, or an error of the same attempt."""
        handler = self._ended.get(job)
        if handler is None or handler.ticket is None or handler.run is None:
            return None
        is_same_attempt = handler.ticket[1] == ticket[1]
        return handler.run.answer if handler.run.answer == SUCCESS or is_same_attempt else None

    def _check_concurrency(self) -> None:
        called = [each for each in self._current() if each.requests]
        if len(called) > (self._traits.concurrency or math.inf):
            self.world.violated("concurrency", f"{self.name} has unanswered calls for {len(called)} handlers")

    def _on_interrupt(self, request: int, options: dict[str, str]) -> None:
        if "x_job_run" in options:
            self._stop_replaced(options["x_job_run"])
        handler = next((each for each in self._active if request in each.requests), None)
        if handler is None:
            return
        self.world.note(f"{self.name} gets {options['mode']} for {handler.job}")
        if options["mode"] == "killnowait":  # the call is over, and needs no answer
            handler.requests.remove(request)
        if options["reason"] == "wamp.error.timeout":
            handler.is_overdue = True
        if handler.run is None:
            handler.job.unstarted_timeouts += 1
            self._active.remove(handler)
            for each in handler.requests:
                self._answer(each, CANCELED)
        self._cancel(handler)
        self._start_handlers()

    def _stop_replaced(self, run: str) -> None:
        for handler in self._current():
            if handler.ticket and handler.ticket[1] == run and not handler.requests:
                self.world.counts["replaced runs"] += 1
                self._cancel(handler)

    def _cancel(self, handler: _Handler) -> None:
        if handler.run is not None and self._traits.cancels:
            handler.run.answer = CANCELED
            self._end(handler)

    def _answer(self, request: int, answer: str) -> None:
        if answer == SUCCESS:
            self._connection.send([wamp.YIELD, request, {}])
        else:
            self._connection.send([wamp.ERROR, wamp.INVOCATION, request, {}, *_ERRORS[answer]])

    # ---- handlers

    def _start_handlers(self) -> None:
        """Start the waiting handlers. Only the packages count those of former sessions against `concurrency`."""
        slots = self._traits.concurrency if self._traits.can_join else None
        for handler in self._current()[:slots]:
            if handler.run is None:
                self._start(handler)

    def _start(self, handler: _Handler) -> None:
        job = handler.job
        now = self.world.timeline.time
        answer = ERROR
        if self._traits.behaviour == HEALTHY:
            answer = job.answers[min(job.healthy_runs, len(job.answers) - 1)]
            job.healthy_runs += 1
        handler.run = Run(self.name, self._traits.can_join, now, answer, deadline=handler.deadline)
        self._oracle.on_started(job, handler.run)
        if self._traits.behaviour != HANGING:
            self._reactor.callLater(job.seconds if self._traits.behaviour == HEALTHY else 0.0, self._end, handler)

    def _beat(self) -> None:
        super()._beat()
        for handler in self._active if self._traits.behaviour == HEALTHY else ():
            if handler.job.reports_progress and handler.run and handler.requests:
                self._connection.send([wamp.YIELD, handler.requests[-1], {"progress": True}])
                self._extend(handler.run, handler.job)

    def _extend(self, run: Run, job: Job) -> None:
        now = self.world.timeline.time
        if now < run.deadline:
            run.deadline = now + job.queue.timeout_s

    def _end(self, handler: _Handler) -> None:
        if handler not in self._active or handler.run is None:
            return
        self._active.remove(handler)
        self._ended[handler.job] = handler
        handler.run.ended = self.world.timeline.time
        self.world.note(f"{self.name} ends {handler.job}: {handler.run.answer}")
        for request in handler.requests:
            self._answer(request, handler.run.answer)
        handler.requests.clear()
        self._start_handlers()
