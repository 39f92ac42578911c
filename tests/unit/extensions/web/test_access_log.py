"""The access log and the HSTS header."""

from __future__ import annotations

import json
from typing import Any

import pytest
from twisted.internet.address import IPv4Address
from twisted.logger import LogLevel, capturedLogs, formatEvent

from tests.support.transports import Bench
from tests.support.website import Website
from wampha.config.listeners import ListenerSettings
from wampha.observe.logs.logs import SHOWN_MAX

PAGE: dict[str, Any] = {"path": "/page", "type": "json", "value": 1}


def lines(logs: Any) -> list[str]:
    return [formatEvent(each) for each in logs if each["log_namespace"] == "wampha.web"]


def test_access_log_has_a_line_for_each_request() -> None:
    website = Website(PAGE, access_log=True)
    with capturedLogs() as logs:
        website.ask("/page?key=secret", user_agent="Mozilla\x1b[2J")
        website.ask("/other", "POST", b"x" * 10)
        website.ask("/page" + "/x" * 300)
        Website(PAGE).ask("/page")
    assert lines(logs) == [
        "192.0.2.1 GET /page 200 2 bytes in 0.0 s 'Mozilla\\\\x1b[2J'",
        "192.0.2.1 POST /other 404 26 bytes in 0.0 s ''",
        f"192.0.2.1 GET {('/page' + '/x' * 300)[:SHOWN_MAX]} 414 0 bytes in 0.0 s ''",
    ]
    assert (logs[0]["status"], logs[0]["path"], logs[0]["log_level"]) == (200, "/page", LogLevel.info)


def test_session_ids_are_not_logged() -> None:
    website = Website({"path": "/lp", "type": "longpoll"}, access_log=True)
    with capturedLogs() as logs:
        opened = json.loads(website.ask("/lp/open", "POST", b'{"protocols": ["wamp.2.json"]}').body)
        website.ask(f"/lp/{opened['transport']}/close", "POST")
    assert [line.split(" ")[2] for line in lines(logs)] == ["/lp/...", "/lp/..."]


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_hsts_is_sent_only_over_tls(scheme: str) -> None:
    trusted = {"addresses": ("10.0.0.0/8",), "header": "forwarded"}
    browser = Website(PAGE, bench=Bench(proxies=trusted), hsts_max_age=100).connect()
    browser.peerAddr = IPv4Address("TCP", "10.0.0.1", 50000)
    for path in ("/page", "/other"):
        header = browser.ask(path, Forwarded=f"for=203.0.113.1;proto={scheme}").headers.get("strict-transport-security")
        assert header == ("max-age=100" if scheme == "https" else None)


@pytest.mark.parametrize("given", [{"access_log": True}, {"hsts_max_age": 0}])
def test_access_log_and_hsts_require_paths(given: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="add paths"):
        ListenerSettings.model_validate({"endpoint": "tcp:8080", **given}, strict=True)
