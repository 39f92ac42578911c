"""Fuzz only the framing: production connections in front of a core that just records.

However an input is split, a connection must parse it as `readers.py` parses the whole input. The first bytes of an
input say how to split it. If a connection stays open at a message boundary, the next input reuses it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from tests.fuzz import readers
from tests.fuzz.readers import (
    ABORT,
    AWAITING,
    BINARY,
    CLOSE,
    CROWDED,
    ECHOED,
    LAST,
    MESSAGE_MAX,
    NO_MESSAGE,
    PING,
    PONG,
    SEPARATOR,
    TEXT,
    Reading,
)
from tests.fuzz.seats import masked_frame
from tests.support.rawclients import raw_frame, ws_frame
from tests.support.transports import Bench, RecordingTransport
from wampha.errors import ProtocolViolation, RetryLater
from wampha.routing.sessions.end_reasons import Ending
from wampha.transport.connection import OPEN

BYTES_MAX: Final = 64  # of an input: room for some short messages
HEAD: Final = 3  # bytes: flags, length of the first chunk (0 for a single chunk), length of the second chunk
RESTING: Final = 0x80  # flag: run event-loop iterations between the chunks
OPENING: Final = 0x40  # flag: the connection is new
FITTING: Final = 0x40  # flag: the input describes frames instead of being raw bytes
_RECEIVERS: Final = 1 << 20  # more than one event-loop iteration writes to
_HEADER_MAX: Final = 14  # bytes
_OF_EACH: Final = (
    "factory",
    "transport",
    "service",
    "outbox",
    "phase",
    "flowing",
    "tick_group",
    "_client_handler",
    "_serializer",
)
_FRAMES_MAX: Final = 4  # per input
_TURNS_MAX: Final = 10_000
Answers = list[tuple[int, bytes]]


class Octets:
    """A serializer that passes bytes through."""

    def __init__(self, name: str, number: int, binary: bool) -> None:
        self.SERIALIZER_ID: Final = name
        self.RAWSOCKET_SERIALIZER_ID: Final = number
        self.BINARY: Final = binary

    def parse(self, data: bytes) -> bytes:
        if data[:1] == NO_MESSAGE:
            raise ProtocolViolation("no message")
        return data

    def encode(self, message: bytes) -> bytes:
        return message


class Memory:
    """The core's side of one connection."""

    established = False

    def __init__(self, client: Any) -> None:
        self.heard: list[bytes] = []
        self.over = False
        self._undecided = False  # True if the core has not yet accepted the latest message
        self._client: Final = client

    def receive(self, message: bytes) -> None:
        assert not self.over, "a message behind the last one"
        act = message[:1]
        self._undecided = act == AWAITING and not self._undecided
        if self._undecided:
            raise RetryLater(self)
        self.heard.append(message)
        if act == ECHOED:
            self._client.send(message)
        elif act == CROWDED:
            BENCH.delivery.write_batcher.reached(_RECEIVERS)
        elif act == LAST:
            self._client.finish()

    def violated(self, violation: ProtocolViolation) -> None:
        assert str(violation)
        self._client.send(ABORT)
        self._client.finish()

    def lost(self, ending: Ending) -> None:
        assert not self.over, "it ends twice"
        self.over = True


class Core:
    """The router's side of all connections."""

    memory: Memory | None = None  # of the newest connection
    needs_connection_details = False
    has_relays = False

    def connected(self, client: Any, listener_auth: Any) -> Memory:
        self.memory = Memory(client)
        return self.memory


CORE: Final = Core()
BENCH: Final = Bench(
    router=CORE,  # type: ignore[arg-type]
    serializers=[Octets("json", 1, False), Octets("msgpack", 2, True)],
    message_bytes_max=MESSAGE_MAX,
)


def cut(data: bytes, first: int, second: int) -> Iterator[bytes]:
    """Split `data` into up to three chunks. `first` and `second` are the lengths of the first two."""
    if first:
        yield data[:first]
        if second:
            yield data[first : first + second]
        data = data[first + second :]
    yield data


class Line(RecordingTransport):
    """A transport that is cheaper to create, since most inputs end their connection."""

    def __init__(self) -> None:
        self.writes = []
        self.producer = None
        self.half_closed = self.aborted = False


def connect(factory: Any) -> Line:
    """Create a connection from this factory."""
    line = Line()
    line.protocol = protocol = factory.protocol()
    protocol.factory, protocol.transport = factory, line
    return line


class Lane:
    """A sequence of connections of one kind. Each is reused as long as possible."""

    def __init__(self, begin: Callable[[], Line], answers: Callable[[bytes], Answers]) -> None:
        """`answers` parses the bytes sent to the client."""
        self._begin: Final = begin
        self._answers: Final = answers
        self._open: tuple[Line, Memory | None] | None = None

    def meets(self, data: bytes, expected: Reading) -> bool:
        """Feed an input to a connection and compare with `expected`. Return True if it contained a message."""
        (line, known), self._open = self._open or self._began(), None
        protocol = line.protocol
        for piece in cut(data[HEAD:] + expected.rest, data[1], data[2]):
            protocol.dataReceived(piece)
            if data[0] & RESTING:
                _rest(protocol)
                assert held(protocol) <= MESSAGE_MAX + _HEADER_MAX, "more is kept than a message"
        _rest(protocol)
        memory = known or CORE.memory
        assert (memory.heard if memory else []) == expected.heard, "other messages"
        assert self._answers(line.taken()) == expected.answers, "other answers"
        closed = protocol.phase.value > OPEN.value
        assert closed == bool(expected.code), "it should be open, or closed"
        if closed or known is None or expected.separator != SEPARATOR:
            protocol.on_closed()  # Autobahn's part of `connectionLost` would cost as much as an input
        else:
            known.heard = []
            self._open = line, known
        return bool(expected.heard)

    def _began(self) -> tuple[Line, Memory | None]:
        CORE.memory = None
        return self._begin(), CORE.memory


def _rest(protocol: Any) -> None:
    """Run the event loop until no deferred work remains."""
    for _ in range(_TURNS_MAX):
        if protocol._kept is not None:
            BENCH.delivery.unblock(protocol._client_handler)
        elif len(BENCH.clock.calls) == 1:  # only the deadline timer remains
            return
        BENCH.clock.advance(0)
    raise AssertionError("it never rests")


def held(protocol: Any) -> int:
    """Return the number of buffered bytes of an incomplete message."""
    parts = (*(protocol._partial or ()), *getattr(protocol, "message_data", ()), getattr(protocol, "data", b""))
    return sum(map(len, parts))


# ---- RawSocket


def _rawsocket_answers(data: bytes) -> Answers:
    answers = []
    while data:
        end = 4 + int.from_bytes(data[1:4], "big")
        if data[0] == 0x7F:  # the opening handshake's magic byte
            end = 4
            answers.append((data[0], data[1:end]))
        else:
            assert len(data) >= end, "a frame that is not complete"
            answers.append((data[0], data[4:end]))
        data = data[end:]
    return answers


def _begun() -> Line:
    line = connect(BENCH.rawsocket)
    line.protocol.connectionMade()
    return line


def _opened() -> Line:
    line = _begun()
    line.protocol.dataReceived(b"\x7f\x02\0\0")
    line.writes.clear()
    return line


_RAWSOCKET: Final = Lane(_opened, _rawsocket_answers)
_RAWSOCKET_OPENING: Final = Lane(_begun, _rawsocket_answers)


def rawsocket(data: bytes) -> bool:
    """Fuzz RawSocket frames, with or without the opening handshake."""
    if len(data) <= HEAD:
        return False
    if data[0] & OPENING:
        return _RAWSOCKET_OPENING.meets(data, readers.rawsocket_opening(data[HEAD:]))
    return _RAWSOCKET.meets(data, readers.rawsocket(data[HEAD:]))


def rawsocket_seeds() -> list[bytes]:
    """Messages of each kind, and pings."""
    return [
        b"\0\0\0" + raw_frame(b"abc") + raw_frame(b"=de"),
        b"\x80\3\1" + raw_frame(b"?abc") + raw_frame(b"~de") + raw_frame(b"x"),
        b"\0\3\1" + raw_frame(b"?abc") + raw_frame(b"~de") + raw_frame(b"x"),
        b"\0\5\0" + raw_frame(b"ping", 1) + raw_frame(b"pong", 2),
        b"\0\5\3" + raw_frame(b"ab") + raw_frame(b"!"),
        b"\0\5\3" + raw_frame(b"ab") + raw_frame(b"."),
        b"\x40\0\0\x7f\xf1\0\0" + raw_frame(b"abc"),
        b"\x40\3\1\x7f\x02\0\0" + raw_frame(b"=abc"),
        b"\x40\0\0\x7f\xf0\0\0",
        b"\x40\0\0\x7f\xf1\0\1",
    ]


# ---- WebSocket


def _websocket_answers(batched: bool, data: bytes) -> Answers:
    """Parse the frames sent to the client; a close frame yields its code. Adjacent batches are merged."""
    answers: Answers = []
    while data:
        assert data[0] in (0x81, 0x82, 0x88, 0x8A) and data[1] < 127, "a frame that is none"
        begin, length = (2, data[1]) if data[1] < 126 else (4, int.from_bytes(data[2:4], "big"))
        assert len(data) >= begin + length, "a frame that is not complete"
        kind, body = data[0] & 15, data[begin : begin + length]
        if kind == CLOSE:
            body = body[:2]
        elif batched and answers and answers[-1][0] == kind != PONG:
            body = answers.pop()[1] + body
        answers.append((kind, body))
        data = data[begin + length :]
    return answers


def copies(protocol: Any) -> Callable[[], Line]:
    """Return a factory of connections in this one's state, because a handshake costs more than an input."""
    state = {name: value for name, value in vars(protocol).items() if name not in _OF_EACH}

    def another() -> Line:
        line = connect(BENCH.websocket)
        vars(line.protocol).update(state)
        line.protocol.begin(BENCH.service, 0)
        return line

    return another


def _opens(subprotocol: str) -> Callable[[], Line]:
    shaken = copies(BENCH.open_websocket(subprotocol).protocol)

    def another() -> Line:
        line = shaken()
        line.protocol._start_subprotocol(subprotocol)
        return line

    return another


class Subprotocol:
    """The framing rules of one subprotocol."""

    def __init__(self, name: str, kind: int) -> None:
        batched = name.endswith("batched")
        self.kind: Final = kind
        self.batched: Final = batched
        self.read: Final = partial(readers.websocket, kind=kind, batched=batched)
        self.lane: Final = Lane(_opens(name), partial(_websocket_answers, batched))


_SUBPROTOCOLS: Final = (
    Subprotocol("wamp.2.json", TEXT),
    Subprotocol("wamp.2.msgpack", BINARY),
    Subprotocol("wamp.2.json.batched", TEXT),
    Subprotocol("wamp.2.msgpack.batched", BINARY),
)


def fitting(data: bytes, kind: int, batched: bool) -> Iterator[bytes]:
    """Build mostly valid frames from `data`. Each starts with one byte for its type and one for its length.

    The last frame is padded to its stated length, so short inputs can produce long frames.
    """
    opcode = kind
    for _ in range(_FRAMES_MAX):
        if len(data) < 2:
            break
        what, length = data[0], data[1]
        body, data = data[2 : 2 + length].ljust(length, b"\0"), data[2 + length :]
        mask = b"\x11\x22\x33\x44" if what & 0x40 else bytes(4)
        if what >= 0xF0:
            yield ws_frame(body, what & 15, fin=length & 1 == 0, mask=mask)
        elif what & 6:
            if batched and what & 0x38 != 0x38:
                body = body + SEPARATOR if kind == TEXT else length.to_bytes(4, "big") + body
            final = what & 1 == 0
            yield ws_frame(body, opcode, fin=final, mask=mask)
            opcode = kind if final else 0
        else:
            yield ws_frame(body[:125], PONG if what & 1 else PING, mask=mask)


def websocket(data: bytes) -> bool:
    """Fuzz frames on an open WebSocket. Two flag bits select the subprotocol."""
    if len(data) <= HEAD:
        return False
    subprotocol = _SUBPROTOCOLS[data[0] & 3]
    if data[0] & FITTING:
        data = data[:HEAD] + b"".join(fitting(data[HEAD:], subprotocol.kind, subprotocol.batched))
    return subprotocol.lane.meets(data, subprotocol.read(data[HEAD:]))


def websocket_seeds() -> list[bytes]:
    """Messages of each kind, whole and in fragments, batches, and control frames."""
    seeds = []
    for flags in range(4):
        kind = TEXT if flags % 2 == 0 else BINARY
        said = [b"abc", b"=de", b"?x", b"~"]
        if flags & 2:
            said = [each + b"\x1e" if kind == TEXT else len(each).to_bytes(4, "big") + each for each in said]
        frames = [masked_frame(kind, each) for each in said]
        parts = masked_frame(kind, said[1][:1], final=False) + masked_frame(9, b"ping") + masked_frame(0, said[1][1:])
        ends = (masked_frame(8, b"\x03\xe8bye"), masked_frame(8, b""), masked_frame(kind, b"."), masked_frame(3, b""))
        seeds += [bytes((flags, 0, 0)) + b"".join(frames[:2]), bytes((flags | RESTING, 9, 3)) + b"".join(frames[1:4])]
        seeds += [bytes((flags, 7, 3)) + parts, bytes((flags | FITTING, 0, 0)) + bytes((2, 126)) + said[0]]
        seeds.append(bytes((flags, 7, 3)) + masked_frame(kind, b"".join(said[:4])) + ends[flags])
        seeds.append(bytes((flags, 0, 0)) + b"".join(masked_frame(each, said[1]) for each in (BINARY, TEXT, BINARY)))
        few = b"".join(
            bytes((what, len(each))) + each for what, each in zip((2, 0, 0x42, 3, 1, 2), said * 2, strict=False)
        )
        seeds += [bytes((flags | FITTING, 0, 0)) + few, bytes((flags | FITTING | RESTING, 9, 8)) + few[:20]]
    return seeds
