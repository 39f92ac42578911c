"""permessage-deflate: negotiation, compression and inflation."""

from __future__ import annotations

import random
import tracemalloc
import zlib
from typing import Final

import pytest
from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.task import Clock

from tests.support.compressed import packed, table
from wampha.transport.output.frames import WEBSOCKET_BINARY, header_length, websocket_binary, websocket_text
from wampha.transport.websocket.compression_limits import CompressionLimits
from wampha.transport.websocket.deflate import (
    COMPRESSED,
    Compression,
    Compressor,
    InflatedTooLarge,
    InvalidDeflate,
    inflate,
    inflated_pieces,
    negotiate,
)

KIB: Final = 1024
MIB: Final = 1024 * KIB


def compressor_for(window_bits: int) -> Compressor:
    return Compressor(window_bits, CompressionLimits(Clock()))


def body_of(frame: bytes) -> bytes:
    return frame[header_length(frame) :]


# ---- negotiation


@pytest.mark.parametrize(
    ("offers", "window_bits"),
    [
        (["permessage-deflate; client_max_window_bits"], 15),  # Chromium, Firefox, ws, websockets
        (["permessage-deflate"], 15),
        (["permessage-deflate; server_no_context_takeover; client_no_context_takeover"], 15),  # Go's libraries
        (['Permessage-Deflate ;server_max_window_bits = "10" ; client_max_window_bits=8'], 9),
        (["x-webkit-deflate-frame, permessage-deflate"], 15),
        (["x-other; a=1", "permessage-deflate; server_max_window_bits=9"], 9),
        (["permessage-deflate; server_max_window_bits=8, permessage-deflate; server_max_window_bits=12"], 12),
        (["permessage-deflate; of_tomorrow, permessage-deflate"], 15),
        # Netty (used by autobahn-java) would reject our response, unless it is configured to offer both parameters.
        (["permessage-deflate;client_max_window_bits,deflate-frame,x-webkit-deflate-frame"], None),
        (["permessage-deflate;server_no_context_takeover;client_no_context_takeover,deflate-frame"], 15),
        (["permessage-deflate; server_max_window_bits=8"], None),  # zlib has no such window
        (["permessage-deflate; server_max_window_bits"], None),
        (["permessage-deflate; server_max_window_bits=010"], None),
        (["permessage-deflate; server_max_window_bits=16"], None),
        (["permessage-deflate; client_max_window_bits=7"], None),
        (["permessage-deflate; client_max_window_bits="], None),
        (["permessage-deflate; client_no_context_takeover=true"], None),
        (["permessage-deflate; client_max_window_bits; client_max_window_bits"], None),
        (["permessage-deflate;"], None),
        (["permessage-bzip2", "", ",,;=,"], None),
        ([], None),
    ],
)
def test_the_first_supported_offer_is_accepted(offers: list[str], window_bits: int | None) -> None:
    found = negotiate(offers)
    assert (found and found.window_bits) == window_bits


def test_the_response_names_the_window_size_if_the_offer_does() -> None:
    expected = "permessage-deflate; server_no_context_takeover; client_no_context_takeover"
    assert negotiate(["permessage-deflate; client_max_window_bits=9"]) == (15, expected)
    for bits in (9, 15):
        offer = f"permessage-deflate; server_max_window_bits={bits}"
        assert negotiate([offer]) == (bits, f"{expected}; server_max_window_bits={bits}")


def test_few_window_sizes_cover_all_offers() -> None:
    used = [negotiate([f"permessage-deflate; server_max_window_bits={bits}"]) for bits in range(9, 16)]
    assert [each and each.window_bits for each in used] == [9, 9, 9, 12, 12, 12, 15]


@given(st.text('permessage-deflate;=, "\\_windowbits0189\t', max_size=80))
def test_negotiation_never_raises(offer: str) -> None:
    found = negotiate([offer])
    assert found is None or found.window_bits in range(9, 16)


# ---- compression


@pytest.mark.parametrize("window_bits", [9, 12, 15])
def test_clients_with_and_without_context_takeover_read_the_same_data(window_bits: int) -> None:
    compressor, keeping = compressor_for(window_bits), zlib.decompressobj(-window_bits)
    for size in (300, 1000, 20_000, 300, 128 * KIB):
        message = table(size, seed=size)
        frame = compressor.compressed(websocket_text(message))
        assert frame[0] == 0x81 | COMPRESSED
        assert len(frame) < 0.7 * size
        data = body_of(frame) + b"\0\0\xff\xff"
        assert zlib.decompressobj(-window_bits).decompress(data) == keeping.decompress(data) == message


@given(st.lists(st.binary(max_size=40).map(lambda piece: piece * 30), max_size=5))
def test_each_message_is_compressed_independently(messages: list[bytes]) -> None:
    compressor = compressor_for(12)
    for message in messages:
        frame = compressor.compressed(websocket_binary(message))
        body = body_of(frame)
        assert (inflate(body, len(message)) if frame[0] & COMPRESSED else body) == message


@pytest.mark.limit("_COMPRESSED_BYTES_MAX")  # a longer message is sent uncompressed
def test_short_incompressible_and_very_long_messages_are_sent_uncompressed() -> None:
    compressor, draw = compressor_for(15), random.Random(1)
    for frame in (
        websocket_text(b"a" * 250),
        websocket_binary(draw.randbytes(1000)),
        websocket_binary(draw.randbytes(100 * KIB)),
        websocket_binary(bytes(MIB)),
    ):
        assert compressor.compressed(frame) is frame
    assert compressor.compressed(websocket_text(b"a" * 254))[0] == 0x81 | COMPRESSED


def test_only_a_sample_of_a_long_incompressible_message_is_compressed(monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[int] = []
    pack = Compressor._deflate
    monkeypatch.setattr(Compressor, "_deflate", lambda self, data: tried.append(len(data)) or pack(self, data))
    compressor_for(15).compressed(websocket_binary(random.Random(1).randbytes(MIB // 2)))
    assert tried == [2048]


def test_a_failed_compression_does_not_affect_the_next_message(monkeypatch: pytest.MonkeyPatch) -> None:
    class Failing:
        def compress(self, _: object) -> bytes:
            raise MemoryError

    compressor = compressor_for(15)
    compressor._idle = Failing()  # type: ignore[assignment]
    with pytest.raises(MemoryError):
        compressor.compressed(websocket_text(table(1000)))
    assert inflate(body_of(compressor.compressed(websocket_text(table(500)))), 500) == table(500)


def test_equal_agreements_share_one_framing_function() -> None:
    compression = Compression(object, Clock())
    assert compression.framing(websocket_text, 15) is compression.framing(websocket_text, 15)
    assert compression.framing(websocket_text, 15) is not compression.framing(websocket_text, 10)
    assert compression.framing(websocket_binary, 15)(table(1000))[0] == WEBSOCKET_BINARY | COMPRESSED


# ---- inflation


@pytest.mark.parametrize("size", [0, 1, 16, 125, 126, 1000, 64 * KIB, 128 * KIB])
def test_messages_of_any_size_and_compressor_are_inflated(size: int) -> None:
    message = table(size)
    for window_bits in (9, 12, 15):
        for level in (0, 1, 9):
            for last in (False, True):
                data = packed(message, window_bits=window_bits, level=level, last=last)
                assert inflate(data, len(message)) == message


def test_the_examples_of_the_specification() -> None:
    for example in ("f248cdc9c90700", "000500faff48656c6c6f00", "f348cdc9c9070000", "f248050000 00ffffcac9c90700"):
        assert inflate(bytes.fromhex(example), 5) == b"Hello"  # section 7.2.3


def test_inflation_stops_at_the_size_limit() -> None:
    bomb = packed(bytes(16 * MIB), level=1)
    tracemalloc.start()
    try:
        with pytest.raises(InflatedTooLarge, match="more than 1048576 bytes"):
            inflate(bomb, MIB)
        assert tracemalloc.get_traced_memory()[1] < 3 * MIB  # the zlib module copies its output once
    finally:
        tracemalloc.stop()
    with pytest.raises(InflatedTooLarge):
        inflate(packed(bytes(1001)), 1000)


@pytest.mark.parametrize("level", [0, 1, 6])
def test_a_truncated_message_is_refused(level: int) -> None:
    for message in (b"Hello", table(300), table(3000)):
        data = packed(message, level=level)
        for part in {data[:length] for length in range(len(data))} - {b"\0"}:  # that would be an empty message
            with pytest.raises(InvalidDeflate):
                inflate(part, 10_000)


@given(st.binary(max_size=60), st.integers(0, 500), st.binary(min_size=1, max_size=3))
def test_any_input_is_inflated_or_refused(noise: bytes, at: int, damage: bytes) -> None:
    data = packed(table(1000))
    for tried in (noise, data[:at] + damage + data[at + len(damage) :]):
        try:
            assert len(inflate(tried, 1000)) <= 1000
        except (InvalidDeflate, InflatedTooLarge) as problem:
            assert str(problem)


@pytest.mark.parametrize("size", [0, 100, 16 * KIB, 100 * KIB])
@pytest.mark.parametrize("last", [False, True])
def test_blocks_may_follow_a_final_block_and_refer_to_its_data(size: int, last: bool) -> None:
    first, second = table(size), table(500)
    deflating = zlib.compressobj(wbits=-15, zdict=first[-32 * KIB :] or b" ")
    data = packed(first, last=True)[:-1] + deflating.compress(second) + deflating.flush() + packed(b"end", last=last)
    message = first + second + b"end"
    assert inflate(data, len(message)) == b"".join(inflated_pieces(data)) == message
    with pytest.raises(InflatedTooLarge):
        inflate(data, len(message) - 1)


@pytest.mark.limit("_STREAMS_MAX")
def test_the_number_of_streams_in_a_message_is_limited() -> None:
    stream = packed(b"a", last=True)[:-1]
    assert inflate(stream * 16, 100) == b"a" * 16
    with pytest.raises(InvalidDeflate, match="more than 16 DEFLATE streams"):
        inflate(stream * 17, 100)
