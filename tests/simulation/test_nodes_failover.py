"""The only backend's node fails while callers on the other nodes neither wait nor retry (protocol rules 120-126)."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from tests.checkers.every import check
from tests.checkers.history import OK, REPEATABLE, Fault, Invocation, Operation
from tests.simulation.marks import RECORDED
from tests.simulation.nodes import faults
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.load import Load
from tests.simulation.nodes.run import Setting, run
from tests.simulation.nodes.world import World
from wampha.routing.rpc.waiting.failover import Failovers
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.rpc.waiting.for_failover import DelayedCalls
from wampha.routing.rules.procedure_rules import ProcedureRules
from wampha.state.vacancies import Vacancies

PROCEDURES = (f"{REPEATABLE}read", "p.write")
# Fault -> the time after it in which calls may still go to the lost node. Silence ends a link after at most 3 s.
UNNOTICED_S = {"kill": 0.05, "restart": 0.05, "leave": -math.inf, "power": 3.0, "stop": 3.0, "isolate": 3.0}


def serve(backend: Client, invocation: Invocation) -> None:
    backend.later(0.1, partial(backend.answer, invocation))


def register(backend: Client) -> None:
    """Register the procedures one after another, as a backend that awaits each REGISTERED does."""
    for delay_s, procedure in zip((0.0, 0.3), PROCEDURES, strict=True):
        backend.later(delay_s, lambda procedure=procedure: backend.session and backend.register(procedure))


def strike(world: World, backend: Client, kind: str) -> None:
    home = backend.node
    if kind == "leave":
        world.hosts[home].stop()
    elif kind == "stop":
        world.pause(home)
    elif kind == "isolate":
        others = [name for name in world.names if name != home]
        world.network.cut("failover", [link for name in others for link in ((home, name), (name, home))])
    else:
        world.kill(home, power=kind == "power")
    if kind == "restart":
        world.start(home)
    elif kind in ("power", "stop"):
        backend.later(4.0, backend.drop)  # its own pings fail


def fail_over(seed: int, kind: str, *, hits_leader: bool = False) -> list[str]:
    """Run one failover, and return the broken promises."""
    with World(seed) as world:
        world.start_all()
        world.until_serving()
        home = world.leader.name if hits_leader else world.followers[0]
        backend = world.client("backend", node=home, joined=register, answers=serve)
        callers = [world.client(node=name, reconnects=False) for name in world.names if name != home]
        for client in (backend, *callers):
            client.connect(client.nodes[0])
        world.run(2.0)
        calls: list[Operation] = []

        def call_for(seconds: float) -> None:
            for _ in range(round(seconds / 0.05)):
                calls.extend(caller.call(world.chance.choice(PROCEDURES)) for caller in callers)
                world.run(0.05)

        call_for(0.5)
        fault = Fault("kill" if kind == "restart" else kind, world.timeline.time, math.inf, nodes=(home,))
        world.history.add(fault)
        strike(world, backend, kind)
        call_for(8.0 if UNNOTICED_S[kind] > 1 else 4.0)
        world.run(11.0, lambda: all(call.returned is not None for call in calls))
        fault.end = world.timeline.time
    return [*map(str, check(world.history)), *judge(calls, world.history.invocations, fault.begin + UNNOTICED_S[kind])]


def judge(calls: list[Operation], invocations: list[Invocation], noticed_at: float) -> Iterator[str]:
    runs = Counter((each.caller, each.number) for each in invocations)
    for call in calls:
        is_repeatable = call.uri.startswith(REPEATABLE)
        if call.outcome != OK and (is_repeatable or call.invoke > noticed_at or call.error != "wamp.error.canceled"):
            yield f"failed: {call}"
        if runs[call.session, call.number] > 1 + is_repeatable:
            yield f"ran again: {call}"
    latest: dict[tuple[int, int], int] = {}
    for each in invocations:
        if each.number < latest.get((each.caller, each.session), 0):
            yield f"out of order: {each}"
        latest[each.caller, each.session] = each.number


@pytest.mark.slow
@pytest.mark.parametrize("kind", UNNOTICED_S)
@pytest.mark.parametrize("hits_leader", [False, True], ids=["follower", "leader"])
def test_only_calls_that_were_sent_to_the_lost_node_fail(kind: str, hits_leader: bool) -> None:
    assert fail_over(1, kind, hits_leader=hits_leader) == []


class RepeatableLoad(Load):
    """Random operations, in which half of the procedures are repeatable."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._procedures = ("p.a", "p.b", f"{REPEATABLE}a", f"{REPEATABLE}b")


@pytest.mark.slow
def test_repeatable_calls_keep_the_promises_under_random_faults() -> None:
    run(1, Setting(seconds=8.0, kinds=(*faults.LINKS, *faults.PROCESSES), faults=0.8), RepeatableLoad)


def _true(*_: Any) -> bool:
    return True


def _nothing(*_: Any) -> None:
    return None


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize(
    ("owner", "name", "wrong", "kind", "noticed"),
    [
        (Vacancies, "add", _nothing, "kill", "failed"),  # rule 120
        (Failovers, "link_changed", _nothing, "kill", "failed"),  # rule 121
        (Failovers, "announce_drain", _true, "leave", "failed"),  # rule 122
        (DelayedCalls, "of", lambda self, procedure: self.by_procedure[procedure], "kill", "out of order"),  # rule 124
        (ProcedureRules, "is_repeatable", _nothing, "kill", "failed"),  # rule 125
        (ProcedureRules, "is_repeatable", _true, "kill", "ran again"),
    ],
)
def test_a_broken_failover_is_noticed(
    *, owner: type, name: str, wrong: Callable[..., Any], kind: str, noticed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, name, wrong)
    monkeypatch.setattr(WaitPolicy, "is_restarting", _nothing)  # rule 129 would make the calls wait all the same
    assert any(line.startswith(noticed) for line in fail_over(1, kind))


@pytest.mark.slow
def test_a_running_backend_gets_a_waiting_call_after_later_calls_of_its_other_procedure() -> None:
    """Show the order of G10d without a fault: the call waits because its callee has left (rules 124 and 129)."""
    restarting, other = PROCEDURES
    with World(1) as world:
        world.start_all()
        world.until_serving()
        caller, former, backend = (world.client(node=world.names[0], reconnects=False, answers=serve) for _ in range(3))
        for client in (caller, former, backend):
            client.connect(client.nodes[0])
        world.run(1.0)
        steps = (
            partial(former.register, restarting),
            former.drop,
            partial(caller.call, restarting),
            partial(backend.register, other),
            partial(caller.call, other),
            partial(backend.register, restarting),
        )
        for step in steps:
            step()
            world.run(0.3)
    assert [each.procedure for each in world.history.invocations] == [other, restarting]
    assert [*check(world.history)] == []
