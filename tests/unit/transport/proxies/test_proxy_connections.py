"""Connections that use the PROXY protocol, up to the end of their header."""

from __future__ import annotations

import socket
from typing import Any, cast

import pytest
from twisted.internet.address import IPv4Address
from twisted.logger import capturedLogs

from tests.support.transports import Bench, RecordingTransport
from tests.unit.transport.proxy_headers import LINE, binary, tls
from wampha.transport.connection_limits import DescriptorReserve
from wampha.transport.listener import Listener

PROXY = IPv4Address("TCP", "10.0.0.1", 50000)
RAWSOCKET = b"\x7f\xf1\0\0"


class Port:
    """A listener without a socket."""

    def __init__(self, descriptors: int = 100, **limits: Any) -> None:
        self.bench = Bench(proxies={"addresses": ("10.0.0.0/8",), "header": "proxy-protocol"}, **limits)
        self.listener = Listener(
            endpoint_string="tcp:0",
            protocols=("websocket", "rawsocket"),
            service=self.bench.service,
            descriptors=DescriptorReserve(
                descriptors=descriptors, limits=self.bench.limits, counters=self.bench.counters
            ),
            connection_limit=self.bench.connection_limit,
            serializers=list(self.bench.serializers),
        )
        self.factory = self.listener._behind_proxies(self.listener._factory)

    def connect(self, peer: IPv4Address = PROXY) -> RecordingTransport | None:
        protocol = self.factory.buildProtocol(peer)
        if protocol is None:
            return None
        transport = RecordingTransport()
        transport.peerAddr = peer
        transport.protocol = protocol
        protocol.makeConnection(transport)
        return transport

    def say(self, data: bytes, peer: IPv4Address = PROXY) -> RecordingTransport:
        transport = self.connect(peer)
        assert transport is not None
        transport.protocol.dataReceived(data)
        self.bench.turn()
        return transport


@pytest.mark.parametrize("header", [LINE, binary(), binary(parts=tls(1))])
def test_after_the_header_the_connection_belongs_to_the_client(header: bytes) -> None:
    port = Port()
    whole = port.say(header + RAWSOCKET)
    assert whole.taken()[:1] == b"\x7f"
    assert whole.protocol.describe() == "tcp4:203.0.113.9:4711 rawsocket json"
    assert whole.protocol.proxied
    pieces = port.connect()
    assert pieces
    for octet in header + RAWSOCKET:
        pieces.protocol.dataReceived(bytes((octet,)))
    port.bench.turn()
    assert pieces.taken()[:1] == b"\x7f"
    assert len(port.bench.connection_limit) == 2
    for each in (whole, pieces):
        each.lose()
    assert len(port.bench.connection_limit) == 0 and not port.bench.connection_limit._by_address


def test_a_proxys_own_connection_keeps_its_address() -> None:
    assert Port().say(binary(command=0x20) + RAWSOCKET).protocol.describe() == "tcp4:10.0.0.1:50000 rawsocket json"


def test_an_untrusted_peer_connects_without_a_header_and_is_refused_with_one() -> None:
    port, stranger = Port(), IPv4Address("TCP", "198.51.100.7", 1)
    assert port.say(RAWSOCKET, stranger).taken()[:1] == b"\x7f"
    with capturedLogs() as said:
        for header in (LINE, binary()):
            assert port.say(header + RAWSOCKET, stranger).aborted
    assert [each["peer"] for each in said] == ["tcp4:198.51.100.7:1"]


@pytest.mark.parametrize(
    "data", [RAWSOCKET, b"GET /ws HTTP/1.1\r\n", b"PROXY TCP4 joe eva 1 2\r\n", b"PROXY" + b" " * 200]
)
def test_an_invalid_header_drops_only_that_connection(data: bytes) -> None:
    port = Port()
    other = port.say(LINE + RAWSOCKET)
    with capturedLogs() as said:
        line = port.say(data)
    assert line.aborted and not line.taken() and len(said) == 1
    line.protocol.dataReceived(LINE + RAWSOCKET)  # came in the same turn
    line.lose()
    assert not other.aborted and len(port.bench.connection_limit) == 1
    assert port.bench.counted["proxy_headers_refused"] == 1


@pytest.mark.limit("opening_timeout_s")
def test_an_incomplete_header_times_out_like_any_handshake() -> None:
    port = Port(opening_timeout_s=2.0)
    line = port.say(LINE[:20])
    port.bench.pass_time(1.9)
    assert not line.aborted
    port.bench.pass_time(1.5)
    assert line.aborted
    assert (port.bench.counted["opening_timeouts"], port.bench.counted["proxy_headers_refused"]) == (1, 1)


@pytest.mark.parametrize("peer", [PROXY, IPv4Address("TCP", "198.51.100.7", 1)])
def test_a_connection_with_unread_data_does_not_time_out(peer: IPv4Address) -> None:
    port = Port(opening_timeout_s=2.0)
    line = port.connect(peer)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert line
        line.system = cast(Any, ours)
        theirs.send(b"GET")
        port.bench.pass_time(10)
        assert not line.aborted
        ours.recv(3)
        port.bench.pass_time(2)
        assert line.aborted


def test_proxy_connections_count_at_once_and_close_with_the_listener() -> None:
    port = Port(descriptors=4, descriptors_reserved=16)
    lines = [port.connect() for _ in range(3)]
    assert lines[2] is None  # half of the descriptors are reserved
    port.listener.refuse_opening()
    assert all(line and line.aborted for line in lines[:2])
    for line in lines[:2]:
        assert line
        line.lose()
    drained = port.listener.drain()
    assert drained.called


@pytest.mark.limit("_REFUSED_MAX")
def test_many_opening_connections_are_dropped_over_several_iterations() -> None:
    port = Port(descriptors=10_000)
    lines = [port.connect() for _ in range(700)]
    port.listener.refuse_opening()
    assert sum(line is not None and line.aborted for line in lines) == 300
    for _ in range(2):
        port.bench.turn()
    assert all(line and line.aborted for line in lines)
    assert port.bench.counted["connections_refused_suspended"] == len(lines)


def test_limits_per_address_hold_for_clients_and_not_for_their_proxy() -> None:
    port = Port(address_connections_max=1)
    assert [port.say(binary(f"203.0.113.{number}") + RAWSOCKET).taken()[1] & 15 for number in (1, 2, 3)] == [1] * 3
    assert port.say(binary("203.0.113.1") + RAWSOCKET).taken() == b"\x7f\x40\0\0"
