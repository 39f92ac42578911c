"""A client as the proxy in front of it tells of it."""

from __future__ import annotations

import ipaddress
import re
from typing import Any, Final, NamedTuple

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress

from wampha.sockets import over_tls

Peer = IPv4Address | IPv6Address | UNIXAddress

# With a port or without; the zone of an IPv6 address means something to the proxy's machine only.
_NODE: Final = re.compile(
    r"(?:\[(?P<bracketed>[0-9A-Fa-f:.]+)(?:%[^\]]*)?\]|(?P<ipv4>[0-9.]+))(?::(?P<port>[0-9]{1,5}))?"
    r"|(?P<ipv6>[0-9A-Fa-f:.]+)(?:%.*)?"
)
_PORT_MAX: Final = 65535
HOST: Final = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?")
_SHOWN: Final = 60  # characters of what does not read


class ForwardingError(ValueError):
    """A proxy does not tell who its client is, or not so that it can be read; the sentence says what is wrong."""


class ForwardedClient(NamedTuple):
    """What is known of a client by its proxy."""

    peer: Peer
    encrypted: bool | None = None  # whether it speaks TLS with the proxy; None: what it speaks comes through as it is
    host: str = ""  # by which it calls this server; empty: as its request says
    port: str = ""  # by which it has come to the proxy, if that says it beside the host


def peer_of(text: str) -> Peer:
    """The address in a header, with its port or port 0; raises ForwardingError."""
    found = _NODE.fullmatch(text)
    if found is not None and int(found["port"] or 0) <= _PORT_MAX:
        try:
            return made_peer(
                ipaddress.ip_address(found["bracketed"] or found["ipv4"] or found["ipv6"]), int(found["port"] or 0)
            )
        except ValueError:
            pass
    raise ForwardingError(f"{shown(text)} is no address")


def made_peer(address: ipaddress.IPv4Address | ipaddress.IPv6Address, port: int) -> Peer:
    """As Twisted has it; an IPv4 address in IPv6's clothes is one of IPv4."""
    if isinstance(address, ipaddress.IPv6Address):
        if address.ipv4_mapped is None:
            return IPv6Address("TCP", str(address), port)
        address = address.ipv4_mapped
    return IPv4Address("TCP", str(address), port)


def shown(text: str) -> str:
    """The beginning of what somebody has sent, in quotes and without control characters."""
    quoted = ascii(text[: _SHOWN + 1])
    return quoted if len(quoted) <= _SHOWN + 2 else f"{quoted[:_SHOWN]}..."


def introduce(transport: Any, client: ForwardedClient) -> None:
    """From here on a proxy's connection is this client's, for all that ask who is at the other end."""
    while over_tls(transport):
        transport = transport.transport
    transport.forwarded_client = client
    transport.getPeer = lambda: client.peer


def forwarded_client(transport: Any) -> ForwardedClient | None:
    """Whose connection it is, if a proxy has told."""
    while over_tls(transport):
        transport = transport.transport
    found: ForwardedClient | None = getattr(transport, "forwarded_client", None)
    return found
