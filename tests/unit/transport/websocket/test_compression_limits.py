"""Compression and long messages before login take a limited amount of the node's time and memory."""

from __future__ import annotations

import json
import tracemalloc
from typing import Any

import pytest

from tests.support.compressed import packed, table
from tests.support.fakerouter import FakeConversation, FakeRouter
from tests.support.rawclients import BINARY, TEXT, raw_frame, ws_frame
from tests.support.transports import Bench, RecordingTransport
from tests.unit.transport.compressing import KIB, MIB, OFFER, close_frame, compressing
from tests.unit.transport.subscribers import event, subscribers
from wampha.errors import RetryLater
from wampha.transport.websocket import compression_limits
from wampha.transport.websocket.deflate import COMPRESSED


def long_message(size: int, code: int = 16) -> bytes:
    return json.dumps([code, "a" * size]).encode()


def deflated(message: bytes, opcode: int = TEXT) -> bytes:
    return ws_frame(packed(message), opcode | COMPRESSED)


def counts(bench: Bench) -> list[int]:
    return [len(each.received) for each in bench.router.conversations]


def unparsed(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bench.serializers[0], "parse", lambda data: pytest.fail("the message was parsed"))


# ---- before a session is open


@pytest.mark.parametrize("way", ["rawsocket", "websocket", "batch"])
@pytest.mark.parametrize(
    ("established", "code", "name"),
    [(False, 1, "HELLO"), (False, 16, "a message outside a session"), (True, 6, "GOODBYE")],
)
def test_a_long_session_message_is_refused_without_parsing(
    way: str, established: bool, code: int, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench, message = Bench(options_bytes_max=20 * KIB), long_message(20 * KIB, code)
    if way == "rawsocket":
        transport, frame = bench.open_rawsocket(), raw_frame(message)
    elif way == "websocket":
        transport, frame = bench.open_websocket(), ws_frame(message)
    else:
        transport, frame = bench.open_websocket("wamp.2.json.batched"), ws_frame(message + b"\x1e")
    (conversation,) = bench.router.conversations
    conversation.established = established
    unparsed(bench, monkeypatch)
    transport.protocol.dataReceived(frame)
    assert conversation.violations == [f"{name} has more than 20480 bytes"]
    assert bench.counted == {"messages_too_large": 1}


@pytest.mark.parametrize("subprotocol", ["wamp.2.json", "wamp.2.json.batched"])
def test_before_login_a_message_is_inflated_only_up_to_the_limit_for_hello(subprotocol: str) -> None:
    bench = compressing(options_bytes_max=20 * KIB)
    transport = bench.open_websocket(subprotocol, OFFER)
    bench.router.conversations[0].established = False
    transport.protocol.dataReceived(deflated(long_message(10 * KIB) + b"\x1e" * subprotocol.endswith("batched")))
    assert counts(bench) == [1]
    transport.protocol.dataReceived(deflated(long_message(MIB)))
    assert close_frame(transport) == (1009, "a compressed message is too large: it inflates to more than 20480 bytes")


# ---- time


@pytest.mark.parametrize(("established", "size", "turns"), [(True, 2 * MIB, 8), (False, 512 * KIB, 8)])
def test_bombs_of_all_clients_take_turns_and_delay_no_smaller_message(established: bool, size: int, turns: int) -> None:
    bench = compressing()
    *senders, small, medium = (bench.open_websocket("wamp.2.json", OFFER) for _ in range(5))
    bomb = deflated(long_message(size))
    for sender, conversation in zip(senders, bench.router.conversations, strict=False):
        conversation.established = established
        sender.protocol.dataReceived(bomb + ws_frame(b"[1]"))
    small.protocol.dataReceived(deflated(b"[1]"))
    assert counts(bench)[1:] == [0, 0, 1, 0]
    medium.protocol.dataReceived(deflated(long_message(100 * KIB)))
    for _ in range(turns - 1):
        bench.turn()
    assert counts(bench) == [2, 0, 0, 1, 1]
    bench.clock.advance(0)
    assert counts(bench) == [2, 2, 2, 1, 1]
    assert all(sender.reading for sender in senders)


def test_a_queued_message_waits_for_the_lease_and_a_lost_connection_blocks_no_other() -> None:
    bench = compressing()
    senders = [bench.open_websocket("wamp.2.json", OFFER) for _ in range(3)]
    for sender in senders:
        sender.protocol.dataReceived(deflated(long_message(600 * KIB)))
    senders[1].lose()
    bench.serving = False
    bench.clock.advance(0)
    assert counts(bench) == [1, 0, 0]
    bench.serving = True
    bench.lease_gate.poll()
    assert counts(bench) == [1, 0, 1]


@pytest.mark.slow
def test_a_long_event_is_compressed_for_two_formats_at_most() -> None:
    bench = compressing()
    clients = [
        bench.open_websocket(subprotocol, f"{OFFER}; server_max_window_bits={bits}")
        for subprotocol in ("wamp.2.json", "wamp.2.json.batched", "wamp.2.msgpack")
        for bits in (9, 12, 15)
    ]
    for _ in range(2):
        bench.delivery.deliver(subscribers(bench), event(table(800 * KIB)))
        bench.clock.advance(0)
        assert [bool(client.taken()[0] & COMPRESSED) for client in clients] == [True] * 2 + [False] * 7


# ---- memory


class Authorizing:
    """A node at which every message waits until `allow` is called."""

    def __init__(self) -> None:
        self.allowed = False
        self.accepted: list[Any] = []
        self.bench = Bench(FakeRouter(self._receive), compression=True)

    def _receive(self, conversation: FakeConversation, message: Any) -> None:
        conversation.received.clear()
        if not self.allowed:
            raise RetryLater(self)
        self.accepted.append(message)

    def connect(self, subprotocol: str, frame: bytes) -> RecordingTransport:
        transport = self.bench.open_websocket(subprotocol, OFFER)
        transport.protocol.dataReceived(frame)
        self.bench.clock.advance(0)
        return transport

    def allow(self) -> None:
        self.allowed = True
        self.bench.delivery.unblock(self)
        self.bench.clock.advance(0)


@pytest.mark.slow
@pytest.mark.limit("_USED_BYTES_MAX")  # further messages wait in compressed form
@pytest.mark.parametrize("subprotocol", ["wamp.2.json", "wamp.2.json.batched", "wamp.2.msgpack.batched"])
@pytest.mark.parametrize("size", [600 * KIB, 1100 * KIB])
def test_waiting_messages_share_one_memory_limit_and_none_is_lost(
    subprotocol: str, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compression_limits, "_USED_BYTES_MAX", 2 * size + KIB)
    messages = [long_message(size), b"[2]", long_message(size, 32)]
    if subprotocol == "wamp.2.json":
        frame = b"".join(map(deflated, messages))
    elif subprotocol == "wamp.2.json.batched":
        frame = deflated(b"".join(each + b"\x1e" for each in messages))
    else:
        frame = deflated(b"".join(len(each).to_bytes(4) + each for each in messages), BINARY)
    node = Authorizing()
    tracemalloc.start()
    try:
        clients = [node.connect(subprotocol, frame) for _ in range(8)]
        assert tracemalloc.get_traced_memory()[0] < 4 * size
    finally:
        tracemalloc.stop()
    clients.pop(0).lose()
    node.allow()
    assert sorted(node.accepted) == sorted(json.loads(each) for each in messages * 7)
    assert node.bench.compression is not None and node.bench.compression.limits.used_bytes == 0
    assert all(client.reading for client in clients)


@pytest.mark.parametrize("end", [b"", b"[0"])
def test_the_rest_of_a_batch_stays_compressed_and_keeps_its_order(end: bytes) -> None:
    values = [[number, "a" * 1000] for number in range(1000)]
    frame = deflated(b"".join(json.dumps(each).encode() + b"\x1e" for each in values) + end)
    node = Authorizing()
    tracemalloc.start()
    try:
        node.connect("wamp.2.json.batched", frame)
        assert tracemalloc.get_traced_memory()[0] < 200 * KIB
    finally:
        tracemalloc.stop()
    node.allow()
    assert node.accepted == values
    assert len(node.bench.router.conversations[0].violations) == bool(end)
