"""Raise the rate of events and calls until a router delivers less than 90 %, and measure the latency at each step."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from statistics import median
from typing import Final

from bench.rig import load
from bench.rig.errors import BenchError
from bench.rig.process import Server, running
from bench.rig.routers import Router
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup, each

KEEPS_UP: Final = 0.9  # fraction of the scheduled messages that must have arrived by the end
LATE_MS: Final = 1.0  # the load generator may lag by this much, or by a tenth of the latency
MORE: Final = "lower bound: no higher rate was tried"
DISCARDED: Final = "the load generator was late"
RUNS: Final = 3  # per step
TRIES: Final = 3  # attempts per step if the load generator lags


@dataclass(frozen=True)
class Course:
    """One kind of load, and its steps in messages per second."""

    name: str
    mode: str
    rates: tuple[int, ...]
    options: Mapping[str, int]
    deliveries: int = 1  # per message
    prompt_ms: float = 10.0  # highest latency that counts as on time


LADDER: Final = (1_000, 2_000, 5_000, 10_000, 20_000, 40_000, 60_000, 80_000, 120_000, 160_000)
COURSES: Final = (
    Course("1 to 1", "pubsub", LADDER, {"acknowledge": 1}),
    Course(
        "1 to 1,000", "pubsub", (10, 20, 50, 100, 200, 300, 500), {"acknowledge": 1, "receivers": 1000}, 1000, 100.0
    ),
    Course("calls", "rpc", LADDER, {}),
)
PAYLOADS: Final = (16, 1024, 65_536, 1_000_000)


def measure(setup: Setup, record: Recorder) -> None:
    """Run each load on each router, then measure several payload sizes."""
    each(record, [setup.wampha, *setup.peers], lambda router: _measure(setup, record, router))


def _measure(setup: Setup, record: Recorder, router: Router) -> None:
    with running([router.node()], pinned=True) as (node,):
        for course in COURSES:
            if router.name not in load.BROKERS:
                _climb(setup, record, router.name, node, course)
            elif course.mode == "pubsub":
                options = {**course.options, "acknowledge": int(router.name != "nats-server")}
                _climb(setup, record, router.name, node, replace(course, options=options))
        _payloads(setup, record, router.name, node)


def _climb(setup: Setup, record: Recorder, router: str, node: Server, course: Course) -> None:
    prompt, most, ended, points = 0.0, 0.0, False, []
    for rate in course.rates[:2] if setup.short else course.rates:
        try:
            readings = [_step(setup, node, course, rate) for _ in range(1 if setup.short else RUNS)]
        except BenchError as error:
            record.report.fault(f"{router}, {course.name}, {rate}/s: {error}")
            ended = True
            break
        used = [reading for reading in readings if reading is not None]
        if not used:
            record.absent(f"{router} ({course.name}) at {rate:,}/s", DISCARDED)
            continue
        delivered = [reading.operations / reading.seconds for reading in used]
        latencies = [median(reading.latency_ms[place] for reading in used) for place in range(3)]
        points.append((round(median(delivered)), round(latencies[1], 3)))
        record.tell(f"{router}, {course.name}: {points[-1][0]:,}/s; p50, p99 and p99.9 in ms: {latencies}")
        most = max(most, median(delivered))
        if latencies[1] <= course.prompt_ms:
            prompt = median(delivered)
        if median(delivered) < KEEPS_UP * rate * course.deliveries:
            ended = True
            break
    if most:
        note = "" if ended else MORE
        in_time = f"{course.name}: with p99 under {course.prompt_ms:g} ms, /s"
        record.add(router, in_time, [prompt], note if prompt == most else "")
        record.add(router, f"{course.name}: maximum, /s", [most], note).points = points


def _step(setup: Setup, node: Server, course: Course, rate: int) -> load.Reading | None:
    """Run once at one rate. Return None if the load generator itself fell behind schedule."""
    times = {"warmup": 0.5, "seconds": 2.0, "drain": 20.0}
    if setup.short:
        times = {"warmup": 0.1, "seconds": 0.3} | ({"receivers": 20} if course.deliveries > 1 else {})
    for _ in range(TRIES):
        reading = load.drive(course.mode, [node], {**course.options, **times, "rate": rate})
        if setup.short or reading.late_ms <= max(LATE_MS, reading.latency_ms[1] / 10):
            return reading
    return None


def _payloads(setup: Setup, record: Recorder, router: str, node: Server) -> None:
    """Measure the maximum throughput for small and large payloads, with a few messages in flight."""
    times = {"warmup": 0.1, "seconds": 0.3} if setup.short else {"warmup": 0.5, "seconds": 2.0}
    for size in PAYLOADS:
        options = {"window": 64 if size < 65_536 else 4, "payload": size, **times}
        readings = [load.drive("pubsub", [node], options) for _ in range(1 if setup.short else RUNS)]
        busy = max(reading.load_cpu_s / reading.seconds for reading in readings)
        note = "lower bound: the load generator was more than 80 % busy" if busy > 0.8 else ""
        moved = [reading.operations * size / reading.seconds / 1e6 for reading in readings]
        record.add(router, f"{size:,} bytes, MB/s", moved, note)
