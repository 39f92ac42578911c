"""Compare the CPU time of Wampha's libraries with Autobahn's, for nested records and for binary data.

Each library runs in a process of its own, and they take turns at one node. A client is its own callee, so a call's time
includes both sides. The node's time for the same messages shows what a library's way of sending costs the router.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.rig import payloads
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import Server, cpu_s, new_directory, start
from bench.rig.routers import REPOSITORY, Wampha
from wampha.messages.values import CBOR, JSON, dump

_PYTHON: Final = ("env", f"PYTHONPATH={REPOSITORY / 'clients/python/src'}", sys.executable)
_PROGRAMS: Final = {
    "Python": (*_PYTHON, "-m", "bench.peers.library_client"),
    # Neither library installs the native module `bufferutil`, but Autobahn would find that of our tests.
    "JavaScript": ("env", "WS_NO_BUFFER_UTIL=1", "node", str(REPOSITORY / "bench/peers/library_client.js")),
}
# A language and our serializer -> the serializers of Autobahn to compare with. MessagePack is AutobahnJS's fastest.
_PEERS: Final = {
    ("Python", "json"): ("json",),
    ("Python", "cbor"): ("cbor",),
    ("JavaScript", "json"): ("json",),
    ("JavaScript", "cbor"): ("cbor", "msgpack"),
}


class Case(NamedTuple):
    """A payload, and the number of requests in one turn."""

    name: str
    value: Any
    count: int
    serializers: Sequence[str]
    client_goal: float | None = None
    node_goal: float | None = None


class Times(NamedTuple):
    """The CPU time of one request, in microseconds."""

    client: float
    node: float


class Library:
    """A client process, which makes requests on command."""

    def __init__(self, stack: ExitStack, node: Server, language: str, name: str, serializer: str) -> None:
        self._node: Final = node
        self._label: Final = f"{name} for {language} with {serializer}"
        command = [*_PROGRAMS[language], name, serializer, f"ws://127.0.0.1:{node.port}/ws"]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=REPOSITORY)
        self._process: Final = stack.enter_context(process)
        stack.callback(process.kill)

    def load(self, file: Path) -> None:
        """Make it read its payload, and check that a call returns that value."""
        self._ask(f"load {file}")

    def take_turn(self, action: str, count: int) -> Times:
        client_s = cpu_s([self._process.pid])
        node_s = self._node.cpu_s()
        self._ask(f"{action} {count}")
        client_s = cpu_s([self._process.pid]) - client_s
        node_s = self._node.cpu_s() - node_s
        return Times(client_s / count * 1e6, node_s / count * 1e6)

    def _ask(self, line: str) -> None:
        assert self._process.stdin and self._process.stdout
        print(line, file=self._process.stdin, flush=True)
        if self._process.stdout.readline() != "done\n":
            raise BenchError(f"{self._label} has failed at `{line}`.")


def compare(title: str, ours: Library, peers: dict[str, Library], case: Case, *, rounds: int, report: Report) -> None:
    file = new_directory() / "payload.json"
    file.write_bytes(dump(JSON, case.value))
    file.with_suffix(".cbor").write_bytes(dump(CBOR, case.value))
    libraries = [ours, *peers.values()]
    for library in libraries:
        library.load(file)
    for action in ("publish", "call"):
        turns = [[each.take_turn(action, case.count) for each in libraries] for _ in range(1 + rounds)]
        own, *others = zip(*turns[1:], strict=True)  # the first round warms up
        sides = (("client", case.client_goal), ("node", case.node_goal))
        for (side, goal), (peer, theirs) in product(sides, zip(peers, others, strict=True)):
            values, peer_values = ([getattr(each, side) for each in times] for times in (own, theirs))
            name = f"{title}, {case.name}, {action}, beside {peer}: {side}, µs"
            report.add(name, values, "Autobahn", peer_values, goal=goal)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--short", action="store_true", help=SHORT)
    parser.add_argument("--orders", type=int, default=400, help="records in the nested payload; 0 skips it")
    parser.add_argument("--binary-bytes", type=int, default=1_000_000, help="size of the binary payload; 0 skips it")
    options = parser.parse_args(argv)
    count = 1 if options.short else 20
    cases = []
    if options.orders:
        cases.append(Case(f"{options.orders} orders", payloads.orders(options.orders), count, ("json", "cbor")))
    if size := options.binary_bytes:
        cases.append(Case(f"{size:,} bytes", payloads.photo(size), count, ("cbor",), client_goal=1, node_goal=1.2))
    with ExitStack() as stack:
        (node,) = start(stack, [Wampha().node().configure(limits={"message_bytes_max": 16_000_000})])
        for (language, serializer), theirs in _PEERS.items():
            with ExitStack() as clients:
                ours = Library(clients, node, language, "wampha", serializer)
                peers = {each: Library(clients, node, language, "autobahn", each) for each in theirs}
                for case in cases:
                    if serializer in case.serializers:
                        compare(f"{language}, {serializer}", ours, peers, case, rounds=options.rounds, report=report)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
