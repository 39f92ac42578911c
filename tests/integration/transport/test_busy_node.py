"""A real node that is behind shares its writes."""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack

import pytest

from tests.support.nodes import NodeProcess
from tests.support.wampclient import EVENT, PUBLISH, Session

PUBLISHERS = 40
SEGMENTS_OFFSET = 152  # of `tcpi_data_segs_in` in Linux's `struct tcp_info`


def segments(session: Session) -> int:
    info = session.connection.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, SEGMENTS_OFFSET + 4)
    return struct.unpack_from("I", info, SEGMENTS_OFFSET)[0]


@pytest.mark.parametrize("transport", ["rawsocket", "websocket"])
def test_waiting_events_reach_their_subscriber_in_few_segments(
    fresh_node: Callable[..., NodeProcess], transport: str
) -> None:
    with fresh_node().serving() as node, ExitStack() as stack:
        subscriber, *publishers = [stack.enter_context(node.session(transport)) for _ in range(1 + PUBLISHERS)]
        subscriber.subscribe("room")
        for publisher in publishers:
            publisher.publish("hall")  # the node reads the first messages of a new connection apart
        counts = []
        for _ in range(3):  # the kernel sometimes joins writes by itself
            before = segments(subscriber)
            node.pause()
            for number, publisher in enumerate(publishers):
                publisher.start(PUBLISH, {}, "room", [number])
            node.resume()
            assert sorted(subscriber.next(EVENT)[4][0] for _ in publishers) == list(range(PUBLISHERS))
            counts.append(segments(subscriber) - before)
    assert max(counts) <= PUBLISHERS // 2
