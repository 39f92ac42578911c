"""Requests from a trusted proxy, which sends those of several clients over one connection."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet.address import IPv4Address

from tests.support.transports import Bench, websocket_request
from tests.support.website import Connection, Website
from tests.unit.extensions.web.agent import Agent
from wampha.transport.proxies.forwarded_client import ForwardedClient, introduce

PROXY = IPv4Address("TCP", "10.0.0.1", 50000)
TRUSTED = {"addresses": ("10.0.0.0/8",), "header": "forwarded"}
PAGES: tuple[dict[str, Any], ...] = (
    {"path": "/", "type": "info"},
    {"path": "/api", "type": "proxy", "url": "http://127.0.0.1:3000"},
)


def connect(*, peer: Any = PROXY, header: str = "forwarded", **limits: Any) -> Connection:
    line = Website(*PAGES, bench=Bench(proxies={**TRUSTED, "header": header}, **limits)).connect()
    line.peerAddr = peer
    return line


def test_each_request_of_a_connection_has_its_own_client(agent: Agent) -> None:
    line = connect()
    for number in (1, 2):
        told = f"for=203.0.113.{number};proto=https;host=joe{number}.example.com"
        assert f"wss://joe{number}.example.com/ws".encode() in line.ask("/", Forwarded=told).body
    assert b"ws://example.com:8080/ws" in line.ask("/", Forwarded="for=203.0.113.3").body
    line.send(
        b"GET /api HTTP/1.1\r\nHost: in\r\nForwarded: for=6.6.6.6\r\nForwarded: for=203.0.113.4;proto=https\r\n\r\n"
    )
    sent = {name.decode().lower(): values for name, values in agent.asked[0][2].getAllRawHeaders()}
    assert sent == {
        "via": [b"1.1 wampha"],
        "x-forwarded-for": [b"203.0.113.4"],
        "x-forwarded-host": [b"in"],
        "x-forwarded-port": [b"443"],
        "x-forwarded-proto": [b"https"],
        "x-real-ip": [b"203.0.113.4"],
    }


@pytest.mark.parametrize(("told", "port"), [("8443", b"8443"), ("1, 8443", b"8443"), ("", b"443"), ("x", b"443")])
def test_the_port_of_the_proxy_is_passed_on(agent: Agent, told: str, port: bytes) -> None:
    headers = f"X-Forwarded-For: 203.0.113.4\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Port: {told}"
    connect(header="x-forwarded-for").send(f"GET /api HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n".encode())
    assert agent.asked[0][2].getRawHeaders(b"x-forwarded-port") == [port]


def test_a_request_without_its_client_is_refused_and_others_are_not() -> None:
    line = connect()
    answer = line.ask("/", X_Forwarded_For="203.0.113.1")
    assert answer.status == 400
    assert answer.body.startswith(b"Requests from a trusted proxy must name their client in Forwarded: ")
    assert line.disconnecting
    assert connect().ask("/", Forwarded="for=203.0.113.1").status == 200


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/ws", {}, 200),
        ("/app.json", {}, 200),
        ("/nothing/here", {}, 400),  # handled by `/`, which needs the client's address
        ("/api", {}, 400),
        ("/app.json", {"Forwarded": "nonsense"}, 400),
        ("/ws", {"Upgrade": "websocket"}, 400),
    ],
)
def test_a_health_check_from_a_proxy_needs_no_client_address(path: str, headers: dict[str, str], status: int) -> None:
    page = {"path": "/app.json", "type": "json", "value": 1}
    line = Website(*PAGES, page, bench=Bench(proxies=TRUSTED, get_status=200)).connect()
    line.peerAddr = PROXY
    assert line.ask(path, **headers).status == status


def test_headers_from_untrusted_peers_are_ignored() -> None:
    line = connect(peer=IPv4Address("TCP", "198.51.100.7", 50000))
    assert b"ws://example.com:8080/ws" in line.ask("/", Forwarded="for=203.0.113.1;proto=https;host=evil").body
    assert line.ask("/", Forwarded="nonsense").status == 200


def test_the_proxy_protocol_sets_the_client_for_all_requests() -> None:
    line = Website(*PAGES, bench=Bench(proxies={"addresses": ("unix",), "header": "proxy-protocol"})).connect()
    introduce(line, ForwardedClient(IPv4Address("TCP", "203.0.113.9", 1), encrypted=True))
    for _ in range(2):
        assert b"wss://example.com:8080/ws" in line.ask("/", Forwarded="for=6.6.6.6;proto=http;host=evil").body


def test_a_websocket_assigns_the_connection_to_its_client() -> None:
    line = connect(address_connections_max=1)
    bench = line._website.bench
    assert bench.connection_limit.enter(PROXY, proxy=True) is None
    assert line.ask("/", Forwarded="for=203.0.113.1").status == 200
    line.send(websocket_request("wamp.2.json", "/ws", "Forwarded: for=203.0.113.2"))
    assert line.getPeer() == IPv4Address("TCP", "203.0.113.2", 0)
    assert bench.connection_limit.enter(line.getPeer()) is not None
