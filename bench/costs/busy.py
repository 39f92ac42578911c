"""The case `--busy` of `pair.py`: the CPU time of a crowd's single messages, and the latency of a single message.

A busy node lets small reads share their writes. The latencies show whether other clients pay for that.
"""

import select
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from threading import Event
from typing import Final

from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Server, on_cpu, pinning, running
from bench.rig.routers import Wampha
from bench.scenarios.scaling_load import PATIENCE_S, Kind, Load, WampLoad
from tests.support.wampclient import CALL, EVENT, PUBLISH, Session

RELEASE: Final = "0.14.0"  # the last one that writes after each read
_CLIENTS: Final = 60
_TRANSPORTS: Final = {"rawsocket": "RawSocket", "websocket": "WebSocket"}
_NAMES: Final = {Kind.ROOMS: "single events for rooms of ten", Kind.ROUND_ROBIN: "single calls of one backend"}
_GOALS: Final = {Kind.ROOMS: 0.8, Kind.ROUND_ROBIN: 0.92}  # the highest ratio to RELEASE
_PAYLOAD: Final = ["x" * 100]
_PAUSE_S: Final = 0.002  # before each timed message, so that a quiet node sleeps
_FLOODERS: Final = 6  # enough ready sockets for a node to count as busy
_FLOOD_BURST: Final = 200  # events
_POLL_S: Final = 0.02
_READ_BYTES: Final = 1 << 18


def _take_turns(sides: Sequence[Callable[[], float]], pairs: int) -> list[list[float]]:
    """Return each side's figures. The order alternates, and an extra first pair warms up."""
    figures: list[list[float]] = [[] for _ in sides]
    turns = list(zip(sides, figures, strict=True))
    for _ in range(1 + pairs):
        for measure, measured in turns:
            measured.append(measure())
        turns.reverse()
    return [each[1:] for each in figures]


# ---- a crowd


def _cpu_us(load: Load, kind: Kind, seconds: float) -> float:
    return 1e6 / load.capacity(kind, seconds, burst=1)


# ---- one message


def _median_ms(exchange: Callable[[], None], seconds: float) -> float:
    """Repeat an exchange of messages at least once, and return its median duration."""
    durations_s: list[float] = []
    end = time.monotonic() + seconds
    while not durations_s or time.monotonic() < end:
        time.sleep(_PAUSE_S)
        began = time.monotonic()
        exchange()
        durations_s.append(time.monotonic() - began)
    return statistics.median(durations_s) * 1000


def _event_ms(node: Server, seconds: float) -> float:
    with node.session("rawsocket") as publisher, node.session("rawsocket") as subscriber:
        subscriber.subscribe("single")

        def publish() -> None:
            publisher.start(PUBLISH, {}, "single", _PAYLOAD)
            subscriber.next(EVENT, PATIENCE_S)

        return _median_ms(publish, seconds)


def _call_ms(node: Server, seconds: float) -> float:
    with node.session("rawsocket") as caller, node.session("rawsocket") as callee:
        registration = callee.register("single")

        def call() -> None:
            request = caller.start(CALL, {}, "single", _PAYLOAD)
            callee.answer_invocation(timeout_s=PATIENCE_S)
            caller.answer(request, PATIENCE_S)

        median_ms = _median_ms(call, seconds)
        callee.unregister(registration)
        return median_ms


def _publish_bursts(publisher: Session, done: Event) -> None:
    """Send the next burst as soon as the node has handled the last one."""
    connection = publisher.connection
    burst = connection.frame(connection.encode([PUBLISH, 1, {}, "flood", _PAYLOAD])) * _FLOOD_BURST
    while not done.is_set():
        connection.send_bytes(burst)
        publisher.publish("flood", _PAYLOAD)


def _discard_events(subscriber: Session, done: Event) -> None:
    """Read without decoding, which would delay the timed call's thread."""
    socket = subscriber.connection.socket
    while not done.is_set():
        is_readable = select.select([socket], [], [], _POLL_S)[0]
        if is_readable and not socket.recv(_READ_BYTES):
            raise BenchError("The node has disconnected the subscriber of the flood.")


@contextmanager
def _flooded(node: Server) -> Iterator[None]:
    """Let several publishers flood one subscriber during the `with` block."""
    done = Event()
    with ExitStack() as stack:
        subscriber = stack.enter_context(node.session("rawsocket"))
        subscriber.subscribe("flood")
        publishers = [stack.enter_context(node.session("rawsocket")) for _ in range(_FLOODERS)]
        pool = stack.enter_context(ThreadPoolExecutor(1 + _FLOODERS))
        stack.callback(done.set)
        tasks = [pool.submit(_publish_bursts, each, done) for each in publishers]
        tasks.append(pool.submit(_discard_events, subscriber, done))
        yield
    for task in tasks:
        task.result()


def _flooded_call_ms(node: Server, seconds: float) -> float:
    with _flooded(node):
        return _call_ms(node, 2 * seconds)  # far fewer calls fit into the time


_LATENCIES: Final = {
    "an event on a quiet node": _event_ms,
    "a call on a quiet node": _call_ms,
    "a call beside flooding publishers": _flooded_call_ms,
}


def compare(checkout: Path, pairs: int, seconds: float, report: Report) -> None:
    """Measure a standalone node of this version and one of `checkout`, which take turns on one core."""
    peer = checkout.resolve().name
    with running([Wampha().node(), Wampha(checkout).node()], pinned=True) as nodes, on_cpu(pinning()[1]):
        for kind, name in _NAMES.items():
            goal = _GOALS[kind] if peer == RELEASE else None
            for transport, label in _TRANSPORTS.items():
                with ExitStack() as stack:
                    loads = [WampLoad(stack, [node], _CLIENTS, transport=transport) for node in nodes]
                    ours, theirs = _take_turns([partial(_cpu_us, load, kind, seconds) for load in loads], pairs)
                report.add(f"{name}, {label}: CPU, µs", ours, peer, theirs, goal=goal)
        for name, latency_ms in _LATENCIES.items():
            ours, theirs = _take_turns([partial(latency_ms, node, seconds) for node in nodes], pairs)
            report.add(f"{name}: latency, ms", ours, peer, theirs)
