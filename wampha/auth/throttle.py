"""Token buckets for failed logins; `routing/access/login_limits.py` applies them.

A failure takes a token, and time gives it back. With an empty bucket even the right secret is rejected, or guessing
could go on. Only failures count.

Behind a balancer that nobody has named as a trusted proxy, many people share one address. So names that have logged in
from there lately are still heard when its bucket is empty, for as many failures again. These count in the same bucket,
and time gives back no more for them. Whoever has an account there gains nothing for guessing at others: names that are
not known from the address wait as ever, or longer, and of all names together no more attempts are heard than one burst
more, once.
"""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Hashable
from typing import Final, Protocol

_BUCKETS_MAX: Final = 10_000  # remembered; more and those are forgotten that failed longest ago
_KNOWN_MAX: Final = 10_000  # names at their addresses; more and those are forgotten that logged in longest ago
_IPV6_GROUPS: Final = 4  # of an IPv6 address that are one household: 64 bits


class SharedCounts(Protocol):
    """Counts that the workers of a node add up. To take a place, publish the new count first, then read the others."""

    def publish(self, key: bytes, count: int) -> None:
        """Set this worker's count."""

    def elsewhere(self, key: bytes) -> int:
        """Return the sum of the other workers' counts."""


class Unshared:
    """The `SharedCounts` of a node that is one process."""

    def publish(self, key: bytes, count: int) -> None:
        pass

    def elsewhere(self, key: bytes) -> int:
        return 0


class Throttle:
    """Buckets of one kind."""

    def __init__(self, *, burst: int, per_minute: float) -> None:
        """`burst`: failures before anybody waits; 0 means never. `per_minute`: how many are forgiven in that time."""
        self._burst: Final = burst
        self._refill_s: Final = 60.0 / per_minute
        self._full_at: Final[dict[Hashable, float]] = {}  # when the bucket is full again; the last to fail is last

    def wait_s(self, who: Hashable, now: float, *, known: bool = False) -> int:
        """Whole seconds until the next attempt is looked at; 0: now. `known`: it may use the second burst."""
        if not self._burst or who not in self._full_at:
            return 0
        return max(0, math.ceil((1 - self.left(who, now, known=known)) * self._refill_s))

    def left(self, who: Hashable, now: float, *, known: bool = False) -> float:
        """Return the number of tokens in the bucket."""
        if not self._burst:
            return math.inf
        return self._burst * (1 + known) - max(0.0, self._full_at.get(who, now) - now) / self._refill_s

    def failed(self, who: Hashable, now: float, *, known: bool = False) -> None:
        """An attempt has failed."""
        full_at = max(self._full_at.pop(who, now), now)
        emptied_at = now + self._burst * (1 + known) * self._refill_s
        self._full_at[who] = max(full_at, min(full_at + self._refill_s, emptied_at))
        if len(self._full_at) > _BUCKETS_MAX:
            del self._full_at[next(iter(self._full_at))]

    def forget(self, now: float) -> None:
        """Drop buckets that are full again, as far as they are the oldest."""
        for who, full_at in list(self._full_at.items()):
            if full_at > now:
                return
            del self._full_at[who]

    def __len__(self) -> int:
        return len(self._full_at)


class Known:
    """Who has logged in lately, and from where."""

    def __init__(self) -> None:
        self._known: Final[dict[Hashable, None]] = {}  # the last to log in is last

    def add(self, who: Hashable) -> None:
        """Somebody has proved this identity."""
        self._known.pop(who, None)
        self._known[who] = None
        if len(self._known) > _KNOWN_MAX:
            del self._known[next(iter(self._known))]

    def __contains__(self, who: Hashable) -> bool:
        return who in self._known


def rate_limit_key(address: str) -> str:
    """What stands for an address: an IPv6 network has more addresses than anybody could count."""
    if ":" not in address:  # for nearly all clients, and to try and fail would take ten times as long
        return address
    try:
        found = ipaddress.IPv6Address(address.partition("%")[0])
    except ValueError:  # no address at all
        return address
    if found.ipv4_mapped is not None:
        return str(found.ipv4_mapped)
    groups = found.exploded.split(":")[:_IPV6_GROUPS]
    return ":".join(group.lstrip("0") or "0" for group in groups)
