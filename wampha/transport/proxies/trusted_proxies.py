"""Decide which proxies a listener trusts, and find the clients behind them."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from typing import Any, Final, Protocol

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress

from wampha.base.clock import Clock
from wampha.base.metrics import Counters
from wampha.system.logger import Logger, LogRateLimit
from wampha.system.sockets import address_of, over_tls
from wampha.transport.connection_limits import ConnectionLimit
from wampha.transport.proxies.forwarded import HEADERS, PROXY_HEADERS, client_in
from wampha.transport.proxies.forwarded_client import ForwardedClient, ForwardingError, forwarded_client, introduce

_UNIX: Final = "unix"


class Settings(Protocol):
    @property
    def header(self) -> str: ...
    @property
    def addresses(self) -> Iterable[str]: ...


class TrustedProxies:
    _log = Logger(namespace="wampha.transport")

    def __init__(
        self, settings: Settings, *, connection_limit: ConnectionLimit, counters: Counters, clock: Clock
    ) -> None:
        self.header: Final = settings.header
        self.use_proxy_protocol: Final = settings.header not in HEADERS
        self._connection_limit: Final = connection_limit
        self._counters: Final = counters
        self._refusals: Final = LogRateLimit(clock)
        self.replace(settings.addresses)

    def replace(self, addresses: Iterable[str]) -> None:
        """Replace the trusted list. Each entry is an address, a network, or `unix`."""
        given = tuple(addresses)
        self._unix = _UNIX in given
        self._networks = tuple(ipaddress.ip_network(each) for each in given if each != _UNIX)

    def trusts(self, peer: Any) -> bool:
        """Return True if the Twisted address `peer` belongs to a trusted proxy."""
        if not isinstance(peer, IPv4Address | IPv6Address):
            return self._unix and isinstance(peer, UNIXAddress)
        address = ipaddress.ip_address(peer.host.partition("%")[0])
        if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        return any(address in network for network in self._networks)

    def is_proxy(self, transport: Any) -> bool:
        """Return True if the TCP peer is a trusted proxy, and no client behind it is attached to the connection yet."""
        return forwarded_client(transport) is None and self.trusts(transport.getPeer())

    def client_of(self, transport: Any, headers: Mapping[str, str], *, needed: bool = True) -> ForwardedClient | None:
        """Return the client that a trusted proxy reports for a request, or None if the TCP peer is the client.

        If the header is missing or invalid, log that and raise ForwardingError. If `needed` is False, return None for a
        missing header, as in a proxy's health checks. Names in `headers` are in lower case, and repeated headers are
        joined by commas.
        """
        client = forwarded_client(transport)
        if client is not None or self.use_proxy_protocol or not self.trusts(transport.getPeer()):
            return client
        if not needed and self.header not in headers:
            return None
        try:
            client = client_in(self.header, headers, self.trusts)
        except ForwardingError as problem:
            self.refused(transport, problem)
            name = self.header.title()
            raise ForwardingError(
                f"Requests from a trusted proxy must name their client in {name}: {problem}."
            ) from None
        return client if client.encrypted is not None else client._replace(encrypted=over_tls(transport))

    def attach_client(self, transport: Any, client: ForwardedClient | None) -> str | None:
        """Attribute a proxy's connection to `client` from now on, for `getPeer` and the connection limit per address.

        Return an error message if the client's address has too many connections, or else None.
        """
        if client is None or forwarded_client(transport) is not None:
            return None
        refusal = self._connection_limit.hand_over(transport.getPeer(), client.peer)
        if refusal is None:
            introduce(transport, client)
        return refusal

    def trusted_headers(self, transport: Any, headers: Mapping[str, str]) -> dict[str, str]:
        """Return a request's headers for authenticators, with `host` replaced by the forwarded host, if any.

        Proxy headers such as `X-Forwarded-For` may be forged, so they are removed even if the peer is trusted.
        """
        kept = {name: value for name, value in headers.items() if name not in PROXY_HEADERS}
        client = forwarded_client(transport)
        return {**kept, "host": client.host} if client is not None and client.host else kept

    def refused(self, transport: Any, problem: ForwardingError) -> None:
        """Count that a trusted proxy did not name its client validly, and log that at most once in ten seconds."""
        self._counters.add("proxy_headers_refused")
        count = self._refusals.due()
        if count:
            self._log.warn(
                "refused a trusted proxy {count} time(s) because it did not name its client in {header}; the last "
                "was {peer}: {problem}",
                count=count,
                header=self.header,
                peer=address_of(transport),
                problem=str(problem),
            )
