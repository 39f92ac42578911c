"""Fuzz a link that starts TLS after the hellos (rule 598), with a real link as its peer.

An input has three bytes, and then the data that is added to the peer's own:

1. The size of the chunks in which the fuzzed link reads, or 0 for whole writes.
2. The number of round trips before the data.
3. The flags `_DIALS` and `_INSIDE`.
"""

from __future__ import annotations

from typing import Any, Final

from twisted.internet.error import ConnectionDone
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from tests.fuzz.chunks import pieces
from tests.fuzz.links import COUNTERS, DIALLED, LIMITS, Events, Reports, own_handshake, unix_transport
from tests.unit.links.harness import forward
from wampha.links.frames import KEEP_ALIVE, encode_batch, framed
from wampha.links.handshake import Refusal, refusal
from wampha.links.link import Link, State
from wampha.links.stream import Stream

_HEAD: Final = 3
_DIALS: Final = 1  # the fuzzed link is the dialer
_INSIDE: Final = 2  # the peer's TLS encrypts the data, if it has begun
_ROUND_TRIPS: Final = 4  # until both ends are open


class _End:
    """A data link on a transport in memory."""

    def __init__(self, *, dials: bool, is_plain: bool = False) -> None:
        self.messages: list[Any] = []
        self.events = Events(self._carrier)
        handshake = own_handshake(**DIALLED) if dials else own_handshake()
        self.link = Link(handshake=handshake, events=self.events, limits=LIMITS, counters=COUNTERS)
        self.wire: Any = unix_transport() if is_plain else StringTransport()
        self.wire.protocol = self.link  # until TLS takes its place
        self.link.makeConnection(self.wire)

    def _carrier(self, link: Link) -> Any:
        stream = Stream(peer=link.peer, new_id=lambda: 7, frame_bytes_max=2**20, ring_bytes_max=2**20)
        return Reports(lambda _peer, relayed: self.messages.append(relayed)).carrier(stream, link)

    def exchange(self, peer: _End, round_trips: int, size: int = 0) -> None:
        for _ in range(round_trips):
            self._read_from(peer, size)
            peer._read_from(self)

    def _read_from(self, other: _End, size: int = 0) -> None:
        data = other.wire.value()
        other.wire.clear()
        for piece in pieces(data, size):
            if not self.wire.disconnecting:
                self.wire.protocol.dataReceived(piece)


def interfere(data: bytes) -> bool:
    """Add the data to the peer's bytes. Return True if the fuzzed link has delivered a message."""
    if len(data) <= _HEAD:
        return False
    size, round_trips, flags = data[:_HEAD]
    round_trips %= _ROUND_TRIPS + 1
    added = data[_HEAD:]
    own = _End(dials=bool(flags & _DIALS))
    peer = _End(dials=not flags & _DIALS)
    own.exchange(peer, round_trips, size)
    if round_trips == _ROUND_TRIPS:
        assert own.link.state is State.OPEN, "the handshake itself works"
    (peer.link.transport if flags & _INSIDE else peer.wire).write(added)
    own.exchange(peer, _ROUND_TRIPS, size)

    if not flags & _INSIDE:
        assert not own.messages, "plain bytes have become a message"
    elif round_trips == _ROUND_TRIPS:
        assert own.messages == _delivered_without_tls(added), "TLS has changed the stream"
    own.wire.protocol.connectionLost(Failure(ConnectionDone()))
    assert own.link.state is State.CLOSED
    assert own.events.told.count("refused") <= 1
    return bool(own.messages)


def _delivered_without_tls(data: bytes) -> list[Any]:
    own = _End(dials=False, is_plain=True)
    peer = _End(dials=True, is_plain=True)
    own.exchange(peer, _ROUND_TRIPS)
    peer.wire.write(data)
    own.exchange(peer, 1)
    return own.messages


def seeds() -> list[bytes]:
    """Return a message, a refusal and broken records, for each step, role and side of the TLS."""
    added = [
        encode_batch(1, 1, [forward()]),
        encode_batch(1, 1, [forward(1, bytes(20_000))]),  # two records
        refusal(Refusal.PROOF),
        KEEP_ALIVE + framed(b"\xc1"),
        b"\x15\x03\x03\0\2\2\x28",  # an alert
        b"\x15\x03\x03\0\2\1\0",  # the closing alert, on which Twisted raises IndexError during the handshake
        b"\x17\x03\x03\0\x11" + bytes(17),
    ]
    heads = [
        bytes((size, round_trips, flags))
        for size in (0, 211)
        for round_trips in range(_ROUND_TRIPS + 1)
        for flags in (0, _DIALS, _INSIDE, _DIALS | _INSIDE)
    ]
    return [head + each for head in heads for each in added]
