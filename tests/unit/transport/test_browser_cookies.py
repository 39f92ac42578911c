"""Cookies in WebSocket handshakes: which are accepted, and which are issued."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.support.transports import Bench, websocket_request
from wampha.config.authentication import CookieAuth
from wampha.transport.browsers import BrowserCookies

KNOWN = "k" * 24


def cookies(encrypted: bool = False, **settings: Any) -> BrowserCookies:
    return BrowserCookies(
        CookieAuth(**settings), encrypted=encrypted, knows=KNOWN.__eq__, draw=lambda length: b"\xff" * length
    )


@pytest.mark.parametrize("header", [f"cbtid={KNOWN}", f"a=b; cbtid={KNOWN};c", f"  cbtid={KNOWN}  ;cbtid=other"])
def test_a_cookie_that_is_known_is_kept(header: str) -> None:
    cookie, given = cookies().of({"cookie": header})
    assert (cookie.value, cookie.lifetime_s, given) == (KNOWN, 86400.0, {})


def test_a_cookie_is_also_accepted_in_a_set_cookie_header() -> None:
    """Crossbar's example for Autobahn|Python sends it that way."""
    jar = cookies()
    assert jar.of({"set-cookie": f"cbtid={KNOWN}"})[0].value == KNOWN
    assert jar.of({"set-cookie": f"cbtid={KNOWN}; Path=/; HttpOnly", "cookie": "theme=dark"})[1] == {}
    assert jar.of({"set-cookie": f"cbtid={'u' * 24}"})[0].value == "_" * 24


@pytest.mark.parametrize(
    "header",
    [
        *(None, "", "cbtid", "cbtid=", f"other={KNOWN}", f"cbtid={KNOWN[1:]}", f"cbtid={'u' * 24}", f'cbtid="{KNOWN}"'),
        *(f"cbtid={KNOWN}\x00", "cbtid=" + "x" * 5000, f"CBTID={KNOWN}", f"cbtid=x; cbtid={KNOWN}"),
    ],
)
def test_an_unknown_cookie_is_replaced_to_prevent_session_fixation(header: str | None) -> None:
    cookie, given = cookies().of({} if header is None else {"cookie": header})
    assert cookie.value == "_" * 24
    assert given == {"Set-Cookie": f"cbtid={cookie.value}; Path=/; Max-Age=86400; HttpOnly; SameSite=Strict"}


def test_an_unknown_cookie_is_kept_if_cookies_allow_no_login() -> None:
    planted = "u" * 24
    cookie, given = cookies(login=False).of({"cookie": f"cbtid={planted}"})
    assert (cookie.value, given) == (planted, {})
    assert cookies(login=False).of({"cookie": "cbtid=short"})[1] != {}


@pytest.mark.parametrize(
    ("encrypted", "settings", "end"),
    [
        (True, {}, "SameSite=Strict; Secure"),
        (False, {"secure": True, "same_site": "none"}, "SameSite=None; Secure"),
        (False, {"same_site": "lax", "max_age": 7}, "Max-Age=7; HttpOnly; SameSite=Lax"),
    ],
)
def test_the_cookie_has_the_configured_attributes(encrypted: bool, settings: dict[str, Any], end: str) -> None:
    _, given = cookies(encrypted, **settings).of({})
    assert given["Set-Cookie"].endswith(end)


def test_the_cookie_has_the_configured_name_and_length() -> None:
    cookie, given = cookies(True, name="__Host-id", length=64).of({})
    assert len(cookie.value) == 64
    assert given["Set-Cookie"].startswith(f"__Host-id={cookie.value}; ")


def test_the_handshake_issues_and_accepts_a_cookie() -> None:
    bench = Bench(cookies=cookies())
    fresh = bench.connect(bench.websocket)
    fresh.protocol.dataReceived(websocket_request())
    assert re.search(rb"\r\nSet-Cookie: cbtid=_{24}; Path=/; [^\r]*HttpOnly", fresh.taken())
    known = bench.connect(bench.websocket)
    known.protocol.dataReceived(websocket_request().replace(b"\r\n\r\n", f"\r\nCookie: cbtid={KNOWN}\r\n\r\n".encode()))
    assert b"Set-Cookie" not in known.taken()
    shown = [each.client.cookie() for each in bench.router.conversations]
    assert [cookie.value for cookie in shown if cookie] == ["_" * 24, KNOWN]


def test_no_cookie_is_issued_without_the_setting_or_over_rawsocket() -> None:
    plain = Bench()
    transport = plain.connect(plain.websocket)
    transport.protocol.dataReceived(websocket_request())
    assert b"Set-Cookie" not in transport.taken()
    tracking = Bench(cookies=cookies())
    tracking.connect(tracking.rawsocket).protocol.dataReceived(b"\x7f\xf1\x00\x00")
    for bench in (plain, tracking):
        assert [each.client.cookie() for each in bench.router.conversations] == [None]


@pytest.mark.parametrize("reported", [None, False])
def test_a_page_with_https_gets_a_secure_cookie_whatever_the_proxy_reports(reported: bool | None) -> None:
    assert cookies().of({"origin": "https://example.com"}, reported)[1]["Set-Cookie"].endswith("; Secure")
    assert "Secure" not in cookies().of({"origin": "http://example.com"}, reported)[1]["Set-Cookie"]
