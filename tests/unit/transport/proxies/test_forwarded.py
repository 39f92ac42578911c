"""Finding a request's client in the headers of HTTP proxies."""

from __future__ import annotations

import ipaddress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.address import IPv4Address, IPv6Address

from wampha.transport.proxies.forwarded import _HOPS_MAX, FORWARDED, X_FORWARDED_FOR, client_in
from wampha.transport.proxies.forwarded_client import ForwardedClient, ForwardingError, parse_peer

OURS = ipaddress.ip_network("10.0.0.0/8")


def is_ours(peer: Any) -> bool:
    address = ipaddress.ip_address(peer.host)
    return address.version == 4 and address in OURS


def by_x_forwarded(value: str, **more: str) -> ForwardedClient:
    headers = {X_FORWARDED_FOR: value, **{f"x-forwarded-{name}": told for name, told in more.items()}}
    return client_in(X_FORWARDED_FOR, headers, is_ours)


def by_forwarded(value: str) -> ForwardedClient:
    return client_in(FORWARDED, {FORWARDED: value}, is_ours)


@pytest.mark.parametrize(
    ("value", "client"),
    [
        ("203.0.113.9", "203.0.113.9"),
        ("6.6.6.6, 203.0.113.9", "203.0.113.9"),  # forged entries are on the left
        ("6.6.6.6,203.0.113.9, 10.0.0.2 ,10.0.0.3", "203.0.113.9"),
        ("10.0.0.4, 10.0.0.3", "10.0.0.4"),  # only proxies: take the leftmost, as nginx and Envoy do
        ("<script>, 203.0.113.9", "203.0.113.9"),
        (" , 203.0.113.9, ,", "203.0.113.9"),
    ],
)
def test_the_client_is_the_rightmost_untrusted_address(value: str, client: str) -> None:
    assert by_x_forwarded(value).peer == IPv4Address("TCP", client, 0)
    elements = [f"for={each.strip()}" if each.strip() else "" for each in value.split(",") if "<" not in each]
    assert by_forwarded(",".join(elements)).peer == IPv4Address("TCP", client, 0)


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("203.0.113.9:4711", "203.0.113.9", 4711),
        ("2001:DB8::1", "2001:db8::1", 0),
        ("[2001:db8::1]", "2001:db8::1", 0),
        ("[2001:db8::1]:4711", "2001:db8::1", 4711),
        ("fe80::1%eth0", "fe80::1", 0),
        ("[fe80::1%25eth0]:80", "fe80::1", 80),
        ("::ffff:203.0.113.9", "203.0.113.9", 0),
    ],
)
def test_an_address_may_have_a_port_a_zone_and_any_letter_case(text: str, host: str, port: int) -> None:
    kind = IPv6Address if ":" in host else IPv4Address
    assert parse_peer(text) == kind("TCP", host, port)


@pytest.mark.parametrize(
    "text",
    [
        *("", "unknown", "_hidden", "localhost", "203.0.113", "203.0.113.256", "010.0.0.1", "203.0.113.9/32", "1"),
        *("203.0.113.9:", "203.0.113.9:65536", "[203.0.113.9]:99999", "2001:db8:::1", "[::1", "::1]", "203.0.113.9\n"),
        "1" * 5000,
    ],
)
def test_an_invalid_address_is_refused_with_a_short_message(text: str) -> None:
    with pytest.raises(ForwardingError) as refused:
        parse_peer(text)
    assert str(refused.value).endswith(" is not a valid address")
    assert len(str(refused.value)) < 100 and "\n" not in str(refused.value)


def test_scheme_and_host_come_from_the_proxy_nearest_to_the_client() -> None:
    inner = "203.0.113.9, 10.0.0.2"
    assert by_x_forwarded(inner, proto="https", host="example.com")[1:3] == (True, "example.com")
    assert by_x_forwarded(inner, proto="http, https, http", host="evil, example.com:8443, in")[1:3] == (
        True,
        "example.com:8443",
    )
    assert by_x_forwarded(inner, proto="WSS")[1:3] == (True, "")
    assert by_x_forwarded(inner)[1:3] == (None, "")
    told = by_forwarded('for=203.0.113.9;proto=https;host="example.com:8443", for=10.0.0.2;proto=http;host=in')
    assert told[1:3] == (True, "example.com:8443")


def test_forwarded_is_parsed_as_specified_and_as_real_proxies_write_it() -> None:
    peer = IPv6Address("TCP", "2001:db8:cafe::17", 4711)
    assert by_forwarded('For="[2001:db8:cafe::17]:4711"').peer == peer
    assert by_forwarded(r'for="\[2001:db8:cafe::17]:4711" ; By=203.0.113.43;').peer == peer
    assert by_forwarded("proto=http;for=[2001:db8:cafe::17]:4711").peer == peer


@pytest.mark.parametrize(
    ("header", "headers", "why"),
    [
        (X_FORWARDED_FOR, {}, "there is no X-Forwarded-For header"),
        (X_FORWARDED_FOR, {X_FORWARDED_FOR: " , "}, "there is no X-Forwarded-For header"),
        (X_FORWARDED_FOR, {FORWARDED: "for=203.0.113.9"}, "there is no X-Forwarded-For header"),
        (FORWARDED, {X_FORWARDED_FOR: "203.0.113.9"}, "there is no Forwarded header"),
        (FORWARDED, {FORWARDED: ";;,"}, "names no client"),
        (FORWARDED, {FORWARDED: "proto=https"}, "names no client"),
        (FORWARDED, {FORWARDED: 'for="203.0.113.9'}, "is not valid in a Forwarded header"),
        (FORWARDED, {FORWARDED: "203.0.113.9"}, "is not valid in a Forwarded header"),
        (FORWARDED, {FORWARDED: "for=1.1.1.1;FOR=2.2.2.2"}, "given twice"),
        (
            X_FORWARDED_FOR,
            {X_FORWARDED_FOR: "1.1.1.1", "x-forwarded-proto": "gopher"},
            "'gopher' is not an HTTP or WebSocket scheme",
        ),
        (X_FORWARDED_FOR, {X_FORWARDED_FOR: "1.1.1.1", "x-forwarded-host": "a b"}, "'a b' is not a valid host"),
        (X_FORWARDED_FOR, {X_FORWARDED_FOR: "10.0.0.1," * 5000}, "proxies in a row"),
    ],
)
def test_a_missing_or_invalid_header_is_refused_with_a_reason(header: str, headers: dict[str, str], why: str) -> None:
    with pytest.raises(ForwardingError) as refused:
        client_in(header, headers, is_ours)
    assert why in str(refused.value)


@pytest.mark.limit("_HOPS_MAX")
def test_the_number_of_proxy_hops_is_limited() -> None:
    assert by_x_forwarded("203.0.113.9" + ", 10.0.0.1" * (_HOPS_MAX - 1)).peer.host == "203.0.113.9"  # type: ignore[union-attr]
    with pytest.raises(ForwardingError):
        by_x_forwarded("203.0.113.9" + ", 10.0.0.1" * _HOPS_MAX)


_WRITTEN = st.text("0123456789abcdef.:,;=\"\\ []%_forwadedphst<>'", max_size=60)


@pytest.mark.slow
@given(written=_WRITTEN, hops=st.integers(0, 3))
def test_a_client_cannot_forge_its_address(written: str, hops: int) -> None:
    seen = "".join([", 203.0.113.9", *(f", 10.0.0.{hop + 1}" for hop in range(hops))])
    assert by_x_forwarded(written + seen).peer == IPv4Address("TCP", "203.0.113.9", 0)
    try:
        told = by_forwarded(written + seen.replace(", ", ', host="in";for='))
    except ForwardingError:
        return
    assert told.peer == IPv4Address("TCP", "203.0.113.9", 0)


@pytest.mark.parametrize("text", ["unknown", "UNKNOWN:80", "_hidden", "_a.b-c:_port"])
def test_a_hidden_client_gets_no_address_of_the_proxy_or_of_a_forged_entry(text: str) -> None:
    hidden = IPv4Address("TCP", "0.0.0.0", 0)
    assert by_x_forwarded(f"6.6.6.6, {text}, 10.0.0.2").peer == hidden
    assert client_in(FORWARDED, {FORWARDED: f'for=6.6.6.6, for="{text}"'}, lambda _: True).peer == hidden


def test_a_hidden_port_keeps_the_address() -> None:
    assert by_forwarded('for="203.0.113.9:_port"').peer == IPv4Address("TCP", "203.0.113.9", 0)
    assert by_forwarded('for="[2001:db8::1]:_port"').peer == IPv6Address("TCP", "2001:db8::1", 0)
