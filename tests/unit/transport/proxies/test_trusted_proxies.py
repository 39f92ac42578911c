"""WebSocket clients behind a trusted proxy, and clients that pretend to be one."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.logger import capturedLogs

from tests.support.transports import Bench, RecordingTransport, websocket_request
from wampha.config.authentication import CookieAuth
from wampha.system.logger import LogRateLimit
from wampha.transport.browsers import BrowserCookies
from wampha.transport.connection_limits import CROWDED

PROXY = IPv4Address("TCP", "10.0.0.1", 50000)
STRANGER = IPv4Address("TCP", "198.51.100.7", 50000)
BY_X_FORWARDED = {"addresses": ("10.0.0.0/8",), "header": "x-forwarded-for"}
TOLD = ("X-Forwarded-For: 203.0.113.9", "X-Forwarded-Proto: https", "X-Forwarded-Host: example.com")


def connect(bench: Bench, peer: Any, *headers: str) -> tuple[RecordingTransport, bytes]:
    """Send a request from this peer, counted as a listener would, and return its transport and response."""
    transport = RecordingTransport()
    transport.peerAddr = peer
    assert bench.proxies
    assert bench.connection_limit.enter(peer, proxy=bench.proxies.is_proxy(transport)) is None
    transport.protocol = bench.websocket.protocol()
    transport.protocol.factory = bench.websocket
    transport.protocol.makeConnection(transport)
    transport.protocol.dataReceived(websocket_request("wamp.2.json", "/ws", *headers))
    bench.turn()
    return transport, transport.taken()


def test_the_client_behind_a_trusted_proxy_gets_its_own_address_everywhere() -> None:
    cookies = BrowserCookies(CookieAuth(), encrypted=False, knows=lambda _: False, draw=bytes)
    bench = Bench(proxies=BY_X_FORWARDED, cookies=cookies)
    bench.router.needs_connection_details = True
    line, answer = connect(bench, PROXY, *TOLD, "X-Real-IP: 6.6.6.6", "Origin: https://example.com")
    assert answer.startswith(b"HTTP/1.1 101 ")
    assert b"; Secure\r\n" in answer
    connection = line.protocol
    assert connection.describe() == "tcp4:203.0.113.9:0 websocket json"
    details = connection.connection_details()
    assert (details["peer"], details["is_secure"]) == ("tcp4:203.0.113.9:0", True)
    headers = details["http_headers_received"]
    assert headers["host"] == "example.com"
    assert not [name for name in headers if name.startswith("x-")]
    assert connection.proxied


def test_headers_from_untrusted_peers_are_ignored() -> None:
    bench = Bench(proxies=BY_X_FORWARDED)
    bench.router.needs_connection_details = True
    line, answer = connect(bench, STRANGER, *TOLD)
    assert answer.startswith(b"HTTP/1.1 101 ")
    details = line.protocol.connection_details()
    assert (details["peer"], details["is_secure"]) == ("tcp4:198.51.100.7:50000", False)
    assert details["http_headers_received"]["host"] == "localhost:8080"
    assert not [name for name in details["http_headers_received"] if name.startswith("x-")]
    assert connect(bench, STRANGER, *TOLD, "Origin: https://example.com")[1].startswith(b"HTTP/1.1 403 ")


@pytest.mark.parametrize(
    ("headers", "why"),
    [
        ((), b"there is no X-Forwarded-For header"),
        (("Forwarded: for=203.0.113.9",), b"there is no X-Forwarded-For header"),
        (("X-Forwarded-For: joe",), b"'joe' is not a valid address"),
    ],
)
def test_a_trusted_proxy_must_send_the_configured_header(headers: tuple[str, ...], why: bytes) -> None:
    bench = Bench(proxies=BY_X_FORWARDED)
    with capturedLogs() as said:
        for _ in range(3):
            _, answer = connect(bench, PROXY, *headers)
            assert answer.startswith(b"HTTP/1.1 400 ") and why in answer
        bench.clock.advance(LogRateLimit.EVERY_S)
        connect(bench, PROXY, *headers)
    assert bench.counters["proxy_headers_refused"] == 4
    assert [each["count"] for each in said] == [1, 3]
    assert said[0]["peer"] == "tcp4:10.0.0.1:50000" and why.decode() in said[0]["problem"]


@pytest.mark.parametrize("end", ["\x85", "\x0b", "\x0c", "\x1c", "\n", "\r"])
def test_a_client_cannot_hide_a_header_in_another_one(end: str) -> None:
    """Proxies pass on bytes that only Python's `splitlines` takes for line ends."""
    bench = Bench(proxies=BY_X_FORWARDED)
    line, answer = connect(bench, PROXY, *TOLD, f"X-Other: a{end}X-Forwarded-For: 6.6.6.6")
    if answer.startswith(b"HTTP/1.1 101 "):
        assert line.protocol.describe() == "tcp4:203.0.113.9:0 websocket json"
    else:
        assert answer.startswith(b"HTTP/1.1 400 ")


def test_limits_per_address_count_the_clients_and_not_their_proxy() -> None:
    bench = Bench(proxies=BY_X_FORWARDED, address_connections_max=2)
    lines = [connect(bench, PROXY, f"X-Forwarded-For: 203.0.113.{number % 5}") for number in range(10)]
    assert all(answer.startswith(b"HTTP/1.1 101 ") for _, answer in lines)
    line, answer = connect(bench, PROXY, "X-Forwarded-For: 203.0.113.0")
    assert answer.startswith(b"HTTP/1.1 503 ") and CROWDED.encode() in answer
    assert bench.audit == [("connection_refused", {"address": "203.0.113.0", "limit": "address_connections_max"})]
    for each in (line, *(line for line, _ in lines)):
        bench.connection_limit.leave(each.getPeer(), refused=False)
    assert len(bench.connection_limit) == 0 and not bench.connection_limit._by_address


def test_trust_is_decided_by_network_and_can_be_reloaded() -> None:
    bench = Bench(proxies={"addresses": ("10.1.0.0/16", "fd00::/8"), "header": "forwarded"})
    proxies = bench.proxies
    assert proxies

    def trusted(*hosts: str) -> list[bool]:
        return [proxies.trusts((IPv6Address if ":" in host else IPv4Address)("TCP", host, 1)) for host in hosts]

    assert trusted("10.1.2.3", "::ffff:10.1.2.3", "fd00::1", "fd00::1%eth0") == [True] * 4
    assert trusted("10.2.0.1", "::ffff:10.2.0.1", "fe80::1") == [False] * 3
    assert not proxies.trusts(UNIXAddress(b"/run/x.sock")) and not proxies.trusts(None)
    proxies.replace(("unix",))
    assert proxies.trusts(UNIXAddress(None)) and trusted("10.1.2.3") == [False]
