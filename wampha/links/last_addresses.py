"""Dials a peer at the IP address of its last link if DNS does not answer, so that a DNS outage keeps no link down.

An outdated address is harmless, because the handshake checks which node answers. The addresses are kept in memory only.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, Protocol

from twisted.internet import defer
from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.error import DNSLookupError
from twisted.python.failure import Failure

from wampha.base.clock import Clock
from wampha.links.handshake import Channel
from wampha.system.logger import Logger

ADDRESSES_MAX: Final = 1000  # the oldest is forgotten; observers may have a new host name at each start
SHORT_WAIT_S: Final = 0.25  # waiting for a lookup's full timeout would cost a node its lease


class Connector(Protocol):
    def dial(self, address: str, name: str, channel: Channel) -> defer.Deferred[Any]:
        """Make one attempt to connect to the peer `name` at `address`."""


def is_ip_address(host: str) -> bool:
    return isIPAddress(host) or isIPv6Address(host)


@dataclass
class _Known:
    address: str  # IP address and port
    waits_briefly: bool = True  # for the next attempt
    logged: bool = False


class LastAddresses:
    """Makes connection attempts by host name, and falls back to the IP address that worked last.

    Two kinds of attempt alternate. The first falls back after `SHORT_WAIT_S`, in case the DNS server hangs. The second
    waits for the lookup's result, in case the server is only slow and knows a new address.
    """

    _log = Logger(namespace="wampha.cluster")

    def __init__(self, connections: Connector, clock: Clock) -> None:
        self._connections: Final = connections
        self._clock: Final = clock
        self._known: Final[dict[str, _Known]] = {}  # by configured `host:port`, oldest first

    def remember(self, address: str, ip_address: str) -> None:
        """Store `ip_address` as the fallback for the configured `host:port`. Call this after a handshake."""
        host, _, port = address.rpartition(":")
        if is_ip_address(ip_address) and not is_ip_address(host.strip("[]")):
            self._known.pop(address, None)
            self._known[address] = _Known(f"[{ip_address}]:{port}")
            if len(self._known) > ADDRESSES_MAX:
                del self._known[next(iter(self._known))]

    def dial(self, address: str, name: str, channel: Channel) -> defer.Deferred[Any]:
        attempt = self._connections.dial(address, name, channel)
        known = self._known.get(address)
        if known is None:
            return attempt
        timed_out = False

        def time_out() -> None:
            nonlocal timed_out
            timed_out = True
            attempt.cancel()

        def on_result(result: Any) -> Any:
            if timer is not None and not timed_out:
                timer.cancel()
            if not isinstance(result, Failure):
                return result
            if isinstance(result.value, DNSLookupError):
                self._log_outage(address, known)
            elif not timed_out:
                return result
            return self._connections.dial(known.address, name, channel)

        timer = self._clock.call_later(SHORT_WAIT_S, time_out) if known.waits_briefly else None
        known.waits_briefly = not known.waits_briefly
        return attempt.addBoth(on_result)

    def _log_outage(self, address: str, known: _Known) -> None:
        if not known.logged:
            known.logged = True
            self._log.warn("cannot resolve {name}; dialling its last address, {last}", name=address, last=known.address)
