"""Streams over a network that randomly drops connections, interleaves traffic and splits data.

Each end receives the other's messages in order and at most once. A missing message is declared lost before the next one
arrives.
"""

from __future__ import annotations

import itertools

from hypothesis import given, settings
from hypothesis import strategies as st

from wampha.base.metrics import Counters
from wampha.links.channels import DataCarrier
from wampha.links.frames import FrameReader
from wampha.links.stream import Loss, State, Stream
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import NOTHING
from wampha.messages.relayed import CallEnd, Reply
from wampha.state.commands import Incarnation

_NAMES = itertools.count(1)


class End:
    """One end of a stream, with its current connection, received messages and declared losses."""

    def __init__(self, ring_bytes_max: int) -> None:
        self.stream = Stream(
            peer=Incarnation("peer", 1),
            new_id=lambda: next(_NAMES),
            frame_bytes_max=100_000,
            ring_bytes_max=ring_bytes_max,
        )
        self.connection: Connection | None = None
        self.carrier: DataCarrier
        self.sent = 0
        self.heard: list[int] = []
        self.missing = 0  # the other end's messages that this end declared lost
        self.declared = 0  # its own messages that this end declared lost
        self.gave_up = False
        self.other_gave_up = False  # as reported to this end
        self.attached: set[Connection] = set()

    def send(self, size: int) -> None:
        self.sent += 1
        reply = Reply(self.sent, CallEnd.RESULT, "x" * size, NO_OPTIONS, NOTHING)
        if self.stream.state is State.BROKEN:
            self.stream.refuse(reply)
        else:
            self.stream.gathered.append(reply)

    def attach(self, connection: Connection) -> None:
        if connection in self.attached:
            return
        self.attached.add(connection)
        self.connection = connection
        self.carrier = DataCarrier(
            stream=self.stream,
            incarnation=1,
            counters=Counters(),
            link=None,
            receiver=self,
            events=self,
        )

    def on_chunk(self, link: None) -> None:
        pass

    def on_data(self, peer: Incarnation, reply: Reply) -> None:
        self.hear(reply.call)

    def on_chunk_end(self, is_large: bool) -> None:
        pass

    def cut(self) -> None:
        if self.connection is not None:
            self.connection = None
            self.stream.disconnect()

    def on_resumed(self, peer: Incarnation, ours: Loss | None, theirs: Loss | None) -> None:
        if theirs is not None:
            self.on_missing(peer, theirs)
        if ours is not None:
            self.declare(ours)

    def on_missing(self, peer: Incarnation, loss: Loss) -> None:
        assert loss.frames is not None, "no end ever forgot the other"
        self.missing += loss.frames
        self.other_gave_up = True

    def declare(self, loss: Loss) -> None:
        assert loss.frames is not None
        self.declared += loss.frames

    def give_up(self) -> None:
        if self.stream.state is not State.BROKEN:
            self.declare(self.stream.give_up())
            self.gave_up = True
            self.cut()  # abandoning a stream closes its connection

    def hear(self, number: int) -> None:
        assert number == len(self.heard) + self.missing + 1, "neither heard nor declared, or heard twice"
        self.heard.append(number)


class Connection:
    """The bytes in flight between two ends, in order."""

    def __init__(self, ends: tuple[End, End]) -> None:
        self.ends = ends
        self.pipes = (bytearray(), bytearray())  # from the first end, from the second
        self.readers = (FrameReader(100_000), FrameReader(100_000))

    def pump(self, side: int, size: int) -> None:
        """Let one end write to the connection."""
        if self.ends[side].connection is self:
            self.ends[side].stream.seal()
            self.pipes[side].extend(self.ends[side].carrier.take(size))

    def deliver(self, side: int, size: int, most: int | None = None) -> None:
        """Deliver one end's bytes if the other still uses this connection. The receiver takes up to `most` messages."""
        pipe, end = self.pipes[side], self.ends[1 - side]
        if end.connection is not self:
            return
        chunk = bytes(pipe[:size])
        del pipe[:size]
        contents = end.carrier.read(self.readers[side].frames(chunk))
        for content in itertools.islice(contents, most):
            end.carrier.receive(content)
        end.carrier.chunk_ended()
        if next(contents, None) is not None:
            end.cut()  # while other messages wait for a later iteration


SIDES = st.integers(0, 1)
SIZES = st.integers(1, 600)
OPERATIONS = st.one_of(
    st.tuples(st.just("send"), SIDES, st.integers(0, 60)),
    st.tuples(st.just("burst"), SIDES, st.integers(2, 8)),
    st.tuples(st.just("pump"), SIDES, SIZES),
    st.tuples(st.just("deliver"), SIDES, SIZES),
    st.tuples(st.just("deliver some"), SIDES, st.integers(0, 4)),
    st.tuples(st.just("beat"), SIDES, st.just(0)),
    st.tuples(st.just("cut"), SIDES, st.just(0)),
    st.tuples(st.just("attach"), SIDES, st.integers(0, 2)),
    st.tuples(st.just("connect"), SIDES, st.just(0)),
    st.tuples(st.just("reconnect"), SIDES, st.just(0)),
    st.tuples(st.just("flow"), SIDES, st.just(0)),
)


class Network:
    def __init__(self, ring_bytes_max: int) -> None:
        self.ends = (End(ring_bytes_max), End(ring_bytes_max))
        self.connections: list[Connection] = []
        self.reconnect()

    def step(self, operation: str, side: int, size: int) -> None:
        end = self.ends[side]
        steps = {
            "send": lambda: end.send(size),
            "burst": lambda: [end.send(size) for _ in range(size)],
            "cut": end.cut,
            "give up": end.give_up,
            "connect": lambda: end.attach(self.connect()),
            "reconnect": self.reconnect,
            "attach": lambda: end.attach(self.connections[-1 - size % len(self.connections)]),
            "flow": lambda: self.flow(3),
            "beat": lambda: end.connection is not None and end.carrier.keep_alive(),
            "pump": lambda: [connection.pump(side, size) for connection in self.connections[-3:]],
            "deliver": lambda: [connection.deliver(side, size) for connection in self.connections[-3:]],
            "deliver some": lambda: [connection.deliver(side, 600, size) for connection in self.connections[-3:]],
        }
        steps[operation]()

    def connect(self) -> Connection:
        self.connections.append(Connection(self.ends))
        return self.connections[-1]

    def reconnect(self) -> None:
        connection = self.connect()
        for end in self.ends:
            end.attach(connection)
        self.flow(2)

    def flow(self, rounds: int) -> None:
        for _ in range(rounds):
            for connection, side in itertools.product(self.connections[-3:], (0, 1)):
                connection.pump(side, 200)
                connection.deliver(side, 500)

    def heal(self) -> None:
        """Keep one connection open until all data is delivered."""
        last = Connection(self.ends)
        for end in self.ends:
            end.attach(last)
        for _ in range(3):
            for side in (0, 1):
                self.ends[side].carrier.keep_alive()
                self.ends[side].stream.seal()
                while data := self.ends[side].carrier.take(10_000):
                    last.pipes[side].extend(data)
                last.deliver(side, 1_000_000)
        assert [end.stream.state for end in self.ends] == [State.FLOWING] * 2
        assert [end.stream.queued_bytes for end in self.ends] == [0, 0]


@settings(max_examples=300, deadline=None)
@given(st.lists(OPERATIONS, max_size=120))
def test_without_a_bound_reached_nothing_is_ever_lost(operations) -> None:
    network = Network(10_000_000)
    for operation in operations:
        network.step(*operation)
    network.heal()
    for end, other in (network.ends, network.ends[::-1]):
        assert other.heard == list(range(1, end.sent + 1))
        assert end.declared == other.missing == 0


@settings(max_examples=300, deadline=None)
@given(
    st.integers(1, 400),
    st.lists(st.one_of(OPERATIONS, st.tuples(st.just("give up"), SIDES, st.just(0))), max_size=120),
)
def test_what_is_lost_is_declared_by_both_ends_before_anything_behind_it_is_heard(ring, operations) -> None:
    network = Network(ring)
    for operation in operations:
        network.step(*operation)
    network.heal()
    for end, other in (network.ends, network.ends[::-1]):
        assert len(other.heard) + other.missing == end.sent
        assert other.heard == sorted(set(other.heard))
        assert end.declared >= other.missing
        assert other.other_gave_up or not end.gave_up  # its calls end too, even if no frame was lost


@settings(max_examples=100, deadline=None)
@given(st.lists(OPERATIONS, max_size=120))
def test_what_is_kept_of_frames_sent_is_bounded(operations) -> None:
    network = Network(200)
    for operation in operations:
        network.step(*operation)
        for end in network.ends:
            assert end.stream._ring_bytes <= 200 or len(end.stream._ring) == 1
    network.heal()
    for end in network.ends:
        assert not end.stream._ring or end.stream.acked < end.stream.sent
