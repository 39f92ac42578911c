"""Compare the longest event-loop iterations of two versions: `python -m bench.flood OTHER-CHECKOUT`.

Eight RawSocket clients publish as fast as a fresh node reads, and each has one subscriber. The versions take turns.
"""

import argparse
import json
import re
import selectors
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from bench.errors import BenchError, run_program
from bench.measure import pinning
from bench.process import RouterProcess
from bench.routers import REALM, REPOSITORY, Wampha
from tests.support.rawclients import RAW_MSGPACK, RawSocketClient, raw_frame

CLIENTS: Final = 8
LONG_BYTES: Final = 65536
# A flood's name -> the numbers of 64 KiB messages and of 10-byte messages that each client sends in turn.
FLOODS: Final = {"1 long, 6,000 short": (1, 6000), "8 long, 6,000 short": (8, 6000), "1 long, 500 short": (1, 500)}


class Iterations(NamedTuple):
    """The longest event-loop iteration of a run, and the number above 100 ms."""

    longest_ms: float
    long: int


def _frame(*message: object) -> bytes:
    return raw_frame(msgspec.msgpack.encode(message))


def _join(stack: ExitStack, port: int, topic: str | None = None) -> RawSocketClient:
    client = stack.enter_context(RawSocketClient(port))
    client.shake_hands(RAW_MSGPACK)
    client.send(_frame(1, REALM, {"roles": {"publisher": {}, "subscriber": {}}}))
    client.read_frame()
    if topic is not None:
        client.send(_frame(32, 1, {}, topic))
        client.read_frame()
    client.socket.setblocking(False)
    return client


def _flood(port: int, long: int, short: int, seconds: float) -> None:
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for topic in map(str, range(CLIENTS)):
            data = _frame(16, 1, {}, topic, ["x" * LONG_BYTES]) * long + _frame(16, 1, {}, topic) * short
            selector.register(_join(stack, port, topic).socket, selectors.EVENT_READ)
            selector.register(_join(stack, port).socket, selectors.EVENT_WRITE, memoryview(data))
        sent = dict.fromkeys(selector.get_map(), 0)
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for key, _ in selector.select(0.1):
                connection = key.fileobj
                if key.data is not None:
                    sent[key.fd] += connection.send(key.data[sent[key.fd] % len(key.data) :])  # type: ignore[union-attr]  # a socket
                elif not connection.recv(2**20):  # type: ignore[union-attr]  # a socket
                    raise BenchError("The node disconnected a subscriber.")


def _iterations(node: RouterProcess) -> Iterations:
    node.signal(signal.SIGUSR2)
    for _ in range(600):
        if found := re.search(r" status (\{.*\})$", node.log_tail(), re.MULTILINE):
            status = json.loads(found[1])
            return Iterations(1000 * status["turns"]["longest_s"], status["counters"].get("turns_long", 0))
        time.sleep(0.05)
    raise BenchError(f"The node did not log its status. The end of its log:\n{node.log_tail()}")


def measure(router: Wampha, long: int, short: int, seconds: float) -> Iterations:
    """Flood a fresh node."""
    with (
        tempfile.TemporaryDirectory() as directory,
        RouterProcess(router.launch(Path(directory)), pinning()[0]) as node,
    ):
        node.wait_until_ready()
        _flood(node.port, long, short, seconds)
        return _iterations(node)


def _cell(runs: Sequence[Iterations]) -> str:
    longest = [run.longest_ms for run in runs]
    above = statistics.median(run.long for run in runs)
    return f"{statistics.median(longest):.0f} ({min(longest):.0f}-{max(longest):.0f}) | {above:.0f}"


def run(argv: Sequence[str]) -> int:
    """Print a row per flood, with the medians of the rounds."""
    parser = argparse.ArgumentParser(prog="python -m bench.flood", description="Compare event-loop iterations.")
    parser.add_argument("other", type=Path, help="a checkout of the other version")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each flood (default: %(default)s)")
    options = parser.parse_args(argv)
    routers = [Wampha(Path(sys.executable), each, monitored=True) for each in (options.other.resolve(), REPOSITORY)]
    print("| messages in turn | other: longest, ms | above 100 ms | this: longest, ms | above 100 ms |")
    print("| --- | --- | --- | --- | --- |")
    for name, (long, short) in FLOODS.items():
        rounds = [[measure(each, long, short, options.seconds) for each in routers] for _ in range(options.rounds)]
        print(f"| {name} | {' | '.join(map(_cell, zip(*rounds, strict=True)))} |", flush=True)
    return 0


if __name__ == "__main__":
    run_program(run)
