"""The path types `json`, `redirect` and `info`."""

from __future__ import annotations

from typing import Any

from tests.support.website import Website
from wampha import __version__


def test_the_info_page_lists_long_poll_paths() -> None:
    assert "http://router.example.com/lp" in info({"path": "/lp", "type": "longpoll"})


def test_a_json_document(tmp_path: Any) -> None:
    value = {"url": "wss://example.com/ws", "list": (1, None, "ä")}
    answer = Website({"path": "/c", "type": "json", "value": value, "cross_origin": True}).ask("/c")
    assert answer.body.decode() == '{"url":"wss://example.com/ws","list":[1,null,"ä"]}\n'
    assert answer.headers["content-type"] == "application/json"
    assert answer.headers["access-control-allow-origin"] == "*"
    assert "access-control-allow-origin" not in Website({"path": "/c", "type": "json", "value": 1}).ask("/c").headers


def test_a_redirect() -> None:
    browser = Website({"path": "/old", "type": "redirect", "url": "/new?a=b", "status": 308}).connect()
    for method in ("GET", "POST", "HEAD"):
        answer = browser.ask("/old/x", method)
        assert (answer.status, answer.headers["location"]) == (308, "/new?a=b"), method


def info(*paths: dict[str, Any], host: str = "router.example.com", **listener: Any) -> str:
    browser = Website({"path": "/info", "type": "info"}, *paths, **listener).connect()
    browser.send(f"GET /info HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
    return browser.answer().body.decode()


def test_the_info_page_shows_how_to_connect() -> None:
    page = info()
    assert f"wampha {__version__}" in page
    assert "<h1>node-1</h1>" in page
    assert "<code>ws://router.example.com/ws</code>" in page
    assert "RawSocket" in page
    page = info({"path": "/a", "type": "websocket"}, {"path": "/b", "type": "websocket"}, protocols=("websocket",))
    assert [f"<code>ws://router.example.com/{path}</code>" in page for path in ("a", "b", "ws")] == [True, True, False]
    assert "RawSocket" not in page


def test_the_info_page_does_not_reflect_client_input() -> None:
    assert "script" not in info(host="<script>alert(1)</script>")
