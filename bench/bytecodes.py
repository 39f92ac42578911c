"""Count the bytecodes that each part of a node executes per operation: `python -m bench.bytecodes`.

The counts do not depend on machine load, but they exclude C code in libraries and the kernel. `--times` prints each
operation's lowest CPU time over many rounds instead, and the time of the system calls that one message needs.
`--stored` counts the work of three nodes for a stored event. `--mqtt` lets the node accept MQTT clients, and adds their
operations.
"""

import math
import select
import socket
import sys
import time
from collections.abc import Callable, Sequence
from itertools import chain

from bench.costs import mqtt_operations, stored_counts
from bench.costs.operations import Operation, TurnedNode, operations
from bench.costs.parts import Tracer
from bench.rig.command import new_parser, run_program
from wampha.extensions.mqtt import connection as mqtt_connection
from wampha.observe.status import reactor_lag

ROUNDS = 100  # the fastest round counts


class Bytecodes:
    """A counter of executed bytecodes, by part of the node."""

    heading = "| | bytecodes | most of them |\n| --- | --- | --- |"

    def __init__(self) -> None:
        self._tracer = Tracer()

    def measure(self, do: Callable[[], object]) -> None:
        """Run `do` and add its bytecodes."""
        sys.settrace(self._tracer)
        try:
            do()
        finally:
            sys.settrace(None)

    def row(self, operation: Operation) -> str:
        """Run the operation once."""
        operation.prepare()
        self._tracer = Tracer()
        operation.do()
        return self._tracer.row(operation.name, operation.times)


class Times:
    """A meter for a node's CPU time."""

    heading = "| | CPU time, us |\n| --- | --- |"

    def __init__(self, rounds: int) -> None:
        self._rounds = rounds
        self._spent_s = 0.0

    def measure(self, do: Callable[[], object]) -> None:
        """Run `do` and add its CPU time."""
        before = time.thread_time()
        do()
        self._spent_s += time.thread_time() - before

    def row(self, operation: Operation) -> str:
        """Run the operation many times and keep the fastest round, because noise only slows a round down."""
        least_s = min(self._once(operation) for _ in range(self._rounds))
        return f"| {operation.name} | {least_s / operation.times * 1e6:.1f} |"

    def _once(self, operation: Operation) -> float:
        operation.prepare()
        self._spent_s = 0.0
        operation.do()
        return self._spent_s


def system_calls(times: Times) -> Operation:
    """Measure the system calls that wake a process, read one message and send another."""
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
    parser = new_parser(__doc__)
    parser.add_argument("--times", action="store_true", help="measure CPU time instead of bytecodes")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="rounds for --times")
    parser.add_argument("--stored", action="store_true", help="count for stored events on three nodes")
    parser.add_argument("--mqtt", action="store_true", help="accept MQTT clients, and add their operations")
    options = parser.parse_args(argv)
    if not options.times:  # counting slows the node down, and it would treat its iterations and packets as long ones
        reactor_lag._SHORT_S = mqtt_connection._CHEAP_S = math.inf  # type: ignore[misc]
    if options.stored:
        print(*stored_counts.rows(), sep="\n")
        return 0
    meter = Times(options.rounds) if options.times else Bytecodes()
    print(meter.heading)
    if isinstance(meter, Times):
        print(meter.row(system_calls(meter)))
    node = TurnedNode(meter.measure, mqtt=options.mqtt)
    for operation in chain(operations(node), mqtt_operations.operations(node) if options.mqtt else ()):
        print(meter.row(operation), flush=True)
    return 0


if __name__ == "__main__":
    run_program(run)
