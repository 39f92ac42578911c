"""A long message takes several event-loop iterations, and its client's later messages wait."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.rawclients import CONTINUATION, TEXT, raw_frame, ws_frame
from tests.support.transports import Bench
from wampha.transport.connection import LONG_MESSAGE

LONG = ["x" * LONG_MESSAGE]


def fragmented(body: bytes) -> bytes:
    """Frame a message so that it misses the fast path."""
    return ws_frame(body[:100], TEXT, fin=False) + ws_frame(body[100:], CONTINUATION)


@pytest.mark.parametrize(
    ("transport", "frame"), [("rawsocket", raw_frame), ("websocket", ws_frame), ("websocket", fragmented)]
)
def test_other_clients_are_served_before_a_long_message_is_routed(
    transport: str, frame: Callable[[bytes], bytes]
) -> None:
    bench = Bench()
    sender, other = (getattr(bench, f"open_{transport}")() for _ in range(2))
    messages: list[Any] = [["before"], LONG, ["behind"], LONG, ["last"]]
    sender.protocol.dataReceived(b"".join(frame(json.dumps(each).encode().ljust(101)) for each in messages))
    got, others = (conversation.received for conversation in bench.router.conversations)
    assert got == messages[:1]
    assert not sender.reading
    other.protocol.dataReceived(frame(json.dumps(["other"]).encode().ljust(101)))
    assert others == [["other"]]
    bench.turn()
    assert got == messages[:3]
    bench.turn()
    assert got == messages
    assert sender.reading


def test_a_long_message_waits_while_the_node_does_not_serve() -> None:
    bench = Bench()
    sender = bench.open_rawsocket()
    sender.protocol.dataReceived(raw_frame(json.dumps(LONG).encode()) + raw_frame(b'["behind"]'))
    bench.serving = False
    bench.turn()
    (conversation,) = bench.router.conversations
    assert conversation.received == []
    bench.serving = True
    bench.lease_gate.poll()
    assert conversation.received == [LONG, ["behind"]]
