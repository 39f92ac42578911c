"""The proxies that one listener trusts: who they are, and of whom they speak."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from typing import Any, Final

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress

from wampha.logger import Logger, LogRateLimit
from wampha.metrics import Counters
from wampha.routing.ports import Clock
from wampha.sockets import address_of, over_tls
from wampha.transport.connection_limits import ConnectionLimit
from wampha.transport.forwarded import HEADERS, OF_PROXIES, client_in
from wampha.transport.forwarded_client import ForwardedClient, ForwardingError, forwarded_client, introduce

_UNIX: Final = "unix"


class TrustedProxies:
    """Those of one listener."""

    _log = Logger(namespace="wampha.transport")

    def __init__(self, settings: Any, *, connection_limit: ConnectionLimit, counters: Counters, clock: Clock) -> None:
        """`settings`: a `config.proxies.TrustedProxies`."""
        self.header: Final[str] = settings.header
        self.speak_first: Final = settings.header not in HEADERS  # by the PROXY protocol
        self._connection_limit: Final = connection_limit
        self._counters: Final = counters
        self._refusals: Final = LogRateLimit(clock)
        self.replace(settings.addresses)

    def replace(self, addresses: Iterable[str]) -> None:
        """Trust these from now on: addresses, networks, and `unix`."""
        given = tuple(addresses)
        self._unix = _UNIX in given
        self._networks = tuple(ipaddress.ip_network(each) for each in given if each != _UNIX)

    def trusts(self, peer: Any) -> bool:
        """Whether this address, as Twisted has it, is a trusted proxy's."""
        if not isinstance(peer, IPv4Address | IPv6Address):
            return self._unix and isinstance(peer, UNIXAddress)
        address = ipaddress.ip_address(peer.host.partition("%")[0])
        if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        return any(address in network for network in self._networks)

    def is_proxy(self, transport: Any) -> bool:
        """Whether a connection is a trusted proxy's, and has not become a client's."""
        return forwarded_client(transport) is None and self.trusts(transport.getPeer())

    def client_of(self, transport: Any, headers: Mapping[str, str], *, needed: bool = True) -> ForwardedClient | None:
        """Who has sent a request; None: who is at the other end. `headers`: as for `forwarded.client_in`.

        `needed`: whether the answer depends on it. Else a proxy may ask for itself, as its health checks do.

        Raises ForwardingError, once it is in the log, if a proxy does not say it.
        """
        client = forwarded_client(transport)
        if client is not None or self.speak_first or not self.trusts(transport.getPeer()):
            return client
        if not needed and self.header not in headers:
            return None
        try:
            client = client_in(self.header, headers, self.trusts)
        except ForwardingError as problem:
            self.refused(transport, problem)
            name = self.header.title()
            raise ForwardingError(
                f"Your address is a trusted proxy's, which has to say by {name} whose request it is: {problem}."
            ) from None
        return client if client.encrypted is not None else client._replace(encrypted=over_tls(transport))

    def settle(self, transport: Any, client: ForwardedClient | None) -> str | None:
        """Let a connection be this client's alone; returns the sentence for it if it has too many."""
        if client is None or forwarded_client(transport) is not None:
            return None
        refusal = self._connection_limit.hand_over(transport.getPeer(), client.peer)
        if refusal is None:
            introduce(transport, client)
        return refusal

    def trusted_headers(self, transport: Any, headers: Mapping[str, str]) -> dict[str, str]:
        """A request's headers for authenticators: those of proxies are left out, since they may be forged."""
        kept = {name: value for name, value in headers.items() if name not in OF_PROXIES}
        client = forwarded_client(transport)
        return {**kept, "host": client.host} if client is not None and client.host else kept

    def refused(self, transport: Any, problem: ForwardingError) -> None:
        """Count a connection or request that was refused, and tell the log; at most one line in ten seconds."""
        self._counters.add("proxy_headers_refused")
        count = self._refusals.due()
        if count:
            self._log.warn(
                "a trusted proxy did not say by {header} who its client is, and was refused, {count} time(s); the last "
                "was {peer}: {problem}",
                count=count,
                header=self.header,
                peer=address_of(transport),
                problem=str(problem),
            )
