"""Complete, partial and invalid PROXY headers."""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress

from tests.unit.transport.proxy_headers import LINE, binary, tls
from wampha.transport.proxies.forwarded_client import ForwardedClient, ForwardingError
from wampha.transport.proxies.proxy_protocol import _HEADER_MAX, _LINE_MAX, _SIGNATURE, read_header

JOE = ForwardedClient(IPv4Address("TCP", "203.0.113.9", 4711))
HEADERS = [
    (LINE, JOE),
    (b"PROXY TCP6 2001:db8::9 fd00::1 4711 443\r\n", ForwardedClient(IPv6Address("TCP", "2001:db8::9", 4711))),
    (b"PROXY TCP6 ::ffff:203.0.113.9 ::ffff:10.0.0.1 4711 443\r\n", JOE),
    (b"PROXY UNKNOWN\r\n", None),
    (b"PROXY UNKNOWN ffff:f <anything> 65535\r\n", None),
    (binary(), JOE),
    (binary("2001:db8::9"), ForwardedClient(IPv6Address("TCP", "2001:db8::9", 4711))),
    (binary(parts=tls(1)), JOE._replace(encrypted=True)),
    (binary(parts=tls(0)), JOE._replace(encrypted=False)),
    (binary(parts=b"\x04\x0f\x00" + bytes(0xF00)), JOE),
    (binary(command=0x20), None),  # a health check
    (_SIGNATURE + b"\x20\0\0\0", None),
    (_SIGNATURE + b"\x21\0\0\x02??", None),
    (_SIGNATURE + b"\x21\x31\0\xd8" + bytes(216), ForwardedClient(UNIXAddress(None))),
]


@pytest.mark.parametrize(("header", "client"), HEADERS)
def test_a_header_yields_its_client_and_length_however_it_is_split(
    header: bytes, client: ForwardedClient | None
) -> None:
    assert read_header(header) == read_header(header + b"\x7f\xf1\0\0") == (client, len(header))
    assert [read_header(header[:end]) for end in range(len(header))] == [None] * len(header)


@pytest.mark.limit("_LINE_MAX", "_HEADER_MAX")  # the proxy's connection closes
@pytest.mark.parametrize(
    "data",
    [
        *(
            b"GET / HTTP/1.1\r\n",
            b"\x7f\xf1\0\0",
            b"proxy TCP4",
            b"PROXYTCP4",
            b"\r\n\r\n\r\n",
            b"PROXX",
            b"\x16\x03\x01",
        ),
        b"PROXY TCP4 203.0.113.9 10.0.0.1 4711 443" + b" " * _LINE_MAX,  # never ends
        b"PROXY TCP4 203.0.113.9 10.0.0.1 4711 443\n" + b"GET / HTTP/1.1\r\n",
        *(
            b"PROXY " + told + b"\r\n"
            for told in (
                *(b"", b"TCP4", b"TCP4 203.0.113.9", b"UDP4 203.0.113.9 10.0.0.1 1 2", b"UNKNOWNX"),
                *(b"TCP4 203.0.113.9 10.0.0.1 4711 65536", b"TCP4 203.0.113.9 10.0.0.1 -1 443"),
                *(b"TCP4 203.0.113.9 10.0.0.1 04711 443", b"TCP4 203.0.113.256 10.0.0.1 1 2"),
                *(b"TCP4 2001:db8::9 fd00::1 1 2", b"TCP6 203.0.113.9 10.0.0.1 1 2", b"TCP6 fe80::1%eth0 ::1 1 2"),
                *(b"TCP4  203.0.113.9 10.0.0.1 1 2", b"TCP4 203.0.113.9 10.0.0.1 1 2 ", b"TCP4 joe eva 1 2"),
            )
        ),
        binary(command=0x11),
        binary(command=0x22),
        binary(kind=0x12),  # UDP
        binary(kind=0x41),
        binary(kind=0x21),  # too short for IPv6
        binary(parts=b"\x20\0\x09\x01"),
        binary(parts=b"\x04"),
        _SIGNATURE + b"\x21\x11" + struct.pack(">H", _HEADER_MAX - 15),
    ],
)
def test_an_invalid_header_is_refused_at_once_with_a_short_message(data: bytes) -> None:
    with pytest.raises(ForwardingError) as refused:
        read_header(data)
    assert 10 < len(str(refused.value)) < 130 and str(refused.value).isprintable()


@given(st.one_of(st.binary(max_size=80), st.builds(lambda rest: _SIGNATURE + rest, st.binary(max_size=80))))
def test_any_input_is_a_header_or_invalid_or_incomplete(data: bytes) -> None:
    try:
        header = read_header(data)
    except ForwardingError:
        return
    if header is None:
        assert len(data) < _HEADER_MAX
    else:
        assert header[1] <= len(data)
        assert read_header(data[: header[1]]) == header
