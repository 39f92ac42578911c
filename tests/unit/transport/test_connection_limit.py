"""Connection limits per node and per address, and the responses to rejected clients."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.logger import capturedLogs, formatEvent

from tests.support.core import RecordedAudit
from tests.support.transports import Bench, websocket_request
from wampha.base.metrics import Counters
from wampha.limits import Limits, LiveLimits
from wampha.transport import connection_limits as module
from wampha.transport.connection_limits import CROWDED, FULL, ConnectionLimit

UNIX = UNIXAddress(b"/run/wampha.sock")


def v4(host: str) -> IPv4Address:
    return IPv4Address("TCP", host, 50000)


def v6(host: str) -> IPv6Address:
    return IPv6Address("TCP", host, 50000)


def connection_limit(counters: Counters | None = None, **limits: Any) -> ConnectionLimit:
    return ConnectionLimit(limits=Limits(**limits), counters=counters or Counters())


@pytest.mark.limit("connections_max")
def test_a_full_node_rejects_counts_and_warns_once_until_there_is_room() -> None:
    counters = Counters()
    clients = connection_limit(counters, connections_max=20)
    with capturedLogs() as logged:
        for number in range(20):
            assert clients.enter(v4(f"192.0.2.{number}")) is None
        for _ in range(5):
            assert clients.enter(v4("192.0.2.99")) == FULL
            clients.leave(v4("192.0.2.99"), refused=True)
        assert len(logged) == 1 and len(clients) == 20
        for number in range(3):
            clients.leave(v4(f"192.0.2.{number}"), refused=False)
        assert clients.enter(v4("192.0.2.99")) is None
        assert len(logged) == 2
    assert formatEvent(logged[0]).startswith("rejecting new clients: 20 are connected")
    assert counters["connections_refused_max"] == 5


@pytest.mark.limit("address_connections_max")
def test_the_limit_per_address_does_not_affect_other_addresses() -> None:
    counters, audit = Counters(), RecordedAudit()
    clients = ConnectionLimit(
        limits=Limits(address_connections_max=2),
        counters=counters,
        audit=audit,
    )
    assert [clients.enter(v4("192.0.2.1")) for _ in range(3)] == [None, None, CROWDED]
    assert clients.enter(v4("192.0.2.2")) is None
    clients.leave(v4("192.0.2.1"), refused=True)
    assert clients.enter(v4("192.0.2.1")) == CROWDED
    clients.leave(v4("192.0.2.1"), refused=False)
    assert clients.enter(v4("192.0.2.1")) is None
    assert counters["connections_refused_address"] == 2
    assert audit[0] == ("connection_refused", {"address": "192.0.2.1", "limit": "address_connections_max"})


def test_addresses_are_grouped_by_rate_limit_key_and_unix_sockets_are_exempt() -> None:
    clients = connection_limit(address_connections_max=1)
    assert clients.enter(v6("2001:db8:1:2::1")) is None
    assert clients.enter(v6("2001:db8:1:2::2")) == CROWDED
    assert clients.enter(v6("2001:db8:1:3::1")) is None
    assert clients.enter(v4("192.0.2.1")) is None
    assert clients.enter(v6("::ffff:192.0.2.1")) == CROWDED  # an IPv4 client of an IPv6 port
    assert clients.enter(v6("::ffff:192.0.2.2")) is None
    assert clients.enter(v6("::1")) is None
    assert clients.enter(v6("::1")) == CROWDED
    assert [clients.enter(UNIX) for _ in range(3)] == [None] * 3


def test_addresses_are_unlimited_by_default_and_forgotten_after_closing() -> None:
    clients = connection_limit()
    for _ in range(2000):
        assert clients.enter(v4("192.0.2.1")) is None
    for _ in range(2000):
        clients.leave(v4("192.0.2.1"), refused=False)
    assert len(clients) == 0 and not clients._by_address


def test_changed_limits_apply_at_once() -> None:
    limits = LiveLimits.of(Limits())
    clients = ConnectionLimit(limits=limits, counters=Counters())
    for _ in range(3):
        clients.enter(v4("192.0.2.1"))
    limits.replace(Limits(address_connections_max=2))
    assert clients.enter(v4("192.0.2.1")) == CROWDED
    limits.replace(Limits(connections_max=3))
    assert clients.enter(v4("192.0.2.2")) == FULL


@pytest.mark.limit("_TURNED_AWAY_MAX")  # further rejected connections are closed without a response
def test_only_a_limited_number_of_rejected_clients_get_a_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_TURNED_AWAY_MAX", 2)
    clients = connection_limit(connections_max=1)
    assert [clients.enter(UNIX) for _ in range(5)] == [None, FULL, FULL, "", ""]
    for _ in range(3):
        clients.leave(UNIX, refused=True)
    assert clients.enter(UNIX) == FULL


def test_a_rejected_websocket_client_gets_503_with_a_message() -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.refusal = FULL
    transport.protocol.dataReceived(websocket_request())
    bench.clock.advance(0)
    head, _, body = transport.taken().partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 503 Service Unavailable\r\n") and body == FULL.encode() + b"\n"
    assert transport.half_closed and not bench.router.conversations


def test_a_rejected_rawsocket_client_gets_error_4() -> None:
    bench = Bench()
    transport = bench.connect(bench.rawsocket)
    transport.protocol.refusal = CROWDED
    transport.protocol.dataReceived(b"\x7f\xf1\0\0")
    assert transport.taken() == b"\x7f\x40\0\0"
    assert transport.half_closed and not bench.router.conversations


@pytest.mark.parametrize("local", [UNIX, v4("127.0.0.1"), v6("::1"), v6("::ffff:127.0.0.1")])
def test_a_local_client_is_remembered_and_a_remote_one_is_not(local: Any) -> None:
    clients = connection_limit()
    clients.enter(local, proxy=True)
    clients.hand_over(local, v4("192.0.2.1"))
    assert (clients.has_remote_clients, clients.has_seen_local_client) == (True, False)
    clients.leave(v4("192.0.2.1"), refused=False)
    clients.enter(local)
    assert (clients.has_remote_clients, clients.has_seen_local_client) == (False, True)
    clients.leave(local, refused=False)
    assert (clients.has_remote_clients, clients.has_seen_local_client) == (False, True)
