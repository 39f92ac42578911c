"""An authenticator and an authorizer that were written for Crossbar.io, with Autobahn|Python, work unchanged."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support import warm
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, eventually, free_ports
from tests.support.wampclient import ABORT, ERROR, HELLO, PUBLISH, PUBLISHED, ROLES, WELCOME, WebSocketConnection

BROWSER: Final = "b" * 24  # the value of its tracking cookie
SCRIPT: Final = Path(__file__).parent / "clients" / "autobahn_python_authority.py"


@pytest.fixture(scope="module")
def asking(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Yield the port of a node that uses the authenticator and the authorizer."""
    inner, port = free_ports(2)
    asked = {"name": "asked", "authorizer": "com.example.authorize"}
    ticket = {"type": "dynamic", "authenticator": "com.example.authenticate", "authenticator-realm": "auth"}
    auth = {"ticket": ticket, "cookie": {"login": False}, "reasons": "crossbar"}
    settings = {
        "realms": [{"name": "auth", "roles": [ALL_RIGHTS]}, {"name": "realm1", "roles": [ALL_RIGHTS, asked]}],
        "listeners": [
            {"endpoint": f"tcp:{inner}:interface=127.0.0.1", "auth": {"anonymous": {"role": "anonymous"}}},
            {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth},
        ],
    }
    node = NodeProcess(tmp_path_factory.mktemp("asking"), "asking", inner, settings)
    authority, output = None, tmp_path_factory.mktemp("authority") / "output"
    try:
        node.launch().wait_until_serving()
        with output.open("w") as file:
            authority = warm.Popen[bytes]([sys.executable, SCRIPT, str(inner)], stdout=file, stderr=subprocess.STDOUT)
        eventually(lambda: len(output.read_text().split()) == 2, START_S, "both procedures", output.read_text)
        yield port
        node.check_log()
    finally:
        if authority is not None:
            authority.kill()
            authority.wait()
        node.end()


class Browser(WebSocketConnection):
    """A client with the cookie of a web application."""

    def __init__(self, port: int, web_session: str) -> None:
        self._cookie = web_session
        super().__init__(port, "websocket", "json")

    def headers(self) -> str:
        return f"Cookie: sid={self._cookie}; cbtid={BROWSER}\r\n"

    def log_in(self) -> list[Any]:
        """Log in without an authid or realm, and return WELCOME or ABORT."""
        self.send([HELLO, None, {"roles": ROLES, "authmethods": ["ticket"]}])
        self.receive()
        self.send([5, "", {}])
        return self.receive()


def test_a_web_session_user_is_authenticated_and_authorized_with_all_details(asking: int) -> None:
    with Browser(asking, "s1") as browser:
        code, _, details = browser.log_in()
        extra = {"language": "de", "browser": BROWSER}
        assert code == WELCOME
        assert (details["realm"], details["authid"], details["authextra"]) == ("realm1", "joe", extra)
        browser.send([PUBLISH, 1, {"acknowledge": True}, "com.news.de"])
        assert browser.receive()[0] == PUBLISHED
        browser.send([PUBLISH, 2, {"acknowledge": True}, "com.news.fr"])
        assert browser.receive()[::4] == [ERROR, "wamp.error.not_authorized"]


def test_authenticator_errors_reach_the_client_but_crashes_do_not(asking: int) -> None:
    with Browser(asking, "expired") as browser:
        assert browser.log_in() == [ABORT, {"message": "Please log in again."}, "com.example.expired"]
    with Browser(asking, "unknown") as browser:  # a KeyError
        code, details, reason = browser.log_in()
        assert (code, reason) == (ABORT, "wamp.error.not_authorized")
        assert "unknown'" not in details["message"]
