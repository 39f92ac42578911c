"""Routing of requests to the paths of a listener."""

from __future__ import annotations

from pathlib import Path

from tests.support.transports import websocket_request
from tests.support.website import Website, write_files

ONE = {"path": "/one", "type": "json", "value": 1}
TWO = {"path": "/one/two", "type": "json", "value": 2}


def test_the_longest_path_that_matches_answers() -> None:
    browser = Website(ONE, TWO).connect()
    bodies = [browser.ask(path).body for path in ("/one", "/one/", "/one/x", "/one/two", "/one/two/x?y", "/one/%74wo")]
    assert bodies == [b"1\n", b"1\n", b"1\n", b"2\n", b"2\n", b"2\n"]
    assert browser.ask("/other").status == 404
    assert browser.ask("/onetwo").status == 404


def test_a_websocket_can_follow_a_file_on_the_same_connection(tmp_path: Path) -> None:
    write_files(tmp_path, index__html="<h1>hello</h1>")
    browser = Website({"path": "/", "type": "static", "directory": str(tmp_path)}).connect()
    assert browser.ask("/").body == b"<h1>hello</h1>"
    browser.send(websocket_request("wamp.2.json"))
    assert browser.taken().startswith(b"HTTP/1.1 101 ")
    assert (browser.protocol.TRANSPORT, browser.protocol.phase.name) == ("websocket", "OPEN")


def test_default_websocket_paths_work_unless_another_section_takes_them() -> None:
    website = Website({"path": "/", "type": "json", "value": 0})
    for path, status in (("/ws", b"101"), ("/ws/", b"101"), ("/", b"404"), ("/ws/x", b"404")):
        browser = website.connect()
        browser.send(websocket_request("wamp.2.json", path))
        answer = browser.taken()
        assert answer.split()[1] == status, path
        assert status == b"101" or answer.endswith(
            b"This path does not accept WebSocket. WebSocket paths on this port: /ws.\n"
        )
    told = {"peer": "192.0.2.1", "cause": "This path does not accept WebSocket. WebSocket paths on this port: /ws."}
    assert website.bench.audit == [("handshake_refused", {**told, "path": path}) for path in ("/", "/ws/x")]
