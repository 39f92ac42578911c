"""Limit client connections: in total, per address, and by available file descriptors and memory.

Each total has a reserve for addresses with few connections (`base/reserves.py`).

A client above a limit gets its transport's error response. Sending that keeps the connection open for a moment, so only
a limited number of clients get one. The others are closed at once, as when no descriptor is left.
"""

from __future__ import annotations

import math
import resource
from collections.abc import Callable, Iterable, Iterator, Sized
from typing import Any, Final
from weakref import WeakSet

from twisted.internet.address import IPv4Address, IPv6Address

from wampha.auth.throttle import SharedCounts, Unshared, rate_limit_key
from wampha.base.disruptions import Reason, User
from wampha.base.metrics import Counters
from wampha.base.reserves import is_small, limit_for, with_reserve, without_reserve
from wampha.limits import KIB, MIB, Limits
from wampha.routing.ports import NO_AUDIT, Audit
from wampha.system.cgroups import Memory
from wampha.system.logger import Logger
from wampha.system.supported import DESCRIPTORS_MAX, MORE_DESCRIPTORS_ADVICE

_RECOVERED: Final = 0.9  # below this fraction of a limit, the warning about that limit is armed again
_TURNED_AWAY_MAX: Final = 1000  # rejected connections that wait for their error response
_TURNED_AWAY_SHORT_MAX: Final = 100  # the same while memory is short
_SOCKET_BYTES: Final = 4 * KIB  # in the kernel, whose own figure includes caches
_HANDSHAKE_BYTES: Final = 48 * KIB  # what a TLS handshake may still need
_READING_S: Final = 0.1  # the age up to which the figures of the cgroup are used
_PROBLEM_S: Final = 60.0
_LAST_PART: Final = 1 / 3  # of the memory reserve; below it, new clients cannot even replace those that have left
_NEARLY_FULL: Final = 0.8  # of a limit; a rebalance leaves the rest to new clients
_CLIENT_BYTES: Final = 64 * KIB  # a generous guess for a client with TLS
_IDLE_CLIENT_BYTES: Final = 16 * KIB  # without TLS; the reserve for small addresses has this for each place
_ALL: Final = b"*"  # the key of all connections in the shared counts
_LOCAL: Final = frozenset({"", "127.0.0.1", rate_limit_key("::1")})  # the keys of clients on this machine

FULL: Final = "This node has reached its connection limit; connect to another one, or try again later."
SUSPENDED: Final = "This node is not serving clients right now. Try again later."
CROWDED: Final = "Too many connections from your address to this node; close some, or try again later."
_ADDRESS_FULL: Final = Reason(
    "address_full",
    "connections were refused because their address had reached `limits.address_connections_max`",
    "raise it if many users share one address; behind a proxy, set the listener's `trusted_proxies`",
)


class ConnectionLimit:
    """The connection counts that all listeners of a node share. They include connections in their handshake."""

    _log = Logger(namespace="wampha.transport")

    def __init__(self, *, limits: Limits, counters: Counters, audit: Audit = NO_AUDIT) -> None:
        self._limits: Final = limits  # may change on reload
        self._counters: Final = counters
        self._audit: Final = audit
        self._connected = 0
        self._by_address: Final[dict[str, int]] = {}  # rate limit key -> connections, at least one
        self._rejected = 0
        self._warned = False
        self.has_seen_local_client = False  # it stays set, because a local application may connect only now and then
        self.shared: SharedCounts = Unshared()  # workers replace it
        self.memory: MemoryReserve | None = None  # only a real process has one
        self.descriptors: DescriptorReserve | None = None

    def __len__(self) -> int:
        return self._connected

    def enter(self, peer: Any, *, proxy: bool = False, shut: str | None = None) -> str | None:
        """Count a new connection from the Twisted address `peer`. Call `leave` when it closes, in every case.

        Return None to accept it, an error message to reject it, or an empty string to close it without a response. A
        trusted `proxy` is exempt from the limit per address. `shut` forces a rejection with that message.
        """
        address = address_of(peer)
        if address in _LOCAL and not proxy:
            self.has_seen_local_client = True
        self._count(address, 1)  # before the check, so that two workers cannot both take the last place
        refusal = shut or self._refusal(address, proxy)
        if refusal is None:
            return None
        self._count(address, -1)
        self._rejected += 1
        most = _TURNED_AWAY_SHORT_MAX if self.memory and self.memory.is_short else _TURNED_AWAY_MAX
        return refusal if self._rejected <= most else ""

    def admit(self, peer: Any) -> None:
        """Turn a connection that `enter` rejected into an accepted one, because it serves an open long-poll session."""
        self._rejected -= 1
        self._count(address_of(peer), 1)

    def leave(self, peer: Any, *, refused: bool) -> None:
        """Stop counting a closed connection. `refused` is True if `enter` rejected it."""
        if refused:
            self._rejected -= 1
        else:
            self._count(address_of(peer), -1)

    def hand_over(self, proxy: Any, client: Any) -> str | None:
        """Count a connection under the client's address instead of its proxy's, and return None.

        If the client's address may have no further connection, change nothing and return an error message.
        """
        address = address_of(client)
        self._count_at(address, 1)  # before the check, as in `enter`
        refusal = self._refusal(address, proxy=False)
        self._count_at(address if refusal else address_of(proxy), -1)
        return refusal

    def _count(self, address: str, change: int) -> None:
        self._connected += change
        self.shared.publish(_ALL, self._connected)
        self._count_at(address, change)

    def _count_at(self, address: str, change: int) -> None:
        connected = self._by_address.get(address, 0) + change
        if connected:
            self._by_address[address] = connected
        else:
            del self._by_address[address]
        self.shared.publish(address.encode(), connected)

    @property
    def is_full(self) -> bool:
        return self._connected + self.shared.elsewhere(_ALL) >= self._limits.connections_max

    @property
    def has_remote_clients(self) -> bool:
        return any(address not in _LOCAL for address in self._by_address)

    def room(self) -> int:
        """Return the number of further clients with which the whole node is nearly full. It is negative beyond that."""
        connected = self._connected + self.shared.elsewhere(_ALL)
        room = int(_NEARLY_FULL * self._limits.connections_max) - connected
        if self.memory is None:
            return room
        return min([room, *self.memory.rooms(connected)])

    def other_workers_have_clients(self) -> bool:
        return self.shared.elsewhere(_ALL) > 0

    def _refusal(self, address: str, proxy: bool) -> str | None:
        """Return an error message for the client if the counted connections exceed a limit, or else None."""
        limit = self._limits.connections_max
        connected = self._connected + self.shared.elsewhere(_ALL)
        own = 0 if proxy else self._by_address[address] + self.shared.elsewhere(address.encode())
        if connected > limit_for(own, limit):
            self._counters.add("connections_refused_max")
            self._warn_full(connected - 1)
            return FULL
        if self.memory and not self.memory.admits(connected, own):
            return FULL
        if self.descriptors and not self.descriptors.admits(own):
            return FULL
        if self._warned and connected - 1 < limit * _RECOVERED:
            self._warned = False
            self._log.info("accepting new clients again")
        return None if proxy else self._address_refusal(address, own)

    def _address_refusal(self, address: str, own: int) -> str | None:
        limit = self._limits.address_connections_max
        if not limit or not address:
            return None
        if own > limit:
            self._counters.add("connections_refused_address")
            self._audit.record("connection_refused", {"address": address, "limit": "address_connections_max"})
            self._counters.problems.count(_ADDRESS_FULL, User("", address))
            return CROWDED
        return None

    def _warn_full(self, connected: int) -> None:
        if not self._warned:
            self._warned = True
            self._log.warn(
                "rejecting new clients: {there} are connected, the limit set by limits.connections_max; raise it or "
                "add nodes",
                there=connected,
            )


class MemoryReserve:
    """The part of a cgroup's memory limit that new clients must leave to the connected ones.

    Python keeps most of the memory that it frees, and uses it again. So clients may replace those that have left, even
    if the reserve is still in use.
    """

    _log = Logger(namespace="wampha.transport")

    def __init__(self, read: Callable[[], Iterable[Memory]], *, limits: Limits, counters: Counters) -> None:
        self.handshakes: Final[WeakSet[Any]] = WeakSet()  # the protocols that wait for a TLS handshake
        self._read: Final = read
        self._limits: Final = limits  # may change on reload
        self._counters: Final = counters
        self._groups: list[Memory] = []
        self._read_at = self._refused_at = -math.inf
        self._most = 0  # connections that the memory has held
        self._most_for_large = 0  # the same, without the reserve for small addresses

    @property
    def is_short(self) -> bool:
        """True if a client was refused in the last minute."""
        return self._counters.seconds() < self._refused_at + _PROBLEM_S

    def admits(self, connected: int, own: int) -> bool:
        """Return True if the node has room for a new client. If not, report a refusal.

        With that client, the node has `connected` ones, and its address has `own`.
        """
        share = self._limits.memory_reserved_percent / 100
        now = self._counters.seconds()
        self._refresh(now)
        unseen = connected * _SOCKET_BYTES + len(self.handshakes) * _HANDSHAKE_BYTES
        is_large = not is_small(own, connected)
        if share:
            for limit, free in self._groups:
                reserve = limit * share
                if connected <= (self._most_for_large if is_large else self._most):
                    reserve *= _LAST_PART
                elif is_large:
                    reserve += (with_reserve(connected) - connected) * _IDLE_CLIENT_BYTES
                if free - unseen < reserve and connected > limit // MIB:  # fewer clients are not what fills the memory
                    self._refuse(connected - 1, limit)
                    self._refused_at = now
                    return False
        held = connected - len(self.handshakes)
        self._most = max(self._most, held)
        if is_large:
            self._most_for_large = max(self._most_for_large, held)
        return True

    def rooms(self, connected: int) -> Iterator[int]:
        """Yield for each memory limit the number of further clients with which the node is nearly full."""
        self._refresh(self._counters.seconds())
        usable_share = 1 - self._limits.memory_reserved_percent / 100
        for limit, free in self._groups:
            used = limit - free + connected * _SOCKET_BYTES
            yield int(_NEARLY_FULL * usable_share * limit - used) // _CLIENT_BYTES

    def _refresh(self, now: float) -> None:
        if now >= self._read_at + _READING_S:
            self._groups = list(self._read())
            self._read_at = now

    def _refuse(self, connected: int, limit: int) -> None:
        message = (
            f"rejecting new clients: {connected} are connected, and the memory limit of {limit // MIB} MiB is nearly "
            "reached; raise the limit, add nodes, or turn this guard off with limits.memory_reserved_percent: 0"
        )
        self._counters.add("connections_refused_memory")
        self._counters.problems.report("memory_full", message, for_s=_PROBLEM_S)
        if not self.is_short:
            self._log.warn("{message}", message=message)


def address_of(peer: Any) -> str:
    """Return a client's key for the limit per address (`rate_limit_key`). A Unix socket gets "", and no limit."""
    return rate_limit_key(peer.host) or peer.host if isinstance(peer, IPv4Address | IPv6Address) else ""


def descriptors() -> int:
    """Return this process's soft limit on open files."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return 2**31 if soft == resource.RLIM_INFINITY else soft


# The soft limit before `raise_descriptor_limit`. Command components get this one: a huge limit breaks `select`, and
# slows programs that close every possible descriptor.
INITIAL_DESCRIPTORS: Final = resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def raise_descriptor_limit() -> None:
    """Raise the soft limit on open files to the hard limit. On macOS, set it to the most that the reactor can watch."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft = hard
    if DESCRIPTORS_MAX and (hard == resource.RLIM_INFINITY or hard > DESCRIPTORS_MAX):
        soft = DESCRIPTORS_MAX
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    except (ValueError, OSError):  # the system refuses; keep the current limit
        return


class DescriptorReserve:
    """The budget of file descriptors for all clients of a node. The rest is for links, ports and its own files.

    Otherwise, clients could take the last descriptor, and a broken link could never reconnect. A client above the
    budget is rejected at once, so it can try another node instead of timing out in the port's backlog.
    """

    _log = Logger(namespace="wampha.transport")

    def __init__(self, *, descriptors: int, limits: Limits, counters: Counters) -> None:
        self.descriptors: Final = descriptors
        self.clients_max: Final = descriptors - min(limits.descriptors_reserved, descriptors // 2)
        self._counters: Final = counters
        self._connections: Final[list[Sized]] = []  # one collection per listener, and per path that admits clients
        self._others = 0  # files and connections opened for clients' requests
        self._sessions = 0  # long-poll sessions, which count as connections but have no descriptor
        self._warned = False

    def share(self, connections: Sized) -> None:
        """Count one descriptor for each item in `connections`, a collection that its listener keeps up to date."""
        self._connections.append(connections)

    @property
    def connections(self) -> int:
        return sum(map(len, self._connections))

    @property
    def is_full(self) -> bool:
        """Return True if clients use all their file descriptors, so that only those reserved for the node are left."""
        return self.connections + self._others >= self.clients_max

    @property
    def is_full_for_large(self) -> bool:
        """Return True if only the descriptors for addresses with few connections are left."""
        return self.connections + self._others >= without_reserve(self.clients_max)

    def room(self) -> int:
        """Return the number of further clients with which this process is nearly full. It is negative beyond that."""
        return int(_NEARLY_FULL * self.clients_max) - self.connections - self._others

    def take(self) -> bool:
        """Reserve a descriptor for a served file or a backend connection. Return False if none is left.

        After True, call `give_back` when the descriptor is closed.
        """
        if self.is_full:
            return False
        self._others += 1
        return True

    def give_back(self) -> None:
        self._others -= 1

    def add_session(self) -> None:
        """Record that one of the counted connections is a long-poll session, which has no socket of its own.

        Its descriptor in the budget stays available for the session's HTTP connections.
        """
        self._sessions += 1

    def remove_session(self) -> None:
        self._sessions -= 1

    @property
    def has_room_for_sessions(self) -> bool:
        """Return True if a descriptor is left for a request of an open long-poll session.

        Unlike `is_full`, this treats the descriptors that are set aside for such sessions as free.
        """
        return self.connections + self._others - self._sessions < self.clients_max

    def has_place(self) -> bool:
        """Return True if a descriptor is left for a new client. If not, count a refusal and warn once per shortage."""
        connections = self.connections + self._others
        if connections < self.clients_max:
            if self._warned and connections < self.clients_max * _RECOVERED:
                self._warned = False
                self._log.info("accepting new clients again")
            return True
        self._refuse(connections)
        return False

    def admits(self, own: int) -> bool:
        """Return True if a client may keep its descriptor, with which its address has `own`. If not, count that."""
        if is_small(own, self.clients_max) or not self.is_full_for_large:
            return True
        self._refuse(self.connections + self._others)
        return False

    def _refuse(self, connections: int) -> None:
        self._counters.add("connections_refused_full")
        if not self._warned:
            self._warned = True
            self._log.warn(
                "rejecting new clients: {connections} are connected, and the remaining file descriptors are reserved "
                f"for links, files and addresses with few clients; {MORE_DESCRIPTORS_ADVICE}, now {{most}}",
                connections=connections,
                most=self.descriptors,
            )
