"""Measure the cost of compressed events.

Each router runs with permessage-deflate off, and on with its defaults. One client publishes distinct sensor readings,
and all subscribers offer compression as browsers do. The benchmark reports bytes and router CPU time per delivered
event. The first subscriber decompresses and verifies every event.
"""

import json
import random
import selectors
import time
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from typing import Any, Final

from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import cpu_s, running
from bench.rig.routers import Crossbar, Router, Wampha
from tests.support.compressed import packed
from tests.support.nodes import REALM
from tests.support.rawclients import TEXT, ws_frame
from tests.support.wampclient import HELLO, SUBSCRIBE, WebSocketConnection

OFFER: Final = "Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits"
COMPRESSED: Final = 0x40
TOPIC: Final = "com.example.readings"
PATIENCE_S: Final = 60.0
LOADS: Final = ((1, 3200, 32), (1000, 24, 4))  # subscribers, events, and events in flight
SHORT_LOADS: Final = ((1, 64, 32), (20, 8, 4))
_BLOCK_END: Final = b"\0\0\xff\xff"


def readings(count: int) -> list[str]:
    """Return `count` JSON events of about 1 KiB."""
    draw = random.Random(1)
    return [
        json.dumps(
            [
                {"sensor": f"north-{row}", "value": round(draw.uniform(0, 90), 3), "unit": "celsius", "at": event + row}
                for row in range(1024 // 65)
            ],
            separators=(",", ":"),
        )
        for event in range(count)
    ]


class Subscriber(WebSocketConnection):
    """A session that counts messages and bytes. It decodes the messages only if it must verify them."""

    def __init__(self, port: int, *, looks: bool) -> None:
        self.events = self.octets = 0
        self.heard: list[Any] = []
        self._inflating: Final = zlib.decompressobj(-15)
        self._looks: Final = looks
        super().__init__(port, "websocket", "json")
        self.ask(HELLO, REALM, {"roles": {"publisher": {}, "subscriber": {}}})

    def headers(self) -> str:
        return f"{OFFER}\r\n"

    def answered(self, head: str) -> None:
        self.compresses = "permessage-deflate" in head

    def ask(self, *message: Any) -> None:
        """Send a message, and wait for the answer, which counts as an event."""
        self.send(list(message))
        before = self.events
        while self.events == before:
            self.read()

    def read(self) -> None:
        """Read the available data."""
        data, buffer = self.socket.recv(1 << 20), self._buffer
        if not data:
            raise BenchError("a router has closed a connection")
        self.octets += len(data)
        buffer += data
        while buffer:
            is_compressed = buffer[0] & COMPRESSED
            if (frame := self._take_frame()) is None:
                return
            _, opcode, body = frame
            self.events += opcode == TEXT
            if opcode == TEXT and self._looks:
                self.heard.append(json.loads(self._inflating.decompress(body + _BLOCK_END) if is_compressed else body))


def deliver(port: int, pid: int, events: list[str], receivers: int, window: int) -> tuple[float, float]:
    """Return the bytes and the router's CPU microseconds per delivered event."""
    with ExitStack() as stack:
        publisher = Subscriber(port, looks=False)
        stack.enter_context(publisher)
        subscribers: list[Subscriber] = []
        reading = stack.enter_context(selectors.DefaultSelector())
        while len(subscribers) < receivers:
            subscribers.append(subscriber := Subscriber(port, looks=not subscribers))
            stack.enter_context(subscriber)
            subscriber.ask(SUBSCRIBE, 1, {}, TOPIC)
            reading.register(subscriber.socket, selectors.EVENT_READ, subscriber)
        messages = list(_publications(events, compressed=publisher.compresses))
        _exchange(publisher, subscribers, reading, messages[:window], 2)  # warm-up
        octets, cpu = subscribers[0].octets, cpu_s([pid])
        for at in range(window, len(messages), window):
            _exchange(publisher, subscribers, reading, messages[at : at + window], 2 + at)
        delivered = len(messages) - window
        cost = (cpu_s([pid]) - cpu) / delivered / receivers
        if [message[4][0] for message in subscribers[0].heard[2:]] != list(map(json.loads, events)):
            raise BenchError("what was heard is not what was published")
        return (subscribers[0].octets - octets) / delivered, cost * 1e6


def _publications(events: list[str], *, compressed: bool) -> Iterator[bytes]:
    """Yield PUBLISH frames like a browser's, but compress each one independently."""
    for number, event in enumerate(events):
        text = f'[16,{number + 1},{{}},"{TOPIC}",[{event}]]'.encode()
        yield ws_frame(packed(text), TEXT | COMPRESSED) if compressed else ws_frame(text)


def _exchange(
    publisher: Subscriber,
    subscribers: list[Subscriber],
    reading: selectors.BaseSelector,
    messages: list[bytes],
    before: int,
) -> None:
    publisher.send_bytes(b"".join(messages))
    missing, deadline = {id(each) for each in subscribers}, time.monotonic() + PATIENCE_S
    while missing:
        for key, _ in reading.select(1.0):
            key.data.read()
            if key.data.events >= before + len(messages):
                missing.discard(id(key.data))
        if time.monotonic() > deadline:
            raise BenchError(f"{len(missing)} subscribers have not heard everything within {PATIENCE_S:.0f} s")


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    for case, compression in (("compressed", True), ("plain", False)):
        routers = Wampha(compression=compression), Crossbar(compression=compression)
        report.software.append(routers[1].version())
        rounds = [
            [_measure(router, SHORT_LOADS if options.short else LOADS) for router in routers]
            for _ in range(options.rounds)
        ]
        for name in rounds[0][0]:
            ours, theirs = ([each[side][name] for each in rounds] for side in (0, 1))
            report.add(name, ours, "Crossbar.io", theirs, case=case)
    return 0


def _measure(router: Router, loads: Sequence[tuple[int, int, int]]) -> dict[str, float]:
    found: dict[str, float] = {}
    with running([router.node()]) as (node,):
        for receivers, count, window in loads:
            octets, cpu_us = deliver(node.port, node.pid, readings(count), receivers, window)
            found.setdefault("size, bytes", octets)
            found[f"1 to {receivers:,}, µs"] = cpu_us
    return found


if __name__ == "__main__":
    run_benchmark(run)
