"""Count the files and functions that each request passes through until its reply: `python -m bench.paths`.

Three nodes run in one process, with a manually stepped reactor. Clients use RawSocket and JSON, and connect to
different nodes. Background work, such as heartbeats, is not counted.
"""

from __future__ import annotations

import json
import os
import re
import select
import socket
import struct
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterable
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Any, Final, NoReturn

import txaio

txaio.use_twisted()

from twisted.internet import reactor as installed  # noqa: E402

from wampha import tap  # noqa: E402

NODES: Final = ("n1", "n2", "n3")
PACKAGE: Final = f"{Path(tap.__file__).parent}{os.sep}"
TIMES: Final = 7
EVERYTHING: Final = {"uri": "*", "allow": {"publish": True, "subscribe": True, "call": True, "register": True}}

reactor: Final[Any] = installed
ran: Final[list[tuple[str, str, int]]] = []  # file, name and line of each wampha function called, in order
numbers: Final = count(1)


def note(frame: FrameType, event: str, _: object) -> None:
    """Record a call. This is the callback for `sys.setprofile`."""
    code = frame.f_code
    if event == "call" and code.co_filename.startswith(PACKAGE):
        ran.append((code.co_filename, code.co_name, code.co_firstlineno))


def turn(*, until: Callable[[], object]) -> None:
    """Run the nodes, and record their calls until `until` returns True."""

    def note_until(frame: FrameType, event: str, _: object) -> None:
        if not until():
            note(frame, event, _)

    while not until():
        sys.setprofile(note_until)
        reactor.runUntilCurrent()
        reactor.doIteration(0.0)
        sys.setprofile(None)


def rest(seconds: float) -> None:
    """Run the nodes for `seconds`."""
    end = time.monotonic() + seconds
    turn(until=lambda: time.monotonic() > end)


class Client:
    """One connection."""

    def __init__(self, port: int) -> None:
        self.connection: Final = socket.create_connection(("127.0.0.1", port))
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection.sendall(b"\x7f\xf1\0\0")
        rest(0.2)
        self.connection.recv(4)

    def send(self, *message: object) -> None:
        """Send one message."""
        self.send_all([message])

    def send_all(self, messages: Iterable[object]) -> None:
        """Send several messages at once."""
        bodies = [json.dumps(message).encode() for message in messages]
        self.connection.sendall(b"".join([struct.pack(">I", len(body)) + body for body in bodies]))

    def hello(self) -> None:
        """Send HELLO."""
        self.send(1, "realm1", {"roles": {role: {} for role in ("publisher", "subscriber", "caller", "callee")}})

    def answered(self) -> bool:
        """Return True if data has arrived."""
        return bool(select.select([self.connection], [], [], 0)[0])

    def take(self) -> bytes:
        """Wait for data and read it."""
        turn(until=self.answered)
        return self.connection.recv(65536)


def start(folder: Path) -> list[int]:
    """Start the nodes and return their client ports."""
    taken = [socket.create_server(("127.0.0.1", 0)) for _ in range(2 * len(NODES))]
    ports = [each.getsockname()[1] for each in taken]
    for each in taken:
        each.close()
    voters = [{"name": name, "address": f"127.0.0.1:{port}"} for name, port in zip(NODES, ports[3:], strict=True)]
    for name, port, voter in zip(NODES, ports, voters, strict=False):
        settings = {
            "node": {"name": name},
            "realms": [{"name": "realm1", "roles": [{"name": "anonymous", "permissions": [EVERYTHING]}]}],
            "listeners": [
                {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": {"anonymous": {"role": "anonymous"}}}
            ],
            "cluster": {
                "name": "paths",
                "listen": f"tcp:{voter['address'].partition(':')[2]}:interface=127.0.0.1",
                "advertise": voter["address"],
                "secret": "known to these three nodes only",
                "voters": voters,
            },
        }
        (folder / name).write_text(json.dumps(settings))
        options: Any = tap.Options()
        options.parent = {}  # the options of `twistd` itself
        options["config"] = str(folder / name)
        tap.makeService(options).startService()
    reactor.startRunning(installSignalHandlers=False)
    rest(4)
    return ports[:3]


def count_path(name: str, go: Callable[[], None]) -> None:
    """Print the files and functions that `go` runs. Use the smallest of several runs, to exclude unrelated work."""
    found = []
    for _ in range(TIMES):
        ran.clear()
        rest(0.3)
        idle = set(ran)
        ran.clear()
        go()
        needed = [each for each in ran if each not in idle]
        found.append((len({file for file, _, _ in needed}), len(needed)))
        rest(0.1)
    files, calls = min(found)
    print(f"| {name} | {files} | {calls} |", flush=True)


def run() -> None:
    """Count the four paths."""
    with tempfile.TemporaryDirectory() as folder:
        ports = start(Path(folder))
        one, other = Client(ports[0]), Client(ports[1])
        for each in (one, other):
            each.hello()
            each.take()
        for kind, name in ((32, "com.topic"), (64, "com.procedure")):
            other.send(kind, next(numbers), {}, name)
            other.take()

        def publish() -> None:
            one.send(16, next(numbers), {}, "com.topic", ["x"])
            other.take()

        def call() -> None:
            one.send(48, next(numbers), {}, "com.procedure", ["x"])
            (invocation,) = re.findall(rb"\[68,(\d+),", other.take())
            other.send(70, int(invocation), {}, ["x"])
            one.take()

        def subscribe() -> None:
            one.send(32, next(numbers), {}, f"com.new{next(numbers)}")
            one.take()

        newcomers = [Client(ports[0]) for _ in range(TIMES)]

        def join() -> None:
            newcomer = newcomers.pop()
            newcomer.hello()
            newcomer.take()

        print("| from, to | files | calls |\n| --- | --- | --- |")
        count_path("HELLO, WELCOME", join)
        count_path("PUBLISH, EVENT at another node", publish)
        count_path("CALL, RESULT of another node's callee", call)
        count_path("SUBSCRIBE, SUBSCRIBED", subscribe)


def run_and_exit(program: Callable[[], None]) -> NoReturn:
    """Run `program` and exit with its status, without waiting for the nodes' threads."""
    try:
        program()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    run_and_exit(run)
