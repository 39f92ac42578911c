"""Queued frames can be recalled, whatever their serializer, framing and compression."""

from __future__ import annotations

from itertools import zip_longest
from typing import Any

import pytest

from tests.support.transports import Bench, RecordingTransport
from tests.support.wire import FAMILIES, Wire
from tests.unit.transport.compressing import MIB, OFFER
from tests.unit.transport.subscribers import subscribers
from wampha.messages.headers import Header, header_of
from wampha.messages.model import Event, Invocation, Result
from wampha.messages.payload import Payload

TEXT = Payload.of(["a" * 500])
KEPT = [
    Event(1, 2**53, {}, TEXT),
    Result(2, {}, TEXT),
    Invocation(3, 1, {}, TEXT),
    Event(1, 5, {"topic": "open"}, Payload.of([])),
]
UNWANTED = [
    Event(2, 2**53, {}, TEXT),
    Invocation(4, 2, {"procedure": "secret"}, TEXT),
    Event(1, 6, {"ppt_keyid": "é" * 1000, "topic": "secret"}, TEXT),
    Event(2, 7, {}, Payload.of(["a" * MIB])),
]


def connect(bench: Bench, serializer: int, way: str) -> RecordingTransport:
    if way == "rawsocket":
        return bench.open_rawsocket(0xF0 | bench.serializers[serializer].RAWSOCKET_SERIALIZER_ID)
    subprotocol = f"wamp.2.{bench.serializers[serializer].SERIALIZER_ID}{'.batched' * ('batched' in way)}"
    return bench.open_websocket(subprotocol, *[OFFER] * ("compressed" in way))


@pytest.mark.parametrize("frame_bytes_max", [None, 20])  # 20 splits headers, even compressed ones
@pytest.mark.parametrize("serializer", range(3))
@pytest.mark.parametrize("way", ["rawsocket", "websocket", "batched", "compressed", "batched compressed"])
def test_a_slow_client_gets_the_same_bytes_as_if_recalled_messages_had_never_been_sent(
    serializer: int, way: str, frame_bytes_max: int | None
) -> None:
    serializers = [Wire()[family] for family in FAMILIES]
    bench = Bench(serializers=serializers, compression=True, sent_frame_bytes_max=frame_bytes_max)
    transports = [connect(bench, serializer, way) for _ in range(2)]
    receivers = subscribers(bench)
    recalled = UNWANTED if frame_bytes_max is None else UNWANTED[:-1]  # the longest would have 50,000 frames
    mixed = [message for pair in zip_longest(recalled, KEPT) for message in pair if message is not None]
    for transport, receiver, messages in zip(transports, receivers, (mixed, KEPT), strict=True):
        receiver.client.send(KEPT[1])  # queued before the transport is full
        transport.full()
        transport.protocol.ping()
        for message in messages:
            if type(message) is Event:
                bench.delivery.deliver([receiver], message)
            else:
                receiver.client.send(message)
    seen: list[Any] = []

    def unwanted(header: Header) -> bool:
        seen.append(header)
        return header.id == 2 or header.uri == "secret"

    assert receivers[0].client.recall(unwanted) == len(recalled)
    assert seen == [header for header in map(header_of, mixed) if header is not None]
    assert bench.slow.total_bytes == 2 * receivers[1].client.used_bytes
    for transport, receiver in zip(transports, receivers, strict=True):
        bench.delivery.deliver([receiver], KEPT[0])
        transport.drained()
    assert transports[0].writes == transports[1].writes
