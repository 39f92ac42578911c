"""Measure how a burst of new connections delays existing clients: `python -m bench.newcomers`.

Every 10 ms, one client calls another, and a third publishes to a subscriber. Meanwhile the new clients connect, join
and subscribe. With three nodes, one is killed when the burst starts, and each pair spans two nodes.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from signal import SIGKILL
from threading import Event, Thread
from typing import Final

from bench import load
from bench.errors import BenchError, run_program
from bench.measure import pinning
from bench.process import RouterProcess
from bench.routers import Wampha
from tests.support.wampclient import CALL, EVENT, PUBLISH, RESULT, Session

INTERVAL_S: Final = 0.01
SETTLE_S: Final = 0.5  # time that a load generator waits after its last session
PATIENCE_S: Final = 60.0
NAME: Final = "com.example.there"


class Regulars:
    """The existing clients, and their delays as (scheduled time, duration)."""

    def __init__(self, stack: ExitStack, near: int, far: int) -> None:
        self.calls: Final[list[tuple[float, float]]] = []
        self.events: Final[list[tuple[float, float]]] = []
        self._caller, self._callee, self._publisher, self._subscriber = (
            stack.enter_context(Session(port, "rawsocket")) for port in (near, far, near, far)
        )
        self._callee.register(NAME)
        self._subscriber.subscribe(NAME)

    @contextmanager
    def at_work(self) -> Iterator[None]:
        """Call and publish until the block ends."""
        over = Event()
        threads = [
            Thread(target=self._send, args=(over,)),
            Thread(target=self._until, args=(over, self._callee.answer_invocation)),
            Thread(target=self._until, args=(over, lambda: self._note(self._caller, RESULT, 3, self.calls))),
            Thread(target=self._until, args=(over, lambda: self._note(self._subscriber, EVENT, 4, self.events))),
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            over.set()
            for thread in threads:
                thread.join()

    def _send(self, over: Event) -> None:
        due = time.monotonic()
        while not over.wait(max(0.0, due - time.monotonic())):
            self._caller.start(CALL, {}, NAME, [due])
            self._publisher.start(PUBLISH, {}, NAME, [due])
            due += INTERVAL_S

    def _until(self, over: Event, step: Callable[[], object]) -> None:
        while not over.is_set():
            try:
                step()
            except TimeoutError:
                continue

    @staticmethod
    def _note(session: Session, code: int, place: int, waits: list[tuple[float, float]]) -> None:
        (due,) = session.next(code, timeout_s=1.0)[place]
        waits.append((due, time.monotonic() - due))


def crowd(program: Path, nodes: Sequence[RouterProcess], sessions: int, cpu: int | None) -> tuple[float, float]:
    """Open all new sessions at once. Return the start and end time."""
    each = sessions // len(nodes)
    options = {"sessions": each, "handshakes": each, "warm-sessions": 1, "subscriptions": 1}

    def drive(node: RouterProcess) -> tuple[float, float]:
        reading = load.run(
            program, mode="join", transport="ws/json", port=node.port, pids=[node.pid], cpu=cpu, options=options
        )
        ended = time.monotonic() - SETTLE_S
        if reading.faults():
            raise BenchError(reading.faults())
        return ended - reading.seconds, ended

    with ThreadPoolExecutor(len(nodes)) as threads:
        times = list(threads.map(drive, nodes))
    return min(began for began, _ in times), max(ended for _, ended in times)


def told(name: str, waits: Sequence[tuple[float, float]], began: float, ended: float) -> str:
    """Format the median, the 99th percentile and the maximum of the delays between `began` and `ended`."""
    during = sorted(1000 * wait for due, wait in waits if began <= due <= ended)
    median, most = during[len(during) // 2], during[len(during) * 99 // 100]
    return f"{name} {median:.1f}, {most:.1f} and {during[-1]:.1f}"


def run(argv: Sequence[str]) -> int:
    """Start the nodes, open the new sessions, and print the existing clients' delays."""
    parser = argparse.ArgumentParser(prog="python -m bench.newcomers", description=__doc__)
    parser.add_argument("--sessions", type=int, default=2000, help="new sessions (default: %(default)s)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="rounds, each with fresh nodes (default: %(default)s)")
    parser.add_argument("--checkout", type=Path, default=Path(), help="the checkout to measure (default: this one)")
    options = parser.parse_args(argv)
    program = load.build(Path(__file__).parent / ".build")
    print("median, 99th percentile and longest wait in ms:")
    for _ in range(options.rounds):
        print(measure(program, Wampha(Path(sys.executable), options.checkout.resolve()), options), flush=True)
    return 0


def measure(program: Path, wampha: Wampha, options: argparse.Namespace) -> str:
    """Measure one burst on fresh nodes."""
    router_cpu, load_cpu = pinning() if options.nodes == 1 else (None, None)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        launches = [wampha.launch(Path(folder))] if options.nodes == 1 else wampha.launch_cluster(Path(folder), 3)
        nodes = [stack.enter_context(RouterProcess(launch, router_cpu)) for launch in launches]
        for node in nodes:
            node.wait_until_ready()
        left = nodes[:2]
        regulars = Regulars(stack, left[0].port, left[-1].port)
        with regulars.at_work():
            time.sleep(1.0)
            if options.nodes > 1:
                nodes[-1].signal(SIGKILL)
            began, ended = crowd(program, left, options.sessions, load_cpu)
    calls, events = (told(*each, began, ended) for each in (("calls", regulars.calls), ("events", regulars.events)))
    return f"{options.sessions:,} come within {ended - began:.2f} s: {calls}; {events}"


if __name__ == "__main__":
    run_program(run)
