"""Compare what a session's order costs on three nodes in two versions: `python -m bench.order OTHER-CHECKOUT`.

One client sends all requests of a case in one write, and the case ends with the last answer. Both clusters run at the
same time and take turns. The client uses each node in turn, so it does not matter which one leads.
"""

import argparse
import itertools
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from bench.errors import BenchError, run_program
from bench.measure import CLUSTER_NODES
from bench.process import RouterProcess
from bench.routers import REALM, REPOSITORY, Wampha
from tests.support.rawclients import RAW_MSGPACK, RawSocketClient, raw_frame

HELLO, ERROR, PUBLISH, SUBSCRIBE = 1, 8, 16, 32
ACKNOWLEDGED: Final = {"acknowledge": True}
RETAINED: Final = {"acknowledge": True, "retain": True}
SETTLE_S: Final = 0.1  # without CPU use, before the next case; the cluster removes the last one's subscriptions first

Request = tuple[int, dict[str, Any], str]  # code, options and URI
_topics: Final = (f"bench.t{number}" for number in itertools.count())


def _subscribe() -> Request:
    return SUBSCRIBE, {}, next(_topics)


def _publish(options: dict[str, Any]) -> Request:
    return PUBLISH, options, "bench.topic"


CASES: Final[dict[str, Callable[[], list[Request]]]] = {
    "10,000 SUBSCRIBEs": lambda: [_subscribe() for _ in range(10_000)],
    "SUBSCRIBE, PUBLISH": lambda: [_subscribe(), _publish(ACKNOWLEDGED)],
    "300 times SUBSCRIBE, PUBLISH": lambda: [
        each for _ in range(300) for each in (_subscribe(), _publish(ACKNOWLEDGED))
    ],
    "5,000 retained events": lambda: [_publish(RETAINED)] * 5000,
    "2,500 times a retained and a plain event": lambda: [_publish(RETAINED), _publish(ACKNOWLEDGED)] * 2500,
}


class Cost(NamedTuple):
    """The time until the last answer, and the CPU time of all nodes until then."""

    seconds: float
    cpu_s: float


def _start(stack: ExitStack, checkout: Path) -> list[RouterProcess]:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    launches = Wampha(Path(sys.executable), checkout).launch_cluster(directory, CLUSTER_NODES)
    nodes = [stack.enter_context(RouterProcess(launch, cpu=None)) for launch in launches]
    for node in nodes:
        node.wait_until_ready()
    return nodes


def _cpu_s(nodes: Sequence[RouterProcess]) -> float:
    return sum(node.cpu_s() for node in nodes)


def _settle(nodes: Sequence[RouterProcess]) -> None:
    for _ in range(100):
        before = _cpu_s(nodes)
        time.sleep(SETTLE_S)
        if _cpu_s(nodes) - before < SETTLE_S / 10:
            return


def measure(nodes: Sequence[RouterProcess], port: int, requests: Sequence[Request]) -> Cost:
    """Send the requests to one node, and read as many answers."""
    messages = ((code, number, *rest) for number, (code, *rest) in enumerate(requests, 1))
    data = b"".join(raw_frame(msgspec.msgpack.encode(message)) for message in messages)
    with RawSocketClient(port) as client:
        client.shake_hands(RAW_MSGPACK)
        client.send(raw_frame(msgspec.msgpack.encode((HELLO, REALM, {"roles": {"publisher": {}, "subscriber": {}}}))))
        client.read_frame()
        _settle(nodes)
        began, used_s = time.perf_counter(), _cpu_s(nodes)
        threading.Thread(target=client.send, args=(data,), daemon=True).start()
        for _ in requests:
            answer = msgspec.msgpack.decode(client.read_frame()[1])
            if answer[0] == ERROR:
                raise BenchError(f"The node refused a request: {answer}")
        cost = Cost(time.perf_counter() - began, _cpu_s(nodes) - used_s)
    _settle(nodes)
    return cost


def run(argv: Sequence[str]) -> int:
    """Print a row per case, with the medians of the rounds."""
    parser = argparse.ArgumentParser(prog="python -m bench.order", description="Compare requests sent in one write.")
    parser.add_argument("other", type=Path, help="a checkout of the other version")
    parser.add_argument("--rounds", type=int, default=9, help="default: %(default)s")
    options = parser.parse_args(argv)
    print("| in one write | other, ms | this, ms | ratio | ratio of CPU time |\n| --- | --- | --- | --- | --- |")
    with ExitStack() as stack:
        clusters = [_start(stack, checkout) for checkout in (options.other.resolve(), REPOSITORY)]
        for name, requests in CASES.items():
            rounds = [
                [measure(nodes, nodes[turn % len(nodes)].port, requests()) for nodes in clusters]
                for turn in range(options.rounds)
            ]
            other, this = (Cost(*map(statistics.median, zip(*each, strict=True))) for each in zip(*rounds, strict=True))
            ratios = f"{this.seconds / other.seconds:.2f} | {this.cpu_s / other.cpu_s:.2f}"
            print(f"| {name} | {1000 * other.seconds:.1f} | {1000 * this.seconds:.1f} | {ratios} |", flush=True)
    return 0


if __name__ == "__main__":
    run_program(run)
