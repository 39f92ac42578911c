"""With `sent_frame_bytes_max`, no WebSocket frame to a client exceeds that size."""

from __future__ import annotations

import json
import random
from typing import Any, Final

import pytest
from websockets.extensions.permessage_deflate import PerMessageDeflate
from websockets.frames import Opcode
from websockets.protocol import OPEN, Protocol, Side

from tests.fuzz.clients import websocket_frames
from tests.support.fakerouter import JsonStandIn
from tests.support.rawclients import CONTINUATION, PING, ws_frame
from tests.support.transports import Bench, received
from tests.unit.transport.compressing import KIB, MIB, OFFER
from tests.unit.transport.subscribers import event, subscribers
from wampha.transport.output.frames import websocket_text
from wampha.transport.websocket import message_batching
from wampha.transport.websocket.deflate import COMPRESSED, Compressor

NETTY: Final = "Sec-WebSocket-Extensions: deflate-frame"
WAYS: Final = {
    "plain": ("wamp.2.json",),
    "netty": ("wamp.2.json", NETTY),
    "compressed": ("wamp.2.json", OFFER),
    "batched": ("wamp.2.json.batched",),
    "batched compressed": ("wamp.2.json.batched", OFFER),
}


def text(size: int) -> str:
    """Return a text that compression halves, so that it still needs several frames."""
    return random.Random(size).randbytes(size // 2 + 1).hex()[:size]


def payload_sizes(data: bytes) -> list[int]:
    return [len(body) for _, body in websocket_frames(data)]


def read(data: bytes) -> list[Any]:
    """Return the WAMP messages and the opcodes of control frames, as an independent parser reads them."""
    client = Protocol(Side.CLIENT, state=OPEN, max_size=None)
    client.extensions = [PerMessageDeflate(True, True, 15, 15)]
    client.receive_data(data)
    assert client.parser_exc is None
    found: list[Any] = []
    message = b""
    for frame in client.events_received():
        if frame.opcode in (Opcode.PING, Opcode.PONG):
            found.append(frame.opcode)
            continue
        message += frame.data
        if frame.fin:
            found += [json.loads(each) for each in message.split(message_batching.SEPARATOR) if each]
            message = b""
    assert not message
    return found


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("limit", "longest"), [(KIB, 10 * KIB), (64 * KIB, 200 * KIB), (300_000, MIB + 5000)])
def test_messages_arrive_whole_in_short_frames(way: str, limit: int, longest: int) -> None:
    bench = Bench(compression=True, sent_frame_bytes_max=limit)
    transport = bench.open_websocket(*WAYS[way])
    (receiver,) = subscribers(bench)
    sent = [[text(size)] for size in (longest, 1, limit - 4, limit - 3, *[200] * 20)]
    for message in sent:
        receiver.client.send(message)
    receiver.client.flush(at_once=True)
    data = transport.taken()
    assert max(payload_sizes(data)) == limit
    assert read(data) == sent
    assert bool(data[0] & COMPRESSED) == ("compressed" in way and longest < MIB)


@pytest.mark.parametrize(
    ("way", "limit", "size", "frames"),
    [
        ("plain", KIB, KIB, [KIB]),
        ("plain", KIB, KIB + 1, [KIB, 1]),
        ("plain", KIB, 2 * KIB, [KIB, KIB]),
        ("plain", None, MIB, [MIB]),
        ("plain", None, MIB + 1, [MIB, 1]),
        ("plain", 2 * MIB, MIB + 1, [MIB, 1]),
        ("netty", None, 2 * MIB + 1, [2 * MIB + 1]),
        ("netty", 2 * MIB, 2 * MIB + 1, [2 * MIB, 1]),
    ],
)
def test_a_message_is_split_only_above_the_limit(way: str, limit: int | None, size: int, frames: list[int]) -> None:
    bench = Bench(sent_frame_bytes_max=limit)
    transport = bench.open_websocket(*WAYS[way])
    (receiver,) = subscribers(bench)
    receiver.client.send(["x" * (size - len('[""]'))])
    bench.delivery.flush()
    assert payload_sizes(transport.taken()) == frames


@pytest.mark.parametrize(("way", "count"), [("plain", 1000), ("compressed", 20), ("batched compressed", 20)])
def test_an_event_is_encoded_once_for_all_receivers(way: str, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = Bench(compression=True, sent_frame_bytes_max=KIB)
    for _ in range(count):
        bench.open_websocket(*WAYS[way])
    steps = []
    encode = JsonStandIn.encode
    compressed = Compressor.compressed
    monkeypatch.setattr(JsonStandIn, "encode", lambda *given: steps.append("encode") or encode(*given))
    monkeypatch.setattr(Compressor, "compressed", lambda *given: steps.append("compress") or compressed(*given))
    receivers = subscribers(bench)
    bench.delivery.deliver(receivers, event(json.dumps([text(5 * KIB)]).encode()))
    assert steps == (["encode", "compress"] if "compressed" in way else ["encode"])
    (frames,) = {id(each.client.queue[0]): each.client.queue[0] for each in receivers}.values()
    assert max(payload_sizes(frames)) == KIB


def test_pings_in_both_directions_leave_split_messages_intact() -> None:
    bench = Bench(sent_frame_bytes_max=KIB)
    transport = bench.open_websocket()
    (receiver,) = subscribers(bench)
    long = [text(5 * KIB)]
    transport.protocol.dataReceived(ws_frame(b"[1,", fin=False))
    transport.full()
    receiver.client.send(long)
    transport.protocol.dataReceived(ws_frame(b"", PING))
    transport.protocol.ping()
    receiver.client.send(long)
    transport.drained()
    transport.protocol.dataReceived(ws_frame(b"2]", CONTINUATION))
    assert read(transport.taken()) == [long, Opcode.PONG, Opcode.PING, long]
    assert received(bench) == [[1, 2]]


@pytest.mark.parametrize(
    ("limit", "size", "frames"),
    [
        (KIB, KIB // 2, [KIB, KIB // 2]),
        (MIB, 32 * KIB, [64 * KIB, 32 * KIB]),
        (None, 32 * KIB, [64 * KIB, 32 * KIB]),
    ],
)
def test_a_batch_grows_up_to_the_limit_or_64_kib(limit: int | None, size: int, frames: list[int]) -> None:
    bench = Bench(sent_frame_bytes_max=limit)
    transport = bench.open_websocket(*WAYS["batched"])
    (receiver,) = subscribers(bench)
    for _ in range(3):
        receiver.client.send(["x" * (size - len('[""]') - len(message_batching.SEPARATOR))])
    receiver.client.flush(at_once=True)
    assert payload_sizes(transport.taken()) == frames


def test_a_postponed_write_of_several_batches_is_not_merged_again() -> None:
    batching = message_batching.TEXT
    messages = [[text(40 * KIB)], [text(41 * KIB)], [1]]
    frames = [batching.framing(json.dumps(each).encode()) for each in messages]
    postponed = batching.join(frames[:2])
    assert postponed[0] == websocket_text(b"")[0]
    assert read(batching.join([postponed, frames[2]])) == messages
