"""Frames decode the same however the bytes are split, and malformed input only raises FrameError."""

from __future__ import annotations

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.links.harness import forward
from wampha.links.frames import (
    KEEP_ALIVE,
    Batch,
    FrameError,
    FrameReader,
    decode_data,
    encode_batch,
    encode_message,
    framed,
)
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import NOTHING, Family, Payload
from wampha.messages.relayed import CallEnd, CancelInvoke, Invoke, InvokeMore, Originator, Reply

MIB = 1024 * 1024
RELAYED = (
    forward(2**53, b"\x93\x01\x02\x03"),
    Invoke(1, "realm1", 9, "com.add", 2**53, Originator(1, "a", "b"), {"_x": [1, None, b"\0"]}, NOTHING),
    Reply(1, CallEnd.ERROR, "com.failed", NO_OPTIONS, Payload(Family.JSON, 2, b'[1],{"a":2}')),
    CancelInvoke(2**53, "wamp.error.canceled", "kill"),
    InvokeMore(2**53, True, NOTHING),
)


@pytest.mark.parametrize("relayed", RELAYED, ids=lambda relayed: type(relayed).__name__)
def test_every_relayed_message_arrives_as_it_was_sent(relayed):
    (body,) = FrameReader(MIB).frames(encode_batch(2**64 - 1, 2**40, [encode_message(relayed, MIB)]))
    assert decode_data(body) == Batch(2**64 - 1, 2**40, [relayed])


@pytest.mark.parametrize("count", [0, 1, 3, 70_000])
def test_a_batch_arrives_as_it_was_gathered(count):
    messages = [RELAYED[number % len(RELAYED)] for number in range(count)]
    (body,) = FrameReader(10 * MIB).frames(encode_batch(7, 1, messages))
    assert decode_data(body) == Batch(7, 1, messages)


@pytest.mark.slow
@given(st.lists(st.binary(max_size=40), max_size=12), st.data())
def test_frames_do_not_depend_on_how_the_bytes_are_split(bodies, data):
    stream = b"".join(framed(body) for body in bodies)
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=10)))
    reader = FrameReader(100)
    read = []
    for start, stop in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        read += reader.frames(stream[start:stop])
    assert read == bodies


def test_a_long_frame_in_small_chunks_takes_linear_time():
    body = bytes(16 * MIB)
    stream = framed(body) + framed(b"next")
    reader = FrameReader(17 * MIB)
    read = []
    for start in range(0, len(stream), 1024):  # copying the buffer for each chunk would move 130 GiB
        read += reader.frames(stream[start : start + 1024])
    assert read == [body, b"next"]


def test_a_length_above_the_limit_is_refused_before_the_body_arrives():
    reader = FrameReader(100)
    with pytest.raises(FrameError, match="2147483648 bytes"):
        list(reader.frames(b"\x80\0\0\0"))


def test_the_limit_may_rise_between_two_frames_of_one_chunk():
    reader = FrameReader(4)
    read = []
    for body in reader.frames(framed(b"ok") + framed(b"a longer one")):
        read.append(body)
        reader.bytes_max = 100
    assert read == [b"ok", b"a longer one"]


def test_a_keep_alive_is_an_empty_frame():
    assert list(FrameReader(0).frames(KEEP_ALIVE)) == [b""]


@pytest.mark.parametrize(
    "options",
    [{"n": 2**70}, {"s": "\ud800"}, {"o": object()}, {"c": 1j}],
    ids=["big", "surrogate", "object", "complex"],
)
def test_an_unencodable_message_is_refused(options):
    relayed = Reply(1, CallEnd.RESULT, "", options, NOTHING)
    with pytest.raises(FrameError, match="cannot encode"):
        encode_message(relayed, MIB)


def test_a_frame_that_the_peer_would_refuse_is_not_written():
    with pytest.raises(FrameError, match="link_frame_bytes_max"):
        encode_message(forward(1, bytes(2 * MIB)), MIB)


@pytest.mark.slow
@given(st.sampled_from(RELAYED), st.data())
def test_mutated_frames_decode_or_raise_frame_error(relayed, data):
    body = bytearray(encode_batch(7, 1, [relayed])[4:])
    for _ in range(data.draw(st.integers(1, 4))):
        position = data.draw(st.integers(0, len(body) - 1))
        body[position : position + data.draw(st.integers(0, 3))] = data.draw(st.binary(max_size=4))
        body = body or bytearray(b"\x90")
    with contextlib.suppress(FrameError):
        decode_data(bytes(body))


@given(st.binary(max_size=200))
def test_random_bytes_decode_or_raise_frame_error(body):
    with contextlib.suppress(FrameError):
        decode_data(body)


@pytest.mark.parametrize("body", [b"", b"\x90", b"\x91" * 100_000, b"\x81" * 100_000, b"\x94\x09\x01\x01\x90"])
def test_hostile_frames_are_refused(body):
    with pytest.raises(FrameError):
        decode_data(body)
