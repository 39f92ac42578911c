"""A real browser logs in with its cookie. Scripts cannot read the cookie, and other sites cannot use it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.browser import HOW, Page, browser, program
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, eventually, free_ports

# Join with these methods and report the result, then leave with the given reason.
JOIN: Final = """new Promise((resolve) => {
  const socket = new WebSocket(URL, "wamp.2.json");
  const send = (message) => socket.send(JSON.stringify(message));
  let said = "closed";
  socket.onopen = () => send([1, "realm1", { roles: { caller: {} }, authmethods: METHODS, authid: AUTHID }]);
  socket.onmessage = (event) => {
    const [code, , details] = JSON.parse(event.data);
    if (code === 4) send([5, "secret", {}]);
    if (code === 2) { said = `${details.authid} ${details.authmethod}`; send([6, {}, REASON]); }
    if (code === 3) said = details;
    if (code === 6) socket.close();
  };
  socket.onclose = () => resolve(said);
})"""


class Blank(BaseHTTPRequestHandler):
    """Serves an empty page."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><link rel=icon href=data:,><title>blank</title>")

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    auth = {"ticket": {"principals": {"joe": {"ticket": "secret", "role": "anonymous"}}}, "cookie": {}}
    settings = {
        "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth}],
    }
    node = NodeProcess(tmp_path, "node", port, settings)
    try:
        node.launch()
        eventually(lambda: "accepts" in node.log(), START_S, "a listener", node.log)
        yield node
        node.check_log()
    finally:
        node.end()


@pytest.fixture
def pages() -> Iterator[int]:
    """Yield the port of a server that serves empty pages."""
    # Use one thread per connection, because browsers open spare connections and leave them idle.
    with ThreadingHTTPServer(("127.0.0.1", 0), Blank) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


def join(page: Page, node: NodeProcess, *methods: str, reason: str = "wamp.close.normal") -> str:
    values = {"URL": node.url, "METHODS": list(methods), "REASON": reason}
    expression = JOIN.replace("AUTHID", '"joe"' if "ticket" in methods else "undefined")
    for name, value in values.items():
        expression = expression.replace(name, repr(value))
    said: str = page.value(expression)
    return said


def test_a_cookie_logs_a_browser_in_until_logout(tmp_path: Path, node: NodeProcess, pages: int) -> None:
    if program() is None:
        pytest.skip(f"no browser; {HOW}")
    refused = "wamp.error.no_matching_auth_method"
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{pages}/")
        page.wait_for("document.title === 'blank'")
        assert join(page, node, "cookie") == refused
        assert join(page, node, "cookie", "ticket") == "joe ticket"
        assert join(page, node, "cookie", "ticket") == "joe cookie"
        assert page.value("document.cookie") == ""
        with tab() as other:
            other.show(f"http://localhost:{pages}/")  # for a browser this is another site
            other.wait_for("document.title === 'blank'")
            assert join(other, node, "cookie") in (refused, "closed")
        assert join(page, node, "cookie", reason="wamp.close.logout") == "joe cookie"
        assert join(page, node, "cookie") == refused
