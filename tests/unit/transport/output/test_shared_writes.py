"""On a busy node, the small reads of one event-loop iteration share their writes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.support.fakerouter import FakeConversation, FakeRouter
from tests.support.rawclients import raw_frame
from tests.support.transports import Bench
from tests.unit.transport.subscribers import messages
from wampha.node.cluster import LinkMessageDispatcher


class Room:
    """Each message of the sender goes to one receiver."""

    def __init__(self, *, is_busy: bool) -> None:
        self.bench = Bench(FakeRouter(self._pass_on))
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
