"""A client that asks for it gets pongs while its long message arrives."""

from __future__ import annotations

from typing import Final

import pytest

from tests.support.rawclients import ws_frame
from tests.support.transports import Bench, received, websocket_request

HEADER: Final = "Wampha-Progress: pongs"
PONG: Final = b"\x8a\x00"
TEXT: Final = "x" * 5000
FRAME: Final = ws_frame(f'["{TEXT}"]'.encode())
FIRST_FRAGMENT: Final = b"\x01" + FRAME[1:]  # Autobahn parses it, as it does an oversized frame


@pytest.mark.parametrize("headers", [[HEADER], []])
def test_the_response_repeats_the_header(headers: list[str]) -> None:
    bench = Bench()
    for _ in ("parsed", "cached"):
        transport = bench.connect(bench.websocket)
        transport.protocol.dataReceived(websocket_request("wamp.2.json", "/ws", *headers))
        assert (HEADER.encode() in transport.taken()) == bool(headers)


@pytest.mark.parametrize("frame", [FRAME, FIRST_FRAGMENT], ids=["whole", "fragment"])
def test_pongs_follow_the_arrival_but_are_rare(frame: bytes) -> None:
    bench = Bench()
    transport = bench.open_websocket("wamp.2.json", HEADER)
    for start in range(0, 1000, 100):
        transport.protocol.dataReceived(frame[start : start + 100])
    assert transport.taken() == PONG
    bench.pass_time(1)
    assert transport.taken() == b""
    transport.protocol.dataReceived(frame[1000:1100])
    assert transport.taken() == PONG


def test_other_clients_get_no_pongs() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    for start in range(0, len(FRAME), 100):
        transport.protocol.dataReceived(FRAME[start : start + 100])
    assert transport.taken() == b""
    assert received(bench) == [[TEXT]]
