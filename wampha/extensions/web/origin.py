"""The client's address, and the scheme and host that it used for a request."""

from __future__ import annotations

from typing import Any, NamedTuple

from twisted.internet.address import IPv4Address, IPv6Address

from wampha.transport.proxies.forwarded_client import HOST


class RequestOrigin(NamedTuple):
    """The client's address, and the scheme, host and port that it used. A trusted proxy's report takes precedence."""

    address: str  # the client's IP address; empty for a Unix socket
    encrypted: bool
    host: str  # the host that the client addressed, with the port if it gave one
    forwarded_port: str = ""  # the public port, if a trusted proxy reported it

    @property
    def port(self) -> str:
        """The port that the client connected to."""
        default = "443" if self.encrypted else "80"
        return self.forwarded_port or self.host.rpartition("]")[2].partition(":")[2] or default

    @property
    def http(self) -> str:
        """This server's base URL, such as `https://example.com`."""
        return f"{'https' if self.encrypted else 'http'}://{self.host}"

    @property
    def websocket(self) -> str:
        """This server's base URL for WebSocket, such as `wss://example.com`."""
        return f"{'wss' if self.encrypted else 'ws'}://{self.host}"


def origin_of(request: Any) -> RequestOrigin:
    """Return a request's client address, scheme and host. Always use this function: it honors trusted proxies."""
    peer = request.getClientAddress()
    local = request.getHost()
    forwarded = request.forwarded_client
    host = (forwarded and forwarded.host) or (request.getHeader("host") or "").strip()
    if HOST.fullmatch(host) is None:
        host = f"{local.host}:{local.port}" if isinstance(local, IPv4Address) else "localhost"
    address = peer.host if isinstance(peer, IPv4Address | IPv6Address) else ""
    return RequestOrigin(address, bool(request.isSecure()), host, forwarded.port if forwarded else "")
