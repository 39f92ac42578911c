"""Compressed WebSocket connections: negotiation, fragments, compression bombs, corrupt data and events."""

from __future__ import annotations

import json
import struct
from typing import Any, Final

import pytest

from tests.support.compressed import packed, table
from tests.support.rawclients import BINARY, CLOSE, CONTINUATION, PING, PONG, TEXT, ws_frame
from tests.support.transports import Bench, received, websocket_request
from tests.unit.transport.compressing import KIB, MIB, OFFER, close_frame, compressing
from tests.unit.transport.subscribers import event, subscribers
from wampha.routing.sessions.end_reasons import EndReason
from wampha.transport.output.frames import header_length
from wampha.transport.websocket.compressed import CompressedWebSocketConnection
from wampha.transport.websocket.deflate import COMPRESSED, Compressor, inflate
from wampha.transport.websocket.protocol import WebSocketConnection

SMALL_WINDOW: Final = "Sec-WebSocket-Extensions: permessage-deflate; server_max_window_bits=9"


def message(size: int) -> tuple[Any, bytes]:
    """Return a message of about this size, and its JSON form."""
    text = table(max(0, size - 4)).decode()
    return [text], json.dumps([text]).encode()


# ---- opening handshake


def test_compression_is_negotiated_only_if_offered() -> None:
    bench = compressing()
    answers, connections = [], []
    for offers in ([OFFER], [SMALL_WINDOW], [], ["Sec-WebSocket-Extensions: x-other"], ["X: 1", OFFER.lower()]):
        transport = bench.connect(bench.websocket)
        transport.protocol.dataReceived(websocket_request("wamp.2.json", "/ws", *offers))
        head = transport.taken().decode()
        assert head.startswith("HTTP/1.1 101 ")
        answers.append([line for line in head.split("\r\n") if "xtensions" in line])
        connections.append(type(transport.protocol))
    agreed = "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; client_no_context_takeover"
    assert answers == [[agreed], [f"{agreed}; server_max_window_bits=9"], [], [], [agreed]]
    assert [each is CompressedWebSocketConnection for each in connections] == [True, True, False, False, True]
    assert connections[2:4] == [WebSocketConnection] * 2


def test_an_offer_after_the_request_head_is_ignored() -> None:
    bench = compressing()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request() + ws_frame(b'["\r\n' + OFFER.encode() + b'"]', mask=bytes(4)))
    assert b"xtensions" not in transport.taken()


# ---- fragments and partial frames


@pytest.mark.parametrize("size", [16, 64, 256, KIB, 4 * KIB, 16 * KIB, 64 * KIB, 128 * KIB])
@pytest.mark.parametrize("fragment", [None, 256, 4096])
def test_messages_of_all_sizes_whole_and_in_fragments(size: int, fragment: int | None) -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json", OFFER)
    sent = []
    for window_bits in (9, 15):
        value, text = message(size)
        sent += [value, [window_bits]]
        data = packed(text, window_bits=window_bits)
        step = fragment or len(data)
        pieces = [data[at : at + step] for at in range(0, len(data), step)]
        stream = b"".join(
            ws_frame(piece, CONTINUATION if number else TEXT | COMPRESSED, fin=number == len(pieces) - 1)
            for number, piece in enumerate(pieces)
        )
        stream += ws_frame(json.dumps([window_bits]).encode())  # not compressed, though it was agreed
        for at in range(0, len(stream), 5000):
            transport.protocol.dataReceived(stream[at : at + 5000])
            bench.clock.advance(0)
    assert received(bench) == sent
    assert transport.taken() == b""


@pytest.mark.parametrize("step", [1, 3, 11, 1000])
def test_compressed_and_plain_messages_may_alternate_with_control_frames(step: int) -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json", OFFER)
    data = packed(b'["compressed"]')
    stream = (
        ws_frame(b"[1]")
        + ws_frame(data, TEXT | COMPRESSED)
        + ws_frame(data, TEXT | COMPRESSED)
        + ws_frame(b"[2]")
        + ws_frame(b"", PING)
        + ws_frame(data[:3], TEXT | COMPRESSED, fin=False)
        + ws_frame(b"", PING)
        + ws_frame(data[3:], CONTINUATION)
        + ws_frame(b"[", TEXT, fin=False)
        + ws_frame(b"3]", CONTINUATION)
        + ws_frame(data, TEXT | COMPRESSED)
    )
    for at in range(0, len(stream), step):
        transport.protocol.dataReceived(stream[at : at + step])
    compressed = ["compressed"]
    assert received(bench) == [[1], compressed, compressed, [2], compressed, [3], compressed]
    assert transport.taken() == bytes((0x80 | PONG, 0)) * 2


def test_batches_are_inflated_before_splitting_and_sent_compressed() -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json.batched", OFFER)
    transport.protocol.dataReceived(ws_frame(packed(b"[1]\x1e[2]\x1e"), TEXT | COMPRESSED) + ws_frame(b"[3]\x1e"))
    assert received(bench) == [[1], [2], [3]]
    for value in ([1], [table(1000).decode()], [2]):
        bench.router.conversations[0].client.send(value)
    bench.delivery.flush()
    data = transport.taken()
    assert data.startswith(b"\x81\x04[1]\x1e") and data.endswith(b"\x81\x04[2]\x1e")
    long = data[6:-6]
    assert long[0] == 0x80 | TEXT | COMPRESSED
    assert inflate(long[header_length(long) :], 2000) == json.dumps([table(1000).decode()]).encode() + b"\x1e"


@pytest.mark.limit("_PORTION_MAX")
def test_other_clients_are_served_after_many_inflated_bytes() -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json", OFFER)
    value = "a" * 60 * KIB
    transport.protocol.dataReceived(ws_frame(packed(json.dumps([value]).encode()), TEXT | COMPRESSED) * 7)
    assert len(received(bench)) == 2
    assert not transport.reading
    for count in (4, 6, 7):
        bench.turn()
        assert len(received(bench)) == count
    assert transport.reading


@pytest.mark.parametrize("subprotocol", ["wamp.2.json", "wamp.2.msgpack"])
def test_compressed_binary_messages_may_come_in_fragments_and_beside_plain_ones(subprotocol: str) -> None:
    bench = compressing()
    transport = bench.open_websocket(subprotocol, OFFER)
    message = b"[1]"  # the bench reads JSON in both
    body = packed(message)
    fragments = ws_frame(body[:2], BINARY | COMPRESSED, fin=False) + ws_frame(body[2:], CONTINUATION)
    whole, plain = ws_frame(body, BINARY | COMPRESSED), ws_frame(message, BINARY)
    transport.protocol.dataReceived(fragments + whole + plain + fragments + plain + whole)
    assert received(bench) == [[1]] * 6


# ---- invalid input


@pytest.mark.parametrize("fragments", [False, True])
def test_a_bomb_closes_only_its_connection_and_is_counted(fragments: bool) -> None:
    bench = compressing(message_bytes_max=MIB)
    transport, other = bench.open_websocket("wamp.2.json", OFFER), bench.open_websocket("wamp.2.json", OFFER)
    bomb = packed(b"[" + b" " * 20 * MIB + b"]", level=1)
    pieces = (
        ws_frame(bomb[:100], TEXT | COMPRESSED, fin=False) + ws_frame(bomb[100:], CONTINUATION)
        if fragments
        else ws_frame(bomb, TEXT | COMPRESSED)
    )
    transport.protocol.dataReceived(pieces + ws_frame(b"[1]"))
    assert close_frame(transport) == (1009, "a compressed message is too large: it inflates to more than 1048576 bytes")
    assert bench.counted == {"messages_too_large": 1, "protocol_violations": 1}
    other.protocol.dataReceived(ws_frame(b"[2]"))
    assert [each.received for each in bench.router.conversations] == [[], [[2]]]


@pytest.mark.parametrize("fragments", [False, True])
def test_corrupt_data_closes_the_connection_with_a_reason(fragments: bool) -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json", OFFER)
    data = packed(table(1000))[:-20]
    frames = ws_frame(data[:9], TEXT | COMPRESSED, fin=False) + ws_frame(data[9:], CONTINUATION)
    transport.protocol.dataReceived(frames if fragments else ws_frame(data, TEXT | COMPRESSED))
    code, reason = close_frame(transport)
    assert code == 1007
    assert reason.startswith("a compressed message cannot be inflated: ")
    assert bench.counted == {"protocol_violations": 1}
    ending = bench.router.conversations[0].ending
    assert ending is not None and ending.cause is EndReason.VIOLATION
    transport.protocol.dataReceived(ws_frame(struct.pack(">H", 1000), CLOSE))
    assert transport.half_closed


@pytest.mark.parametrize(
    "frames",
    [
        pytest.param(ws_frame(b"", PING | COMPRESSED), id="control frame"),
        pytest.param(
            ws_frame(b"[", fin=False) + ws_frame(packed(b"1]"), CONTINUATION | COMPRESSED), id="later fragment"
        ),
        pytest.param(ws_frame(packed(b"[1]"), TEXT | 0x20), id="RSV2"),
        pytest.param(ws_frame(packed(b"[1]"), TEXT | COMPRESSED | 0x10), id="RSV1 and 3"),
    ],
)
def test_reserved_bits_elsewhere_are_violations(frames: bytes) -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json", OFFER)
    transport.protocol.dataReceived(frames)
    assert close_frame(transport)[0] == 1002
    assert received(bench) == []


def test_compressed_messages_without_negotiation_are_violations() -> None:
    for bench in (Bench(), compressing()):
        transport = bench.open_websocket("wamp.2.json", *([] if bench.compression else [OFFER]))
        transport.protocol.dataReceived(ws_frame(packed(b"[1]"), TEXT | COMPRESSED))
        assert close_frame(transport)[0] == 1002


def test_a_compressed_message_of_the_wrong_kind_is_answered_like_any_other() -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.msgpack", OFFER)
    transport.protocol.dataReceived(ws_frame(packed(b"[1]"), TEXT | COMPRESSED))
    assert bench.router.conversations[0].violations == ["the subprotocol wamp.2.msgpack uses binary messages only"]


# ---- events


def test_an_event_is_compressed_once_for_all_with_the_same_window(monkeypatch: pytest.MonkeyPatch) -> None:
    windows: list[int] = []
    pack = Compressor._deflate
    monkeypatch.setattr(
        Compressor, "_deflate", lambda self, data: windows.append(self._window_bits) or pack(self, data)
    )
    bench = compressing()
    large = [bench.open_websocket("wamp.2.json", OFFER) for _ in range(50)]
    small = [bench.open_websocket("wamp.2.json", SMALL_WINDOW) for _ in range(50)]
    plain = [bench.open_websocket() for _ in range(3)]
    payload = json.dumps([table(1000).decode()]).encode()
    bench.delivery.deliver(subscribers(bench), event(payload))
    bench.delivery.flush()
    assert windows == [15, 9]
    assert len({id(transport.writes[0]) for transport in large}) == 1
    expected = plain[0].taken()
    for transport in (large[0], small[0]):
        frame = transport.taken()
        assert frame[0] == 0x80 | TEXT | COMPRESSED
        assert len(frame) < len(expected) / 2
        assert inflate(frame[header_length(frame) :], 2000) == expected[header_length(expected) :]


@pytest.mark.parametrize("plain", [9, 1999])
def test_compressed_and_plain_frames_share_the_limit_per_iteration(plain: int) -> None:
    bench = compressing()
    transport = bench.open_websocket("wamp.2.json", OFFER)
    frames = ws_frame(b"[1]") * plain + ws_frame(packed(b"[2]"), TEXT | COMPRESSED)
    repeats = 4000 // (plain + 1)
    transport.protocol.dataReceived(frames * repeats)
    assert len(received(bench)) <= 2000
    for _ in range(6):
        bench.turn()
    assert received(bench) == ([[1]] * plain + [[2]]) * repeats
    assert transport.reading


@pytest.mark.parametrize("has_relays", [False, True])
@pytest.mark.parametrize("headers", [[], ["wampha-uplink: 1"]])
def test_only_an_expected_uplink_gets_compression_from_a_listener_without_it(
    has_relays: bool, headers: list[str]
) -> None:
    bench = Bench()
    compression = compressing().compression
    bench.router.has_relays = has_relays
    bench.service.uplink_compression = lambda: compression
    transport = bench.open_websocket("wamp.2.json", OFFER, *headers)
    transport.protocol.dataReceived(ws_frame(packed(b"[1]"), TEXT | COMPRESSED))
    assert bool(received(bench)) == (has_relays and bool(headers))
