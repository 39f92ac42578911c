"""Choosing a proxy from environment variables."""

from __future__ import annotations

import os
import re

import pytest

from wampha.cli.client.forward_proxy import ProxyFailed, proxy_for


@pytest.fixture(autouse=True)
def _clear_proxy_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("variables", "scheme", "expected"),
    [
        ("", "ws", None),
        ("HTTP_PROXY=http://a:1", "ws", "a:1 (HTTP_PROXY)"),
        ("HTTP_PROXY=http://a:1", "wss", None),
        ("HTTP_PROXY=http://a:1 http_proxy=b", "ws", "b:80 (http_proxy)"),
        ("HTTPS_PROXY=https://a ALL_PROXY=b:2", "wss", "a:443 (HTTPS_PROXY)"),
        ("HTTPS_PROXY=https://a ALL_PROXY=b:2", "rss", "b:2 (ALL_PROXY)"),
        ("all_proxy=http://[2001:db8::1]:3", "http", "[2001:db8::1]:3 (all_proxy)"),
        ("HTTPS_PROXY=http://a:1 HTTPS_PROXY= ", "wss", None),
    ],
)
def test_each_scheme_has_its_variables(
    monkeypatch: pytest.MonkeyPatch, variables: str, scheme: str, expected: str | None
) -> None:
    for each in variables.split():
        monkeypatch.setenv(*each.split("=", 1))
    proxy = proxy_for(scheme, "router.example.com", 443)
    assert (proxy and str(proxy)) == (expected and f"the proxy {expected}")


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("socks5://joe:geheim@a:1", "SOCKS"),
        ("ftp://joe:geheim@a", "should be http://"),
        ("http://joe:geheim@a:b", "be"),
    ],
)
def test_an_invalid_variable_is_reported_without_its_password(
    monkeypatch: pytest.MonkeyPatch, value: str, words: str
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", value)
    with pytest.raises(ProxyFailed, match=f"HTTPS_PROXY .*{re.escape(words)}") as failed:
        proxy_for("wss", "router.example.com", 443)
    assert "geheim" not in str(failed.value)
