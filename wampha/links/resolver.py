"""Puts a timeout on DNS lookups, because the system resolver can block for 40 s and cannot be interrupted.

Such a delay happens when a node has just stopped, and the DNS server forwards the query for its name and gets no
answer. The node soon returns at a new address, and a new query would succeed at once. So a lookup fails after
LOOKUP_TIMEOUT_S, and the caller retries. The glibc resolver gets the same timeout and a single attempt. Otherwise a few
stuck queries would reach LOOKUPS_MAX and block all further ones. Concurrent connections to one name share a lookup.
"""

from __future__ import annotations

import os
import socket
from collections import Counter
from collections.abc import Collection
from typing import Any, Final, NamedTuple

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.interfaces import IHostnameResolver, IHostResolution
from twisted.internet.threads import deferToThreadPool
from zope.interface import implementer

from wampha.base.metrics import Counters
from wampha.links.last_addresses import is_ip_address

LOOKUP_TIMEOUT_S: Final = 2.0
LOOKUPS_MAX: Final = 4  # concurrent lookups per name; each occupies a reactor thread until the resolver returns
RESOLVER: Final = f"timeout:{LOOKUP_TIMEOUT_S:.0f} attempts:1"  # see resolv.conf(5); the user's RES_OPTIONS wins
THREADS: Final = 20  # enough for the stuck lookups of four peers


def limit_lookups(reactor: Any, counters: Counters) -> None:
    """Put a timeout on all DNS lookups of this reactor. Call this before the first lookup."""
    os.environ.setdefault("RES_OPTIONS", RESOLVER)
    reactor.suggestThreadPoolSize(THREADS)
    reactor.installNameResolver(Lookups(reactor=reactor, counters=counters))


@implementer(IHostResolution)
class _Resolution(NamedTuple):
    """Holds the host name and port that one connection waits for, and passes the addresses to its receiver."""

    name: str
    port: int
    kinds: Collection[type]  # the wanted address classes
    receiver: Any

    def cancel(self) -> None:
        """Do nothing, because the system resolver cannot be interrupted."""

    def complete(self, hosts: Collection[str]) -> None:
        for host in hosts:
            if (kind := IPv6Address if ":" in host else IPv4Address) in self.kinds:
                self.receiver.addressResolved(kind("TCP", host, self.port))
        self.receiver.resolutionComplete()


@implementer(IHostnameResolver)
class Lookups:
    """A resolver for TCP. It returns no addresses after a timeout, or while LOOKUPS_MAX lookups of a name are stuck."""

    def __init__(self, *, reactor: Any, counters: Counters) -> None:
        self._waiting: Final[dict[str, list[_Resolution]]] = {}  # name -> the requests that share its newest lookup
        self._running = Counter[str]()  # name -> occupied threads
        self._reactor: Final = reactor
        self._counters: Final = counters

    def resolveHostName(  # noqa: N802 - Twisted's names
        self,
        receiver: Any,
        name: str,
        portNumber: int = 0,  # noqa: N803
        addressTypes: Collection[type] | None = None,  # noqa: N803
    ) -> Any:
        """Resolve a name, and call `receiver.resolutionComplete` within LOOKUP_TIMEOUT_S, possibly at once."""
        resolution = _Resolution(name, portNumber, addressTypes or (IPv4Address, IPv6Address), receiver)
        receiver.resolutionBegan(resolution)
        if is_ip_address(name):
            resolution.complete([name])
        elif name in self._waiting:
            self._waiting[name].append(resolution)
        elif self._running[name] >= LOOKUPS_MAX:
            self._counters.add("lookups_given_up")
            resolution.complete(())
        else:
            found = deferToThreadPool(self._reactor, self._reactor.getThreadPool(), _hosts_of, name)
            self._waiting[name] = [resolution]
            self._running[name] += 1
            timer = self._reactor.callLater(LOOKUP_TIMEOUT_S, self._time_out, name)
            found.addErrback(lambda _: ()).addCallback(self._on_found, name, timer)  # any error must free the slot
        return resolution

    def _on_found(self, hosts: Collection[str], name: str, timer: Any) -> None:
        self._running -= Counter([name])  # this also removes a name at zero
        if timer.active():
            timer.cancel()
            for resolution in self._waiting.pop(name):
                resolution.complete(hosts)

    def _time_out(self, name: str) -> None:
        self._counters.add("lookups_given_up")
        for resolution in self._waiting.pop(name):
            resolution.complete(())


def _hosts_of(name: str) -> list[str]:
    return [str(address[0]) for *_, address in socket.getaddrinfo(name, 0, type=socket.SOCK_STREAM)]
