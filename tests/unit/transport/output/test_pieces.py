"""Long frames enter real sockets in pieces, and their shared copy counts once (protocol rules 605 to 607)."""

from __future__ import annotations

import json
import select
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any
from unittest.mock import Mock

import pytest
from twisted.internet import unix
from twisted.internet.error import ConnectionLost
from twisted.internet.ssl import DefaultOpenSSLContextFactory
from twisted.internet.testing import MemoryReactorClock
from twisted.python.failure import Failure

from tests.support.pki import issue, save
from tests.support.transports import Bench, websocket_request
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.messages.model import Event
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.system.twisted_internals import buffered_bytes
from wampha.transport.output.frames import frame_length, header_length
from wampha.transport.tls import TlsFactory

MIB = 1024 * KIB
LONG = b"".join(b"%08d" % number for number in range(2 * MIB // 8))
BUFFERED_BYTES = 49 * KIB  # three TLS records, encrypted


class Line:
    """A client on a socket pair. The node's side has Twisted's transport, which `turn` polls."""

    def __init__(self, bench: Bench, factory: Any, tls: Any) -> None:
        self.received = bytearray()
        self.has_ended = False
        self._bench = bench
        self._reactor = MemoryReactorClock()
        ours, theirs = socket.socketpair()
        theirs.setblocking(False)
        self.socket: Any = theirs
        if tls is not None:
            factory = TlsFactory(tls, False, factory, clock=bench.clock)
            context = ssl.create_default_context()
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            self.socket = context.wrap_socket(theirs, do_handshake_on_connect=False)
        protocol = factory.buildProtocol(None)
        self.transport: Any = unix.Server(ours, protocol, "", None, 0, self._reactor)
        protocol.makeConnection(self.transport)

    def send(self, data: bytes) -> None:
        while data:
            with suppress(ssl.SSLWantReadError):  # during the handshake
                data = data[self.socket.send(data) :]
            self.turn()
        self.turn()

    def turn(self) -> None:
        transport = self.transport
        if not transport.connected:
            return
        readable, writable, _ = select.select([transport], self._reactor.getWriters(), [], 0)
        reason = (writable and transport.doWrite()) or (readable and transport.doRead())
        if reason:
            transport.connectionLost(Failure(reason))
        self._bench.turn()

    def read(self) -> bool:
        """Read what has arrived, and let the node write more. Return True if anything had arrived."""
        before = len(self.received)
        with suppress(BlockingIOError, ssl.SSLWantReadError):
            while not self.has_ended:
                data = self.socket.recv(MIB)
                self.received += data
                self.has_ended = not data
        self.turn()
        return len(self.received) > before

    def read_all(self) -> bytes:
        while self.read() or self.read() or self.read():  # the node may need further iterations for a write
            pass
        data = bytes(self.received)
        self.received.clear()
        return data

    def close(self) -> None:
        self.socket.close()
        if self.transport.connected:
            self.transport.connectionLost(Failure(ConnectionLost()))


Connect = Callable[..., Line]


@pytest.fixture(scope="module")
def server_tls(tmp_path_factory: pytest.TempPathFactory) -> Any:
    files = save(tmp_path_factory.mktemp("tls"), "node", issue("node"))
    return DefaultOpenSSLContextFactory(files["key"], files["certificate"])


@pytest.fixture(params=["plain", "tls"])
def connect(request: pytest.FixtureRequest, server_tls: Any) -> Iterator[Connect]:
    lines: list[Line] = []

    def open_line(bench: Bench, *request_headers: str, subprotocol: str | None = None) -> Line:
        factory = bench.rawsocket if subprotocol is None else bench.websocket
        line = Line(bench, factory, server_tls if request.param == "tls" else None)
        lines.append(line)
        line.send(b"\x7f\xf1\0\0" if subprotocol is None else websocket_request(subprotocol, "/ws", *request_headers))
        assert line.read_all()
        return line

    yield open_line
    for line in lines:
        line.close()


def publish(bench: Bench, *events: Event) -> None:
    for each in events:
        bench.delivery.deliver(subscribers(bench), each)
    bench.delivery.flush()


def rawsocket_messages(data: bytes) -> list[Any]:
    found = []
    while data:
        end = 4 + int.from_bytes(data[1:4])
        found.append(json.loads(data[4:end]))
        data = data[end:]
    return found


def websocket_frames(data: bytes) -> list[tuple[int, bytes]]:
    """Return the first byte and the payload of each frame."""
    found = []
    while data:
        found.append((data[0], data[header_length(data) : frame_length(data)]))
        data = data[frame_length(data) :]
    return found


def test_subscribers_share_one_copy_of_each_long_event_also_further_back(connect: Connect) -> None:
    bench = Bench(clients_queue_bytes_max=7 * MIB)
    lines = [connect(bench) for _ in range(5)]
    publish(bench, event(LONG, 1), event(publication=2), event(LONG, 3))  # in one write
    publish(bench, event(LONG, 4), event(publication=5))  # into the backlog
    assert 6 * MIB < bench.slow.total_bytes < 6 * MIB + 5 * BUFFERED_BYTES + 4 * KIB
    assert all(buffered_bytes(line.transport) < BUFFERED_BYTES for line in lines)
    for line in lines:
        found = rawsocket_messages(line.read_all())
        assert [message[2] for message in found] == [1, 2, 3, 4, 5]
        assert found[0][4] == found[2][4] == found[3][4] == LONG.decode()
    assert (bench.slow.total_bytes, len(bench.slow), bench.counted) == (0, 0, {})


@pytest.mark.parametrize("connect", ["plain"], indirect=True)
@pytest.mark.parametrize("room", [0, 1, 70_000, 70_030, 70_060, 150_000, MIB])
def test_long_and_short_events_share_one_system_call_that_may_end_anywhere(connect: Connect, room: int) -> None:
    bench = Bench()
    line = connect(bench)
    real = line.transport.socket
    line.transport.socket = limited = Mock(wraps=real)
    limited.sendmsg.side_effect = lambda parts: real.send(b"".join(parts)[:room])
    payloads = [LONG[:70_000], LONG[:8], LONG[8:70_008], LONG[16:70_016], LONG[:16]]
    publish(bench, *(event(payload, number) for number, payload in enumerate(payloads, 1)))
    assert (limited.sendmsg.call_count, limited.send.call_count) == (1, 0)
    line.transport.socket = real
    assert [message[4].encode() for message in rawsocket_messages(line.read_all())] == payloads
    assert (bench.slow.total_bytes, len(bench.slow), bench.counted) == (0, 0, {})


@pytest.mark.parametrize("connect", ["tls"], indirect=True)
def test_a_long_event_leaves_no_large_buffer_in_openssl(connect: Connect) -> None:
    bench = Bench()
    line = connect(bench)
    openssl = line.transport.protocol.getHandle()
    grown = openssl._from_ssl  # it never shrinks
    publish(bench, event(LONG))
    line.read_all()
    assert openssl._from_ssl is not grown


def test_many_slow_clients_get_shorter_pieces(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.transport.output.pieces._ALL_PIECES_BYTES", 96 * KIB)
    monkeypatch.setattr("wampha.transport.output.pieces._SHORTEST_PIECE_BYTES", KIB)
    bench = Bench()
    line, *_ = (connect(bench) for _ in range(3))
    publish(bench, event(LONG))
    line.read()  # the first write has filled the socket
    line.read()
    before = len(line.received)
    line.read()
    assert 0 < len(line.received) - before <= 32 * KIB
    assert rawsocket_messages(line.read_all())[0][4] == LONG.decode()


def test_an_event_that_is_framed_anew_for_each_subscriber_counts_once(connect: Connect) -> None:
    bench = Bench()
    lines = [connect(bench) for _ in range(3)]
    payloads = [LONG, LONG, LONG[:-1] + b"x"]
    for subscriber, payload in zip(subscribers(bench), payloads, strict=True):
        subscriber.client.send(event(payload))
    bench.delivery.flush()
    assert bench.slow.total_bytes // MIB == 4
    assert [rawsocket_messages(line.read_all())[0][4].encode() for line in lines] == payloads


def test_unread_results_count_toward_the_nodes_limit(connect: Connect) -> None:
    bench = Bench(clients_queue_bytes_max=5 * MIB)
    for number in range(3):
        connect(bench)
        subscribers(bench)[number].client.send([number, LONG.decode()])
        bench.delivery.flush()
    assert bench.counted["clients_cut_crowded"] == 1
    assert bench.slow.total_bytes // MIB == 4


@pytest.mark.parametrize("headers", [(), ("Sec-WebSocket-Extensions: permessage-deflate",)])
def test_pings_and_the_close_frame_follow_a_long_message(connect: Connect, headers: tuple[str, ...]) -> None:
    bench = Bench(compression=True)
    lines = [connect(bench, *headers, subprotocol="wamp.2.json") for _ in range(2)]
    publish(bench, event(LONG))
    assert bench.slow.total_bytes // MIB == 2
    client = subscribers(bench)[0].client
    client.ping()
    lines[0].read()
    client.send(["goodbye"])
    client.finish()
    *fragments, ping, goodbye, close = websocket_frames(lines[0].read_all())
    assert json.loads(b"".join(payload for _, payload in fragments))[4] == LONG.decode()
    assert (ping[0], goodbye, close[0]) == (0x89, (0x81, b'["goodbye"]'), 0x88)


def test_a_batching_client_gets_long_and_short_events_in_order(connect: Connect) -> None:
    bench = Bench()
    line = connect(bench, subprotocol="wamp.2.json.batched")
    publish(bench, event(publication=1), event(publication=2), event(LONG, 3), event(publication=4))
    batches = b"".join(payload for _, payload in websocket_frames(line.read_all()))
    assert [json.loads(message)[2] for message in batches.split(b"\x1e")[:-1]] == [1, 2, 3, 4]


def test_a_connection_that_is_closed_for_a_move_first_completes_its_frame(connect: Connect) -> None:
    bench = Bench()
    line = connect(bench)
    publish(bench, event(LONG))
    subscribers(bench)[0].client.close_for_reconnect("Go on elsewhere.", clean=True)
    assert rawsocket_messages(line.read_all())[0][4] == LONG.decode()
    assert line.has_ended and bench.slow.total_bytes == 0


def test_a_subscriber_that_leaves_between_two_pieces_frees_only_its_own_share(connect: Connect) -> None:
    bench = Bench()
    leaving, staying = connect(bench), connect(bench)
    publish(bench, event(LONG, 1))
    publish(bench, event(LONG, 2))
    leaving.read()
    leaving.socket.close()
    leaving.turn()
    assert bench.router.conversations[0].losses == 1
    assert (bench.slow.total_bytes // MIB, len(bench.slow)) == (4, 1)
    assert [message[2] for message in rawsocket_messages(staying.read_all())] == [1, 2]
    assert bench.slow.total_bytes == 0


def test_a_silent_client_stays_while_it_reads_a_long_frame(connect: Connect) -> None:
    bench = Bench(ping_interval_s=1.0, ping_timeout_s=1.0)
    reading, stalled = (connect(bench, "X-Real-IP: 192.0.2.1", subprotocol="wamp.2.json") for _ in range(2))
    publish(bench, event(LONG))
    for _ in range(12):
        reading.received += b"".join(reading.socket.recv(8 * KIB) for _ in range(8))
        reading.turn()
        bench.pass_time(0.5)
    assert bench.counted == {"clients_cut_silent": 1}
    assert subscribers(bench)[0].client.slow and reading.transport.connected
    stalled.close()


@pytest.mark.parametrize("policy", SlowPolicy)
def test_a_frame_as_large_as_the_queue_leaves_room_for_later_messages(connect: Connect, policy: SlowPolicy) -> None:
    bench = Bench(client_queue_bytes_max=MIB)
    bench.router.slow_clients = policy
    line = connect(bench)
    publish(bench, event(LONG, 1))
    publish(bench, event(publication=2))
    subscribers(bench)[0].client.send([0, 0, 3])
    assert [message[2] for message in rawsocket_messages(line.read_all())] == [1, 2, 3]


@pytest.mark.parametrize("policy", [SlowPolicy.DROP_OLDEST, SlowPolicy.DROP_NEWEST])
def test_dropped_events_free_their_copy_and_a_long_ordered_event_stays(policy: SlowPolicy) -> None:
    bench = Bench(client_queue_bytes_max=MIB)
    bench.router.slow_clients = policy
    transports = [bench.open_rawsocket() for _ in range(3)]
    for transport in transports:
        transport.full()
    payload = LONG[: 300 * KIB]
    plain = [event(payload, number) for number in range(1, 10)]
    publish(bench, *plain[:4], Event(1, 99, {"_publication": 99}, plain[0].payload), *plain[4:])
    assert 900 * KIB < bench.slow.total_bytes < 910 * KIB
    for transport in transports:
        transport.drained()
        assert 99 in [message[2] for message in messages(transport)]
    assert bench.slow.total_bytes == 0
