"""The request header that gives a `wsgi` or `resource` program the details of the client's connection.

The program can trust the header: only the node can reach the program's socket, and the node overwrites a client's own
value.
"""

from __future__ import annotations

from typing import Any, Final

from twisted.internet.address import IPv4Address, IPv6Address

from wampha.extensions.web.origin import RequestOrigin

HEADER: Final = b"X-Wampha-Connection"
_LOOPBACK: Final = "127.0.0.1"  # replaces a Unix socket's address, because WSGI needs a host and a port


def encode_connection(request: Any, origin: RequestOrigin) -> bytes:
    """Build the header's value: the scheme, the client's address and port, and the listener's address and port."""
    client = request.getClientAddress()
    local = request.getHost()
    port = client.port if getattr(client, "host", None) == origin.address else 0
    host = f"{local.host} {local.port}" if isinstance(local, IPv4Address | IPv6Address) else f"{_LOOPBACK} 0"
    return f"{'https' if origin.encrypted else 'http'} {origin.address or _LOOPBACK} {port} {host}".encode()


def decode_connection(value: bytes) -> tuple[bool, IPv4Address | IPv6Address, IPv4Address | IPv6Address]:
    """Parse the header. Return a flag for TLS, the client's address, and the listener's address."""
    scheme, client, client_port, host, port = value.decode().split(" ")
    return scheme == "https", _address(client, client_port), _address(host, port)


def _address(host: str, port: str) -> IPv4Address | IPv6Address:
    kind = IPv6Address if ":" in host else IPv4Address
    return kind("TCP", host, int(port))
