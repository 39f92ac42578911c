"""Measure how long other clients wait while one sends a large message.

    python -m tests.integration.large_messages --nodes 3 --megabytes 1,8,16

One session calls a procedure every 10 ms, while a caller and a callee exchange one large message at a time. Each output
line covers one size, connection type and payload. It shows that session's longest wait with and without a large message
in transit, as the minimum and median of several tries.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any, Final

from tests.support.compressed import packed
from tests.support.nodes import REALM, Cluster, NodeProcess, client_settings, free_ports
from tests.support.wampclient import (
    CALL,
    HELLO,
    INVOCATION,
    REGISTER,
    REGISTERED,
    RESULT,
    ROLES,
    WELCOME,
    YIELD,
    Connection,
    RawSocketConnection,
    Session,
    WebSocketConnection,
)

MEGABYTE: Final = 2**20
OVERHEAD: Final = 4096  # bytes reserved per message, so that 16 MB just fit the limit
PERIOD_S: Final = 0.01
PATIENCE_S: Final = 60.0
PROBED: Final = "test.probed.{port}"
LARGE: Final = "test.large"
QUIET_S: Final = 0.3
COMPRESSED: Final = 0x40  # RSV1 (RFC 7692, section 6)


def _text(size: int) -> Any:
    return "x" * size


def _records(size: int) -> Any:
    record = {"id": 1000000, "name": 'the "north" sensor', "values": [20.5, 21.25], "note": "n" * 250}
    return [record] * (size // len(json.dumps([record], separators=(",", ":"))))


PAYLOADS: Final[Mapping[str, Callable[[int], Any]]] = {"text": _text, "records": _records}


def _probe(port: int, asked: Any) -> None:
    """Call our own procedure every 10 ms. On request, report the longest wait since the last request."""
    with Session(port, "rawsocket") as session:
        session.connection.send([REGISTER, 1, {}, PROBED.format(port=port)])
        session.next(REGISTERED)
        longest, request = 0.0, 1
        while True:
            request += 1
            began = time.monotonic()
            session.connection.send([CALL, request, {}, PROBED.format(port=port)])
            session.connection.send([YIELD, session.next(INVOCATION, PATIENCE_S)[1], {}])
            session.next(RESULT, PATIENCE_S)
            took = time.monotonic() - began
            longest = max(longest, took)
            if asked.poll(max(0.0, PERIOD_S - took)):
                if not asked.recv():
                    return
                asked.send(longest)
                longest = 0.0


@contextmanager
def probing(port: int) -> Iterator[Callable[[], float]]:
    """Run the probe in a process. Yield a function that returns the longest wait since its last call, in seconds."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=_probe, args=(port, theirs), daemon=True)
    process.start()

    def longest() -> float:
        ours.send(True)
        answer: float = ours.recv()
        return answer

    try:
        longest()
        yield longest
    finally:
        ours.send(False)
        process.join(PATIENCE_S)


class CompressingConnection(WebSocketConnection):
    """A connection that compresses its messages, as browsers do."""

    def headers(self) -> str:
        return "Sec-WebSocket-Extensions: permessage-deflate\r\n"

    def frame(self, payload: bytes) -> bytes:
        frame = bytearray(super().frame(packed(payload, level=1)))
        frame[0] |= COMPRESSED
        return bytes(frame)

    def _take_frame(self) -> tuple[int, int, bytes] | None:
        compressed = self._buffer[:1] > b"\xbf"
        frame = super()._take_frame()
        if frame is None or not compressed:
            return frame
        return (*frame[:2], zlib.decompress(frame[2] + b"\0\0\xff\xff\3\0", -15))


KINDS: Final[Mapping[str, type[Connection]]] = {
    "websocket": WebSocketConnection,
    "rawsocket": RawSocketConnection,
    "deflate": CompressingConnection,
}


def _joined(port: int, kind: str) -> Connection:
    """Open a session. `kind` looks like `websocket/json`."""
    transport, serializer = kind.split("/")
    connection = KINDS[transport](port, transport, serializer)
    connection.send([HELLO, REALM, {"roles": ROLES}])
    assert connection.receive()[0] == WELCOME
    return connection


def waits(
    nodes: Sequence[NodeProcess], kinds: Sequence[str], value: Any, tries: int
) -> tuple[list[float], list[float]]:
    """Return other clients' longest waits in seconds, with and without a large call and result in transit.

    The caller is on the first node and the callee on the last. Each wait is the maximum over all nodes.
    """
    with ExitStack() as stack:
        longest = [stack.enter_context(probing(node.port)) for node in nodes]
        caller = stack.enter_context(_joined(nodes[0].port, kinds[0]))
        callee = stack.enter_context(_joined(nodes[-1].port, kinds[-1]))
        callee.send([REGISTER, 1, {}, LARGE])
        assert callee.receive()[0] == REGISTERED
        busy, idle = [], []
        for request in range(1, tries + 1):
            call = caller.frame(caller.encode([CALL, request, {}, LARGE, [value]]))
            answer = callee.frame(callee.encode([YIELD, request, {}, [value]]))
            _ask(longest)
            time.sleep(QUIET_S)
            idle.append(_ask(longest))
            caller.send_bytes(call)
            _, invocation, *_ = callee.receive(PATIENCE_S)
            assert invocation == request
            callee.send_bytes(answer)
            assert caller.receive(PATIENCE_S)[0] == RESULT
            busy.append(_ask(longest))
    return busy, idle


def _told(seconds: Sequence[float]) -> str:
    return f"{1000 * min(seconds):.0f} ({1000 * median(seconds):.0f})"


def _ask(longest: Sequence[Callable[[], float]]) -> float:
    return max(each() for each in longest)


@contextmanager
def started(count: int) -> Iterator[list[NodeProcess]]:
    """Run `count` nodes."""
    with tempfile.TemporaryDirectory() as folder:
        if count > 1:
            nodes = list(Cluster(Path(folder), count))
        else:
            (port,) = free_ports(1)
            nodes = [NodeProcess(Path(folder), "large", port, client_settings(port))]
        for node in nodes:
            node.settings["listeners"][0]["compression"] = True
        try:
            for node in nodes:
                node.launch()
            for node in nodes:
                node.wait_until_serving()
            yield nodes
            for node in nodes:
                counters = node.status()["counters"]
                print(f"{node.name}: {counters.get('leases_lost', 0)} times suspended", flush=True)
        finally:
            for node in nodes:
                node.kill()


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--megabytes", default="1,4,8,16")
    parser.add_argument("--kinds", default="websocket/json", help="caller's, or caller's:callee's, with commas between")
    parser.add_argument("--payloads", default=",".join(PAYLOADS))
    parser.add_argument("--tries", type=int, default=5)
    arguments = parser.parse_args()
    with started(arguments.nodes) as nodes:
        for kinds in arguments.kinds.split(","):
            for payload in arguments.payloads.split(","):
                for megabytes in map(float, arguments.megabytes.split(",")):
                    value = PAYLOADS[payload](int(megabytes * MEGABYTE) - OVERHEAD)
                    busy, idle = waits(nodes, kinds.split(":"), value, arguments.tries)
                    print(
                        f"{kinds} {payload} {megabytes:g} MB: {_told(busy)} ms, without it {_told(idle)}",
                        flush=True,
                    )


if __name__ == "__main__":
    main()
