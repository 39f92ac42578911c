"""WebSocket paths, each with its own settings."""

from __future__ import annotations

from tests.support.transports import websocket_request
from tests.support.website import Connection, Website


def opened(website: Website, path: str, *headers: str) -> tuple[Connection, int]:
    browser = website.connect()
    browser.send(websocket_request("wamp.2.json", path, *headers))
    return browser, int(browser.taken().split()[1])


def test_a_websocket_path_covers_its_subpaths_and_replaces_the_defaults() -> None:
    website = Website({"path": "/a/b", "type": "websocket"}, {"path": "/", "type": "json", "value": 1})
    statuses = {path: opened(website, path)[1] for path in ("/a/b", "/a/b/", "/a/b/c?d=e", "/a", "/ws", "/")}
    assert statuses == {"/a/b": 101, "/a/b/": 101, "/a/b/c?d=e": 101, "/a": 404, "/ws": 404, "/": 404}


def test_each_path_has_its_own_settings() -> None:
    website = Website(
        {"path": "/public", "type": "websocket", "origins": ("*",), "limits": {"message_bytes_max": 600}},
        {"path": "/inner", "type": "websocket"},
        origins=("https://app.example.com",),
    )
    foreign = "Origin: https://other.example.com"
    assert opened(website, "/public", foreign)[1] == 101
    assert opened(website, "/inner", foreign)[1] == 403
    small, _ = opened(website, "/public")
    large, _ = opened(website, "/inner")
    for browser in (small, large):
        browser.send(b"\x81\xfe\x02\x59abcd")  # 601 bytes are to come
    assert (small.protocol.phase.name, large.protocol.phase.name) == ("CLOSING", "OPEN")
    public, inner = (website.services[path].listener_auth for path in ("/public", "/inner"))
    assert public is not inner


def test_a_handshake_works_in_pieces_or_after_another_request() -> None:
    website = Website({"path": "/page", "type": "json", "value": 1})
    request = websocket_request("wamp.2.json", "/ws", "Cookie: a=b", "Cookie: c=d")
    browser = website.connect()
    browser.send(request[:100])
    browser.send(request[100:-2])
    browser.send(request[-2:] + b"\x89\x80abcd")  # with a ping right behind
    assert browser.taken().startswith(b"HTTP/1.1 101 ")
    browser = website.connect()
    assert [browser.ask("/page").status for _ in range(3)] == [200, 200, 200]
    browser.send(request)
    assert browser.taken().startswith(b"HTTP/1.1 101 ")
    assert len(website.bench.service.deadlines) == 2
    browser.lose()
    assert len(website.bench.service.deadlines) == 1


def test_a_plain_request_to_a_websocket_path_gets_a_hint() -> None:
    answer = Website({"path": "/x", "type": "websocket"}).ask("/x")
    assert (answer.status, answer.headers["upgrade"]) == (426, "websocket")
