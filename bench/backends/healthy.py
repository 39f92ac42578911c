"""Count how often nodes avoid a healthy callee, under long calls, distance and pauses of the nodes."""

import asyncio
import contextlib
import math
import signal
import time
from collections.abc import Iterator
from random import Random
from typing import Final

from bench.backends import parts
from bench.backends.parts import Arrival, Callee
from bench.rig.command import Report
from bench.rig.process import Server, running
from bench.rig.routers import Wampha
from tests.chaos.proxy import Proxy, Weather

_PROCEDURE: Final = "work"
_ROUND_TRIP_S: Final = 0.25
_CALLS_PER_S: Final = 1.5  # so few that a callee with running calls often sends nothing for seconds
_WORK_S: Final = (0.02, 0.02, 1.0, 5.0, 10.0, 30.0)
_PAUSE_S: Final = (0.5, 2.5)  # a longer pause could fence the node, which ends its sessions
_BETWEEN_PAUSES_S: Final = (5.0, 15.0)
_CONTROL: Final = [Arrival(0.5 * number, 1, 0.0) for number in range(60)]  # without pings, a node learns to wait long
_TRANSPORTS: Final = ("websocket", "rawsocket")


async def measure(seconds: float, report: Report) -> bool:
    """Return True if no call failed and no session was lost.

    Each transport has its own cluster, because the counter does not name the callee. Both run at the same time.
    """
    with contextlib.ExitStack() as stack:
        clusters = {each: stack.enter_context(_cluster()) for each in _TRANSPORTS}
        runs = (_run(cluster, transport, Random(1), seconds, report) for transport, cluster in clusters.items())
        outcomes = dict(zip(clusters, await asyncio.gather(*runs), strict=True))
    for transport, figures in outcomes.items():
        for name, value in figures.items():
            report.add(name, [value], case=transport)
    return not any(each["failed calls"] or each["lost sessions"] for each in outcomes.values())


@contextlib.contextmanager
def _cluster() -> Iterator[list[Server]]:
    """Run three nodes, of which the first is far from the others."""
    cluster = Wampha(log="text").cluster()
    first = cluster[0].settings["cluster"]
    with _far(int(first["advertise"].rpartition(":")[2])) as port:
        first["advertise"] = address = f"127.0.0.1:{port}"
        for node in cluster:
            node.settings["cluster"]["voters"][0]["address"] = address  # both other nodes dial this one
        with running(cluster):
            yield cluster
            for node in cluster:
                node.check_log()


async def _run(cluster: list[Server], transport: str, chance: Random, seconds: float, report: Report) -> dict[str, int]:
    """Give each node a near and a far callee."""
    times = sorted(chance.uniform(0, seconds) for _ in range(int(_CALLS_PER_S * seconds)))
    arrivals = [Arrival(at_s, chance.randrange(3), chance.choice(_WORK_S)) for at_s in times]
    async with contextlib.AsyncExitStack() as stack:
        copies = []
        for node in cluster:
            ports = node.port, stack.enter_context(_far(node.port))
            callees = [Callee(port, _PROCEDURE, None, transport) for port in ports]
            copies.append(await stack.enter_async_context(parts.copy(callees, slots=1000)))
        callers = await parts.WampCallers(_PROCEDURE).join(cluster, stack)
        calls = parts.play(callers, arrivals, 2 * max(_WORK_S))
        durations, pauses = await asyncio.gather(calls, _pause_nodes(cluster, chance, seconds))
        avoided = _avoided(cluster)
        copies[0].process.send_signal(signal.SIGSTOP)
        await parts.play(callers, _CONTROL, timeout_s=4)
        if _avoided(cluster) == avoided:
            report.fault(f"{transport}: no frozen callee was avoided, so the counter may not work")
        lost = 0
        for each in copies:
            each.process.kill()
            lost += (await each.process.communicate())[0].splitlines().count(b"lost")
    return {
        "calls": len(durations),
        "failed calls": durations.count(math.inf),
        "pauses": pauses,
        "times that a healthy callee was avoided": avoided,
        "lost sessions": lost,
    }


async def _pause_nodes(cluster: list[Server], chance: Random, seconds: float) -> int:
    end, pauses = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        await asyncio.sleep(chance.uniform(*_BETWEEN_PAUSES_S))
        node = chance.choice(cluster)
        node.pause()
        await asyncio.sleep(chance.uniform(*_PAUSE_S))
        node.resume()
        pauses += 1
    return pauses


def _avoided(cluster: list[Server]) -> int:
    return sum(node.status()["counters"].get("callees_avoided", 0) for node in cluster)


@contextlib.contextmanager
def _far(port: int) -> Iterator[int]:
    with Proxy() as proxy:
        yield proxy.before(port, Weather(delay_s=_ROUND_TRIP_S / 2)).port
