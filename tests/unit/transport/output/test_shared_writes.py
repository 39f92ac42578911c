"""On a busy node, the small reads of one event-loop iteration share their writes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.support.compressed import packed
from tests.support.fakerouter import FakeConversation, FakeRouter
from tests.support.rawclients import TEXT, raw_frame, ws_frame
from tests.support.transports import Bench
from tests.unit.transport.subscribers import messages
from wampha.extensions.web.channel import Channel
from wampha.messages.fallback_reader import OPENING_BYTES
from wampha.node.cluster import LinkMessageDispatcher
from wampha.transport.websocket.deflate import COMPRESSED


class Room:
    """Each message of the sender goes to one receiver."""

    def __init__(self, *, is_busy: bool) -> None:
        self.bench = Bench(FakeRouter(self._pass_on), compression=True)
        self.receiver = self.bench.open_rawsocket()
        self.sender = self.bench.open_rawsocket()
        self.bench.turn()
        cast(Any, self.bench.clock).is_busy = is_busy
        self.writes_before: list[int] = []  # for each handled message

    def _pass_on(self, _sender: FakeConversation, message: Any) -> None:
        self.writes_before.append(len(self.receiver.writes))
        self.bench.router.conversations[0].client.send(message[:1])

    def read(self, number: int, size: int = 20) -> None:
        self.sender.protocol.dataReceived(raw_frame((b"[%d]" % number).ljust(size - 4)))


def test_a_quiet_node_writes_after_each_read() -> None:
    room = Room(is_busy=False)
    room.read(1)
    assert messages(room.receiver) == [[1]]


@pytest.mark.limit("_SMALL_READ_BYTES_MAX")
def test_a_busy_node_writes_once_at_the_end_of_the_iteration() -> None:
    room = Room(is_busy=True)
    for number in range(3):
        room.read(number, size=1024)
    assert not room.receiver.writes
    room.bench.turn()
    assert len(room.receiver.writes) == 1
    assert messages(room.receiver) == [[0], [1], [2]]


def test_no_output_waits_for_a_large_read() -> None:
    room = Room(is_busy=True)
    room.read(1)
    room.read(2, size=1025)
    assert room.writes_before == [0, 1]
    assert messages(room.receiver) == [[1], [2]]


@pytest.mark.parametrize(("size", "writes"), [(OPENING_BYTES, 0), (OPENING_BYTES + 1, 1)])
def test_no_output_waits_for_a_small_read_that_inflates_to_a_long_message(size: int, writes: int) -> None:
    room = Room(is_busy=True)
    browser = room.bench.open_websocket("wamp.2.json", "Sec-WebSocket-Extensions: permessage-deflate")
    room.bench.turn()
    room.read(1)
    browser.protocol.dataReceived(ws_frame(packed(b"[2]".ljust(size)), TEXT | COMPRESSED))
    assert room.writes_before == [0, writes]
    room.bench.turn()
    assert messages(room.receiver) == [[1], [2]]


def test_a_read_continues_after_the_shared_output_is_written() -> None:
    room = Room(is_busy=True)
    room.read(1)
    write_batcher = room.bench.delivery.write_batcher
    write_batcher.begin(room.sender.protocol)
    write_batcher.write_shared()
    assert write_batcher.in_chunk
    write_batcher.pause_source()
    assert not room.sender.protocol.flowing


def test_no_output_waits_for_an_http_request() -> None:
    room = Room(is_busy=True)
    room.read(1)
    Channel(SimpleNamespace(requestFactory=None), room.bench.service).dataReceived(b"POST /")
    assert messages(room.receiver) == [[1]]


def test_the_output_of_paused_input_does_not_wait_for_the_next_poll() -> None:
    """That poll may find the end of the client's stream, and its answer would then be lost."""
    room = Room(is_busy=True)
    room.bench.serving = False
    room.read(1)
    room.bench.serving = True
    room.bench.lease_gate.poll()
    assert messages(room.receiver) == [[1]]


def test_no_output_waits_for_a_read_from_a_link() -> None:
    room = Room(is_busy=True)
    room.read(1)
    LinkMessageDispatcher("a", cast(Any, SimpleNamespace(delivery=room.bench.delivery))).on_chunk(cast(Any, None))
    assert messages(room.receiver) == [[1]]


def test_the_links_of_one_iteration_still_share_their_writes() -> None:
    room = Room(is_busy=True)
    dispatcher = LinkMessageDispatcher("a", cast(Any, SimpleNamespace(delivery=room.bench.delivery)))
    for number in range(2):
        dispatcher.on_chunk(cast(Any, None))
        room.bench.router.conversations[0].client.send([number])
        dispatcher.on_chunk_end(is_large=False)
    assert not room.receiver.writes


@pytest.mark.limit("_SHARING_READS_MAX")
def test_output_waits_for_at_most_eight_reads_in_each_iteration() -> None:
    room = Room(is_busy=True)
    room.read(0)
    room.bench.turn()
    for number in range(1, 18):
        room.read(number)
    assert room.writes_before[1:] == [1] * 8 + [2] * 8 + [3]


def test_the_links_learn_of_each_read_at_once() -> None:
    room = Room(is_busy=True)
    flushes: list[None] = []
    room.bench.delivery.write_batcher.flush_links = lambda: flushes.append(None)
    room.read(1)
    assert len(flushes) == 1
