"""The case `turns`: the CPU time of a queued call on three nodes, with few users in the queue and ten times as many."""

import asyncio
import contextlib
import itertools
import json
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from websockets.asyncio.client import ClientConnection, connect
from websockets.typing import Subprotocol

from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Server, running
from bench.rig.routers import Wampha
from tests.support.nodes import ALL_RIGHTS, REALM
from tests.support.wampclient import CALL, HELLO, INVOCATION, REGISTER, REGISTERED, RESULT, YIELD

GOAL: Final = 2.0  # the factor by which ten times the users may raise the CPU time
_QUEUES: Final = {"single": "a callee's queue", "roundrobin": "a procedure's queue"}  # by invocation policy
_PENDING: Final = 3  # calls of each user at any time
_ROLE: Final = {**ALL_RIGHTS, "limits": {"session_calls_max": 100}}  # so its users take turns
_RUN_S: Final = 300.0  # at most


def measure(rounds: int, report: Report, *, short: bool) -> None:
    """Report the nodes' CPU time for a call. The users are on two nodes, and the callee is on the third."""
    few = 3 if short else 50
    calls = 300 if short else 6000
    procedures = (f"work.{number}" for number in itertools.count())
    with running(nodes := Wampha(log="text").cluster(call_queue_max=10_000, roles=[_ROLE])):
        for policy, case in _QUEUES.items():
            times: dict[int, list[float]] = {few: [], 10 * few: []}
            for _, users in itertools.product(range(rounds), times):
                run = _cpu_us(nodes, next(procedures), policy, users=users, calls=calls)
                times[users].append(asyncio.run(asyncio.wait_for(run, _RUN_S)))
            for users, each in times.items():
                report.add(f"CPU time of a call with {users} users, us", each, case=case)
            ratios = [many / max(1.0, base) for base, many in zip(times[few], times[10 * few], strict=True)]
            report.add("CPU time with ten times the users, factor", ratios, case=case, goal=GOAL)


async def _cpu_us(nodes: Sequence[Server], procedure: str, policy: str, *, users: int, calls: int) -> float:
    async with contextlib.AsyncExitStack() as stack:
        callee = await stack.enter_async_context(_session(nodes[2]))
        await callee.send(json.dumps([REGISTER, 1, {"invoke": policy, "concurrency": 4}, procedure]))
        await _expect(callee, REGISTERED)
        callers = [await stack.enter_async_context(_session(nodes[number % 2])) for number in range(users)]
        before_s = sum(node.cpu_s() for node in nodes)
        await asyncio.gather(_serve(callee, calls), *(_call(each, procedure, calls // users) for each in callers))
        return 1e6 * (sum(node.cpu_s() for node in nodes) - before_s) / calls


@contextlib.asynccontextmanager
async def _session(node: Server) -> AsyncIterator[ClientConnection]:
    """Log in anonymously, which gives each session its own authid."""
    async with connect(node.url, subprotocols=[Subprotocol("wamp.2.json")], compression=None, proxy=None) as connection:
        await connection.send(json.dumps([HELLO, REALM, {"roles": {"caller": {}, "callee": {}}}]))
        await connection.recv()
        yield connection


async def _serve(callee: ClientConnection, calls: int) -> None:
    for _ in range(calls):
        _, request, *_ = await _expect(callee, INVOCATION)
        await callee.send(json.dumps([YIELD, request, {}]))


async def _call(caller: ClientConnection, procedure: str, calls: int) -> None:
    for request in range(1, calls + 1):
        if request > _PENDING:
            await _expect(caller, RESULT)
        await caller.send(json.dumps([CALL, request, {}, procedure]))
    for _ in range(_PENDING):
        await _expect(caller, RESULT)


async def _expect(connection: ClientConnection, code: int) -> list[Any]:
    message: list[Any] = json.loads(await connection.recv())
    if message[0] != code:
        raise BenchError(f"A client expected a message of type {code}, but got {message}.")
    return message
