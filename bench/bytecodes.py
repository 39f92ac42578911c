"""Bytecodes that Python executes for each operation, by who executes them: `python -m bench.bytecodes`.

The figures are the same whatever else the machine does. They say nothing of what C code does, that of libraries and of
the system: `--times` prints the least CPU time of each operation instead, over many rounds, and that of the system
calls which a single message cannot do without.
"""

import argparse
import select
import socket
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache
from types import FrameType
from typing import Any

from bench.errors import run_program
from bench.operations import Operation, TurnedNode, operations

PART_MIN = 0.04  # smaller parts are not named
ROUNDS = 100  # of which the quickest counts
PARTS = {
    "transport": "transport",
    "sockets.py": "transport",
    "twisted_internals.py": "transport",
    "messages": "reading and writing",
    "routing/pubsub": "broker",
    "routing/rpc": "dealer",
    "routing/sessions": "sessions",
    "routing/access": "names and permissions",
    "names": "names and permissions",
    "routing/reconciler.py": "the replicated route",
    "state": "the replicated route",
    "ledger": "the replicated route",
}


@cache
def part_of(file: str) -> str:
    """Which part of a node a file belongs to."""
    _, ours, place = file.rpartition("/wampha/")
    if not ours:
        return "libraries"
    return next((part for beginning, part in PARTS.items() if place.startswith(beginning)), "other")


class Bytecodes:
    """Counts what a node executes, by part."""

    heading = "| | bytecodes | most of them |\n| --- | --- | --- |"

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def measure(self, do: Callable[[], object]) -> None:
        """Add what it executes."""
        sys.settrace(self._step)
        try:
            do()
        finally:
            sys.settrace(None)

    def _step(self, frame: FrameType, event: str, _: Any) -> Any:
        if event == "call":
            frame.f_trace_opcodes, frame.f_trace_lines = True, False
        elif event == "opcode":
            self._counts[part_of(frame.f_code.co_filename)] += 1
        return self._step

    def row(self, operation: Operation) -> str:
        """Carry the operation out once."""
        operation.prepare()
        self._counts.clear()
        operation.do()
        total = self._counts.total()
        parts = ", ".join(f"{part} {n / total:.0%}" for part, n in self._counts.most_common() if n >= PART_MIN * total)
        return f"| {operation.name} | {total / operation.times:,.0f} | {parts} |"


class Times:
    """Takes the CPU time that a node needs."""

    heading = "| | CPU time, us |\n| --- | --- |"

    def __init__(self, rounds: int) -> None:
        self._rounds = rounds
        self._spent_s = 0.0

    def measure(self, do: Callable[[], object]) -> None:
        """Add what it needs."""
        before = time.thread_time()
        do()
        self._spent_s += time.thread_time() - before

    def row(self, operation: Operation) -> str:
        """Carry the operation out many times; what disturbs a round makes it slower, never quicker."""
        least_s = min(self._once(operation) for _ in range(self._rounds))
        return f"| {operation.name} | {least_s / operation.times * 1e6:.1f} |"

    def _once(self, operation: Operation) -> float:
        operation.prepare()
        self._spent_s = 0.0
        operation.do()
        return self._spent_s


def system_calls(times: Times) -> Operation:
    """What the system needs to wake a process for a message, to hand it over, and to send another one."""
    pairs = []
    for _ in range(2):
        with socket.create_server(("127.0.0.1", 0)) as server:
            client = socket.create_connection(server.getsockname())
            pairs.append((client, server.accept()[0]))
    (sender, from_sender), (receiver, to_receiver) = pairs
    poller = select.epoll()
    poller.register(from_sender, select.EPOLLIN)

    def forward() -> None:
        poller.poll(0)
        to_receiver.send(from_sender.recv(65536))

    def prepare() -> None:
        sender.send(bytes(64))

    def do() -> None:
        times.measure(forward)
        receiver.recv(65536)

    return Operation("the system calls of an event by itself", 1, do, prepare)


def run(argv: Sequence[str]) -> int:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench.bytecodes", description="Tell what operations cost a node.")
    parser.add_argument("--times", action="store_true", help="CPU time, not bytecodes")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="rounds for --times (default: %(default)s)")
    options = parser.parse_args(argv)
    meter = Times(options.rounds) if options.times else Bytecodes()
    print(meter.heading)
    if isinstance(meter, Times):
        print(meter.row(system_calls(meter)))
    for operation in operations(TurnedNode(meter.measure)):
        print(meter.row(operation), flush=True)
    return 0


if __name__ == "__main__":
    run_program(run)
