"""Addresses in the first line of a request, and the length of its body."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.support.transports import websocket_request
from tests.support.website import Website
from tests.unit.admin.http_port import Served
from wampha.transport.http.channel import origin_form


@pytest.mark.parametrize(
    ("line", "means"),
    [
        ("GET http://example.com/a/b?c=http://d/e HTTP/1.1", "GET /a/b?c=http://d/e HTTP/1.1"),
        ("POST HTTPS://[::1]:8080/a HTTP/1.1", "POST /a HTTP/1.1"),
        ("GET http://example.com HTTP/1.1", "GET / HTTP/1.1"),
        ("GET http://example.com?a HTTP/1.0", "GET /?a HTTP/1.0"),
    ],
)
def test_an_address_that_names_the_server_means_its_path(line: str, means: str) -> None:
    assert origin_form(line.encode()) == means.encode()


@pytest.mark.parametrize(
    "line", ["GET /http://a/b HTTP/1.1", "Referer: http://a/b", "Origin:  http://a", "", "http://a"]
)
def test_other_lines_stay(line: str) -> None:
    assert origin_form(line.encode()) == line.encode()


DOUBTFUL = [
    "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity",
    "Transfer-Encoding: identity\r\nTransfer-Encoding: chunked",
    "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
    "Transfer-Encoding: chunked, identity",
    "Transfer-Encoding: gzip, chunked",
    "transfer-encoding: Identity",
    "Transfer-Encoding:",
    "Transfer-Encoding : chunked",
    "Transfer-Encoding: identity\r\nContent-Length: 5",
    "Content-Length: 5\r\nTransfer-Encoding: chunked",
]


@pytest.mark.parametrize("server", ["paths", "monitoring"])
@pytest.mark.parametrize(
    ("version", "headers", "status"),
    [
        *(("1.1", headers, b"400") for headers in DOUBTFUL),
        ("1.0", "Transfer-Encoding: chunked", b"400"),
        ("1.1", "Transfer-Encoding:\tChunked ", b"200"),
    ],
)
def test_a_body_of_doubtful_length_is_refused(server: str, version: str, headers: str, status: bytes) -> None:
    paths = server == "paths"
    line: Any = Website({"path": "/hello", "type": "json", "value": 1}).connect() if paths else Served().connect()
    line.loseConnection = lambda: None  # as with TLS, input still arrives after the close
    send = line.send if paths else line.protocol.dataReceived
    send(f"GET /hello HTTP/{version}\r\n{headers}\r\nHost: a\r\n\r\n0\r\n\r\n".encode())
    assert re.findall(rb"HTTP/1.. (\d+)", line.taken() if paths else line.value()) == [status]


@pytest.mark.parametrize(
    ("headers", "status"), [*((each, 400) for each in DOUBTFUL), ("Transfer-Encoding: chunked", 101)]
)
def test_a_handshake_of_doubtful_length_is_refused(headers: str, status: int) -> None:
    browser = Website({"path": "/ws", "type": "websocket"}).connect()
    browser.send(websocket_request("wamp.2.json", "/ws", headers))
    assert browser.answer().status == status


@pytest.mark.parametrize("path", ["/ws?{}", "/{}", "/api/{}", "/api?{}"])
def test_a_byte_beyond_ascii_in_a_handshake_is_no_server_error(path: str) -> None:
    site = Website({"path": "/api", "type": "proxy", "url": "http://127.0.0.1:3000"})
    for byte in (b"\x7f", b"\x80", b"\x85", b"\xa0", b"\xb0", b"\xff"):
        browser = site.connect()
        browser.send(websocket_request("wamp.2.json", path).replace(b"{}", byte))
        assert browser.answer().status in (101, 400, 404), byte


@pytest.mark.parametrize(
    ("head", "on_paths", "on_monitoring"),
    [
        ("GET /hello HTTP/1.1", b"200", b"200"),
        ("GET /hello HTTP/1.0", b"200", b"200"),
        ("GET /hello HTTP/1.1\r\nHost: a\r\nhost: a", b"400", b"400"),
        ("GET http://a/hello HTTP/1.1\r\nHost: b", b"200", b"200"),
        ("GET http://joe@a/hello HTTP/1.1\r\nHost: a", b"400", b"400"),
    ],
)
def test_a_request_names_one_host(head: str, on_paths: bytes, on_monitoring: bytes) -> None:
    browser, probe = Website({"path": "/hello", "type": "json", "value": 1}).connect(), Served().connect()
    browser.send(f"{head}\r\n\r\n".encode())
    probe.protocol.dataReceived(f"{head}\r\n\r\n".encode())
    assert re.findall(rb"HTTP/1.. (\d+)", browser.taken() + probe.value()) == [on_paths, on_monitoring]


@pytest.mark.parametrize(
    ("target", "headers", "status"),
    [
        ("/hello", "Cookie: " + "x" * 20_000, b"431"),
        ("/hello", "\r\n".join(["Cookie: " + "x" * 9000] * 2), b"431"),
        ("/hello", "\r\n".join(["A: b"] * 501), b"431"),
        ("/hello?" + "x" * 20_000, "A: b", b"414"),
    ],
    ids=["long header", "long headers", "many headers", "long URL"],
)
def test_an_oversized_head_gets_a_response_that_names_the_limit(target: str, headers: str, status: bytes) -> None:
    browser, probe = Website({"path": "/hello", "type": "json", "value": 1}).connect(), Served().connect()
    request = f"GET {target} HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n".encode()
    browser.send(request)
    probe.protocol.dataReceived(request)
    assert re.findall(rb"(?s)HTTP/1.. (\d+).*?16384 bytes", browser.taken() + probe.value()) == [status, status]
