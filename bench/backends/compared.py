"""Send the same calls through three nodes and through HAProxy at the same time, and compare the outcomes."""

import asyncio
import contextlib
import math
import signal
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from bench.backends import parts
from bench.backends.parts import Arrival, Callee
from bench.rig.command import Report
from bench.rig.process import Server, running
from bench.rig.routers import Wampha

PEER: Final = "haproxy"
_COPIES: Final = 3
_LONG_FACTOR: Final = 50
_FREEZE_AT_S: Final = (2.0, 4.0)  # this range covers every phase of HAProxy's checks
_WARM_UP: Final = [Arrival(0.02 * number, number % 3, 0.0) for number in range(9)]

Round = dict[str, list[float]]  # a procedure or PEER -> the duration of each call


@dataclass(frozen=True)
class Variant:
    """A procedure, the highest acceptable ratio to HAProxy, and its entry in the realm's `procedures`."""

    procedure: str
    goal: float
    settings: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class Comparison:
    variants: Sequence[Variant]
    seconds: float  # of one round
    load: float  # the share of the time of three healthy copies that the calls need
    work_s: float  # the mean of the ordinary calls
    long_share: float = 0.0
    slowdown: float = 1.0  # of one copy
    freezes: bool = False
    concurrency: int | None = None  # also HAProxy's `maxconn`
    balance: str = "roundrobin"  # of HAProxy
    timeout_s: float = 20.0

    def arrivals(self, chance: Random) -> Iterator[Arrival]:
        """Yield a Poisson process. A call's work varies by half of its mean in both directions."""
        rate = self.load * _COPIES / (self.work_s * (1 + self.long_share * (_LONG_FACTOR - 1)))
        at_s = 0.0
        while (at_s := at_s + chance.expovariate(rate)) < self.seconds:
            factor = _LONG_FACTOR if chance.random() < self.long_share else 1
            yield Arrival(at_s, chance.randrange(_COPIES), factor * self.work_s * chance.uniform(0.5, 1.5))

    def figure(self, durations: Sequence[float]) -> float:
        """Return the failed calls after a freeze, and otherwise the 99th percentile in ms."""
        if self.freezes:
            return durations.count(math.inf)
        return 1000 * sorted(durations)[math.ceil(0.99 * len(durations)) - 1]


COMPARISONS: Final = {
    "backend-frozen": Comparison(
        variants=[Variant("default", 0.25), Variant("repeatable", 0, {"repeatable": True, "silence_s": 2})],
        seconds=18,
        load=0.35,
        work_s=0.05,
        freezes=True,
        timeout_s=5,
    ),
    "backend-long": Comparison(
        variants=[Variant("queued", 1.2)], seconds=35, load=0.7, work_s=0.02, long_share=0.05, concurrency=1
    ),
    "backend-slow": Comparison(
        variants=[Variant("least_busy", 1.2, {"balance": "least_busy"})],
        seconds=30,
        load=0.35,
        work_s=0.02,
        slowdown=10,
        balance="leastconn",
    ),
}


def measure(case: Comparison, count: int) -> list[Round]:
    """Run rounds with the seeds 1, 2 and so on, each with new copies and a new HAProxy."""
    procedures = [{"uri": each.procedure, **each.settings} for each in case.variants if each.settings]
    rounds = []
    with running(Wampha(log="text").cluster(procedures=procedures, call_queue_max=1000)) as cluster:
        for seed in range(1, count + 1):
            rounds.append(asyncio.run(_round(case, cluster, seed)))
            figures = ", ".join(f"{name} {case.figure(each):.0f}" for name, each in rounds[-1].items())
            print(f"seed {seed}, {len(rounds[-1][PEER])} calls: {figures}", file=sys.stderr)
        for node in cluster:
            node.check_log()
    return rounds


async def _round(case: Comparison, cluster: Sequence[Server], seed: int) -> Round:
    chance, victim, copies = Random(seed), seed % _COPIES, []
    arrivals = list(case.arrivals(chance))
    async with contextlib.AsyncExitStack() as stack:
        for number, node in enumerate(cluster):
            callees = [Callee(node.port, each.procedure, case.concurrency) for each in case.variants]
            slowdown = case.slowdown if number == victim else 1
            copies.append(await stack.enter_async_context(parts.copy(callees, slowdown)))
        peer = parts.haproxy(copies, case.balance, case.concurrency or 0)
        systems: dict[str, parts.Callers] = {PEER: stack.enter_context(peer)}
        for variant in case.variants:
            systems[variant.procedure] = await parts.WampCallers(variant.procedure).join(cluster, stack)
        await asyncio.gather(*(parts.play(each, _WARM_UP, case.timeout_s) for each in systems.values()))
        if case.freezes:
            send = copies[victim].process.send_signal
            asyncio.get_running_loop().call_later(chance.uniform(*_FREEZE_AT_S), send, signal.SIGSTOP)
        durations = await asyncio.gather(*(parts.play(each, arrivals, case.timeout_s) for each in systems.values()))
    return dict(zip(systems, durations, strict=True))


def judge(name: str, variant: Variant, rounds: Sequence[Round], report: Report) -> bool:
    """Report the rounds, and return True if their calls together meet the goal."""
    case, systems = COMPARISONS[name], (variant.procedure, PEER)
    ours, theirs = ([case.figure(each[system]) for each in rounds] for system in systems)
    label = f"{name.removeprefix('backend-')}, {variant.procedure}: {'failed calls' if case.freezes else 'p99, ms'}"
    figure = report.add(label, ours, "HAProxy", theirs, goal=variant.goal)
    pooled = [[duration for each in rounds for duration in each[system]] for system in systems]
    if not case.freezes and any(failed := [each.count(math.inf) for each in pooled]):
        report.fault(f"{name}: {failed[0]} calls of wampha and {failed[1]} of HAProxy failed")
        return False
    own, other = map(case.figure, pooled)
    is_met = other > 0 and own / other <= variant.goal
    if not is_met:
        figure.note = f"all rounds together miss the goal, with {own:.0f} against {other:.0f}"
    return is_met
