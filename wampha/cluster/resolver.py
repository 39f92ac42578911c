"""Puts a timeout on DNS lookups, because the system resolver can block for 40 s and cannot be interrupted.

Such a delay happens when a node has just stopped, and the DNS server forwards the query for its name and gets no
answer. The node soon returns at a new address, and a new query would succeed at once. So a lookup fails after
LOOKUP_TIMEOUT_S, and the caller retries. The glibc resolver gets the same timeout and a single attempt. Otherwise a few
stuck queries would reach LOOKUPS_MAX and block all further ones.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import Any, Final

from twisted.internet.interfaces import IHostnameResolver, IHostResolution
from zope.interface import implementer

from wampha.metrics import Counters

LOOKUP_TIMEOUT_S: Final = 2.0
LOOKUPS_MAX: Final = 4  # concurrent lookups per name; each occupies a reactor thread until the resolver returns
RESOLVER: Final = f"timeout:{LOOKUP_TIMEOUT_S:.0f} attempts:1"  # see resolv.conf(5); the user's RES_OPTIONS wins
THREADS: Final = 20  # enough for the stuck lookups of four peers


def limit_lookups(reactor: Any, counters: Counters) -> None:
    """Put a timeout on all DNS lookups of this reactor. Call this before the first lookup."""
    os.environ.setdefault("RES_OPTIONS", RESOLVER)
    reactor.suggestThreadPoolSize(THREADS)
    reactor.installNameResolver(Lookups(reactor.nameResolver, reactor=reactor, counters=counters))


@implementer(IHostResolution)
class _RejectedLookup:
    def __init__(self, name: str) -> None:
        self.name: Final = name

    def cancel(self) -> None:
        """Do nothing, because no query is running."""


@implementer(IHostnameResolver)
class Lookups:
    """A DNS resolver that returns no addresses if the wrapped one is too slow, or is still busy with the same name.

    The limits are `LOOKUP_TIMEOUT_S`, and `LOOKUPS_MAX` concurrent lookups per name.
    """

    def __init__(self, resolver: Any, *, reactor: Any, counters: Counters) -> None:
        self._resolver: Final = resolver
        self._reactor: Final = reactor
        self._counters: Final = counters
        self._running: Final = Counter[str]()

    def resolveHostName(self, receiver: Any, hostName: str, *args: Any, **kwargs: Any) -> Any:  # noqa: N802, N803
        """Resolve a name, and call `receiver.resolutionComplete` within LOOKUP_TIMEOUT_S."""
        if self._running[hostName] >= LOOKUPS_MAX:
            self._counters.add("lookups_given_up")
            resolution = _RejectedLookup(hostName)
            receiver.resolutionBegan(resolution)
            receiver.resolutionComplete()
            return resolution
        self._running[hostName] += 1
        return self._resolver.resolveHostName(_Lookup(receiver, self, hostName), hostName, *args, **kwargs)

    def start_timer(self, lookup: _Lookup) -> Any:
        return self._reactor.callLater(LOOKUP_TIMEOUT_S, lookup.time_out)

    def count_timeout(self) -> None:
        self._counters.add("lookups_given_up")

    def on_finished(self, name: str) -> None:
        """Free a lookup's slot for this name. Called when the wrapped resolver returns, even after the timeout."""
        self._running[name] -= 1
        if not self._running[name]:
            del self._running[name]


class _Lookup:
    """Forwards the results of one lookup to its receiver, and drops those that arrive after the timeout."""

    def __init__(self, receiver: Any, lookups: Lookups, name: str) -> None:
        self._receiver: Any = receiver
        self._lookups: Final = lookups
        self._name: Final = name
        self._timer: Any = None

    def resolutionBegan(self, resolution: Any) -> None:  # noqa: N802 - Twisted's name
        self._receiver.resolutionBegan(resolution)
        self._timer = self._lookups.start_timer(self)

    def addressResolved(self, address: Any) -> None:  # noqa: N802 - Twisted's name
        if self._receiver is not None:
            self._receiver.addressResolved(address)

    def resolutionComplete(self) -> None:  # noqa: N802 - Twisted's name
        self._lookups.on_finished(self._name)
        if self._receiver is not None:
            self._timer.cancel()
            receiver, self._receiver = self._receiver, None
            receiver.resolutionComplete()

    def time_out(self) -> None:
        """Complete the lookup without waiting for more addresses."""
        self._lookups.count_timeout()
        receiver, self._receiver = self._receiver, None
        receiver.resolutionComplete()
