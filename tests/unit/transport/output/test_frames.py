"""Frames have the specified headers, and clients of one format share a group."""

from __future__ import annotations

import pytest

from tests.support.fakerouter import JsonStandIn
from wampha.transport.output.frames import (
    FrameGroups,
    TooLarge,
    rawsocket_frame,
    rawsocket_message,
    websocket_binary,
    websocket_text,
)


@pytest.mark.parametrize(
    ("length", "header"),
    [
        (0, "8100"),
        (125, "817d"),
        (126, "817e007e"),
        (65535, "817effff"),
        (65536, "817f0000000000010000"),
    ],
)
def test_websocket_lengths_use_the_shortest_form(length: int, header: str) -> None:
    body = b"x" * length
    assert websocket_text(body) == bytes.fromhex(header) + body


def test_a_long_message_is_split_into_fragments_of_one_mebibyte() -> None:
    body = bytes(range(256)) * 4096 * 2 + b"end"
    sent = websocket_binary(body)
    mebibyte = bytes.fromhex("7f0000000000100000")
    starts = (0, 10 + 2**20, 2 * (10 + 2**20))
    assert [sent[at : at + 10] for at in starts[:2]] == [b"\x02" + mebibyte, b"\x00" + mebibyte]
    assert sent[starts[2] :] == b"\x80\x03end"
    assert b"".join(sent[at + 10 : at + 10 + 2**20] for at in starts[:2]) == body[:-3]
    assert websocket_binary(body[: 2**20]) == b"\x82" + mebibyte + body[: 2**20]


def test_rawsocket_prefix_is_the_kind_and_24_bits_of_length() -> None:
    assert rawsocket_frame(2, b"abc") == b"\x02\x00\x00\x03abc"
    assert rawsocket_message(b"x" * 0x10203)[:4] == b"\x00\x01\x02\x03"


def test_connections_of_one_kind_share_a_group_and_others_do_not() -> None:
    groups, serializer = FrameGroups(), JsonStandIn()
    group = groups.group(serializer, rawsocket_message, 1024)
    assert groups.group(serializer, rawsocket_message, 1024) is group
    assert groups.group(serializer, rawsocket_message, 2048) is not group
    assert groups.group(serializer, websocket_text, 1024) is not group
    assert groups.group(JsonStandIn(), rawsocket_message, 1024) is not group


@pytest.mark.limit("RAWSOCKET_LENGTH_MAX")  # the receiver gets an ERROR instead, or misses the event
def test_a_group_refuses_what_its_clients_do_not_accept() -> None:
    group = FrameGroups().group(JsonStandIn(), rawsocket_message, 10)
    assert group.frame(["1234"]) == b"\x00\x00\x00\x08" + b'["1234"]'
    with pytest.raises(TooLarge, match="at most 10"):
        group.frame(["12345678"])
