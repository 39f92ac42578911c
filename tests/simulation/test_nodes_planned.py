"""A planned stop, or a pause beside a healthy backend, fails no call that has not begun (protocol rules 122, 127)."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest

from tests.checkers.history import OK, SINGLE, Invocation, Operation
from tests.simulation.marks import RECORDED
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.world import World
from wampha.routing.rpc import call_router
from wampha.routing.rpc.waiting.failover import Failovers
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.rpc.waiting.for_failover import CallDelays

BEAT_S = 0.04
FAR_S = (0.12, 0.13)


@dataclass(frozen=True)
class Case:
    """A fault of the first backend's node. The other nodes have callers, and a second backend if `shared` is set."""

    fault: str = "stop"  # or "drain", "pause", or "replace" by a backend on another node
    pause_s: float = 3.0
    hits_leader: bool = False
    shared: bool = False
    far: str = ""  # the node that is 250 ms from the others: "home" or "other"
    concurrency: int = 0
    one_queue: bool = True
    work_s: float = 0.02
    first_work_s: float = 0.0  # of one call that is running when the fault begins
    answer_s: float = 2.0
    deadline_s: float = 25.0  # with 10 s, running calls get only `answer_s`
    wait_s: float = 10.0
    away_s: float = 0.0  # between the backend's next login and its first REGISTER
    seconds: float = 3.0  # of calls after the fault has begun

    @property
    def procedures(self) -> tuple[str, ...]:
        """Each registration has its own queue for `concurrency`, so the order holds only within a procedure then."""
        return ("p.a",) if self.concurrency else ("p.a", "p.b")


class PlannedWorld(World):
    case = Case()

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["node"]["drain"] = {"answer_s": self.case.answer_s, "deadline_s": self.case.deadline_s}
        entries = [] if self.case.one_queue else [{"uri": "p.a", "one_queue": False}]
        given["realms"][0].update(call_queue_max=1000, procedures=entries)
        return given


class Backend(Client):
    """Registers its procedures one after another, in each session."""

    case = Case()
    replaces = False
    sessions = 0
    next_work_s = 0.0

    def _send(self, message: list[Any]) -> None:
        if message[0] == 64 and self.case.concurrency:
            message[2]["concurrency"] = self.case.concurrency
        if message[0] == 64 and self.replaces:
            message[2]["force_reregister"] = True
        super()._send(message)

    def offer(self) -> None:
        away_s, policy = self.case.away_s if self.sessions else 0.0, "roundrobin" if self.case.shared else SINGLE
        self.sessions += 1
        for delay_s, uri in zip((0.0, 0.3), self.case.procedures, strict=False) if away_s < math.inf else ():
            self.later(away_s + delay_s, lambda uri=uri: self.session and self.register(uri, policy))

    def work(self, invocation: Invocation) -> None:
        self.later(self.next_work_s or self.case.work_s, partial(self.answer, invocation))
        self.next_work_s = 0.0


def play(seed: int, case: Case) -> tuple[list[Operation], list[Invocation]]:
    """Run the case. Return the calls of the callers that stayed connected, and all invocations."""
    with PlannedWorld(seed, observers=0) as world:
        world.case = case
        world.limits["call_wait_s"] = case.wait_s
        world.start_all()
        world.until_serving()
        home = world.leader.name if case.hits_leader else world.followers[0]
        other = world.followers[1]
        far = {"home": home, "other": other}.get(case.far)
        for name in world.names if far else ():
            if name != far:
                world.network.path(far, name).delay_s = world.network.path(name, far).delay_s = FAR_S
        (third,) = set(world.names) - {home, other}
        serving: dict[str, Any] = {"case": case, "joined": Backend.offer, "answers": Backend.work}
        backends = [
            world.client(node=name, kind=Backend, **serving) for name in ((home, third) if case.shared else (home,))
        ]
        callers = [world.client(node=name, reconnects=False) for name in (other, third)]
        if case.concurrency:
            del callers[1]  # a node counts only its own calls, so a full callee could return the other one's
        for client in (*backends, *callers):
            client.connect(client.nodes[0])
        assert world.run(5.0, lambda: all(len(each.registrations) == len(case.procedures) for each in backends))
        calls: list[Operation] = []
        newcomers: list[Client] = []  # callers on the restarted node

        def call_for(seconds: float) -> None:
            for _ in range(round(seconds / BEAT_S)):
                calls.extend(each.call(world.chance.choice(case.procedures)) for each in callers)
                calls.extend(each.call("p.a") for each in newcomers if each.session)
                world.run(BEAT_S)
                if world.hosts[home].gone:
                    world.start(home)
                    if not case.concurrency:
                        newcomers.append(world.client(node=home, nodes=[home]))
                        newcomers[-1].connect(home)

        call_for(0.4)
        backends[0].next_work_s = case.first_work_s
        call_for(0.2)
        host = world.hosts[home]
        if case.fault == "pause":
            world.pause(home)
            call_for(case.pause_s)
            world.wake(home)
        elif case.fault == "replace":
            place = world.chance.choice((other, third))
            world.client(node=place, kind=Backend, replaces=True, **serving).connect(place)
        elif case.fault == "drain":
            host.process.enter(host.node.set_drained, True)
        else:
            host.stop()
        call_for(case.seconds)
        world.run(30.0, lambda: all(call.returned is not None for call in calls))
    return calls, world.history.invocations


def judge(calls: list[Operation], invocations: list[Invocation]) -> Iterator[str]:
    runs = Counter((each.caller, each.number) for each in invocations)
    for call in calls:
        if call.outcome != OK:
            yield f"failed: {call}"
        if runs[call.session, call.number] > 1:
            yield f"ran again: {call}"
    latest: dict[tuple[int, int], int] = {}
    for each in invocations:
        if each.number < latest.get((each.caller, each.session), 0):
            yield f"out of order: {each}"
        latest[each.caller, each.session] = each.number


CASES = {
    "far caller, and the backend stays away": Case(shared=True, far="other", away_s=math.inf),
    "far leader": Case(shared=True, far="home", hits_leader=True),
    "far node is drained": Case("drain", far="home"),
    "queue outlasts the drain": Case(
        shared=True, concurrency=1, work_s=0.4, answer_s=1.0, deadline_s=10.0, seconds=1.2
    ),
    "own queue outlasts the drain": Case(
        shared=True, concurrency=1, one_queue=False, work_s=0.4, answer_s=1.0, deadline_s=10.0, seconds=1.2
    ),
    "only callee has a queue": Case(far="other", concurrency=1, work_s=0.4, answer_s=1.0, deadline_s=10.0, seconds=1.2),
    "no time to answer": Case(shared=True, far="home", answer_s=0.0, deadline_s=10.0, work_s=0.0),
    "node returns before the backend": Case(away_s=3.0, seconds=4.0),
    "running call outlasts the wait": Case(first_work_s=4.0, answer_s=5.0, wait_s=2.0, seconds=5.0),
    "pause": Case("pause", shared=True),
    "pause of a far node": Case("pause", shared=True, far="home"),
    "pause of the leader": Case("pause", pause_s=1.0, hits_leader=True, shared=True, far="other"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_every_call_runs_once_and_in_order(name: str) -> None:
    assert list(judge(*play(1, CASES[name]))) == []


def _nothing(*_: Any) -> None:
    return None


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize(
    ("owner", "attribute", "wrong", "name"),
    [
        (CallDelays, "after_routed_calls", lambda _, done: done(), "far caller, and the backend stays away"),
        (WaitPolicy, "strands", _nothing, "own queue outlasts the drain"),
        (Failovers, "on_serving", _nothing, "node returns before the backend"),
        (call_router, "forget_attempt", _nothing, "pause"),
    ],
)
def test_a_missing_wait_is_noticed(
    *, owner: Any, attribute: str, wrong: Callable[..., Any], name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, attribute, wrong)
    assert any(line.startswith("failed") for line in judge(*play(1, CASES[name])))
