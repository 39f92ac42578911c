"""The command line and both client packages read NO_PROXY alike. No test connects."""

from __future__ import annotations

import json
import os
import subprocess
from typing import Final
from urllib.parse import urlsplit

import pytest

from tests.support.nodes import START_S
from tests.support.releases import ROOT
from wampha.cli.client.forward_proxy import proxy_for
from wampha_client._route import Route

# The server of a wss URL -> values of NO_PROXY
DIRECT: Final = {
    "localhost": [""],
    "app.localhost": [""],
    "127.1.2.3": [""],
    "[::1]": [""],
    "Router.example.com": ["other, EXAMPLE.com", "other example.com", ".example.com", "*.example.com", "*example.com"],
    "router.example.com": ["*", "other,*", "*:443", "router.example.com:443", "example.com.", "example.com:"],
    "router.example.com.": ["example.com", "example.com."],
    "router.example.com:8080": ["example.com", ".example.com:8080", "..example.com"],
    "10.1.2.3": ["10.1.2.3", "10.1.2.3:443", "10.0.0.0/8", "10.9.9.9/8", "10.1.0.0/255.255.0.0", "0.0.0.0/0", "2.3"],
    "[2001:db8::1]": ["2001:db8::1", "[2001:db8::1]", "2001:DB8:0::1", "2001:db8::/32", "[2001:db8::1]:443"],
    "[2001:db8::1]:8080": ["[2001:db8::1]:8080", "2001:db8::1:8080"],
    "[2001:db8::443]": ["2001:db8::443"],
}
PROXIED: Final = {
    "router.example.com": ["", " , ", "ample.com", "router", "router.example.com:8080", "0.0.0.0/0", "::", "::1"],
    "router.example.com:1": ["::1"],
    "notlocalhost": [""],
    "11.1.2.3": ["10.0.0.0/8 router", "11.1.2.3:80", "1.1.2.3", "::/0", "11.*"],
    "12.1.2.3": ["12.0.0.0/33", "12.0.0.0/", "12.0.0.0/x", "12.0.0.0/-1", "12.0.0.0/255.0.255.0"],
    "[2001:db8::1]": ["2001:db8::2", "2001:db9::/32", "[2001:db8::1]:80", "0.0.0.0/0", "2001:db8::/129"],
}
CASES: Final = [
    (f"wss://{server}/ws", value, table is DIRECT)
    for table in (DIRECT, PROXIED)
    for server, values in table.items()
    for value in values
]
JAVASCRIPT: Final = """
import { Route } from "./clients/js/src/proxy.js";
for (const [url, value, isDirect] of JSON.parse(process.argv[1])) {
  process.env.NO_PROXY = value;
  const route = new Route(undefined, 1);
  route.next(new URL(url));
  if (!route.next(new URL(url)) !== isDirect) console.log(url, value);
}
"""


@pytest.fixture(autouse=True)
def one_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")


@pytest.mark.parametrize(("url", "value", "is_direct"), CASES)
def test_the_command_line_and_python(monkeypatch: pytest.MonkeyPatch, url: str, value: str, is_direct: bool) -> None:
    monkeypatch.setenv("NO_PROXY", value)
    server = urlsplit(url)
    assert (proxy_for("wss", server.hostname, server.port or 443) is None) is is_direct
    route = Route(None, 1)
    route.next(url)  # the first round is always direct
    assert (route.next(url) is None) is is_direct


@pytest.mark.javascript
def test_javascript() -> None:
    command = ["node", "--input-type=module", "--eval", JAVASCRIPT, json.dumps(CASES)]
    assert subprocess.check_output(command, cwd=ROOT, text=True, timeout=START_S) == ""
