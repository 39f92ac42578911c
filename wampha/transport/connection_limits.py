"""How many clients may connect: in all, from one address, and as file descriptors allow.

Who is one too many is told so in words that its transport has for it, and closed. To say it takes a connection for a
moment, so only a few wait to hear it; any further ones are closed without a word, as when no descriptor is left.
"""

from __future__ import annotations

import resource
from collections.abc import Sized
from typing import Any, Final

from twisted.internet.address import IPv4Address, IPv6Address

from wampha.auth.throttle import SharedCounts, Unshared, household
from wampha.limits import Limits
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.routing.ports import NO_AUDIT, Audit

_ROOMY: Final = 0.9  # so full or less, it may be said again that there is no room
_TURNED_AWAY_MAX: Final = 1000  # who wait to hear that they are too many
_ALL: Final = b"*"  # the key of all connections in the shared counts

FULL: Final = "This node has as many clients as it may have; connect to another one, or try again later."
CROWDED: Final = "This node has as many connections from your address as it may have; close some, or try again later."


class ConnectionLimit:
    """What all client ports of a node share; counted are connections, whatever has become of their handshake."""

    _log = Logger(namespace="wampha.transport")

    def __init__(self, *, limits: Limits, counters: Counters, audit: Audit = NO_AUDIT) -> None:
        self._limits: Final = limits  # read whenever they are needed
        self._counters: Final = counters
        self._audit: Final = audit
        self._there = 0
        self._by_address: Final[dict[str, int]] = {}  # household -> connections, at least one
        self._turned_away = 0
        self._told = False
        self.shared: SharedCounts = Unshared()  # workers replace it

    def __len__(self) -> int:
        return self._there

    def enter(self, peer: Any, *, proxy: bool = False, full: bool = False) -> str | None:
        """One more connection from that address, as Twisted has it; a trusted proxy may have any number.

        `full`: it can be told so, but has no place in any case.

        Returns None if it may stay, the sentence for it if not; an empty one if there is no time to say anything. To
        each call belongs one of `leave`.
        """
        address = address_of(peer)
        refusal = FULL if full else self._refusal(address, proxy, more=1)
        if refusal is None:
            self._count(address, 1)
            refusal = self._refusal(address, proxy, more=0)  # another worker may have taken the last place meanwhile
            if refusal is None:
                return None
            self._count(address, -1)
        self._turned_away += 1
        return refusal if self._turned_away <= _TURNED_AWAY_MAX else ""

    def admit(self, peer: Any) -> None:
        """A connection that was refused may stay, since it is needed for a session that is open."""
        self._turned_away -= 1
        self._count(address_of(peer), 1)

    def leave(self, peer: Any, *, refused: bool) -> None:
        """The connection is gone; `refused`: `enter` had a sentence for it."""
        if refused:
            self._turned_away -= 1
        else:
            self._count(address_of(peer), -1)

    def hand_over(self, proxy: Any, client: Any) -> str | None:
        """A connection from one address is another's from now on; returns the sentence for who has too many already."""
        address = address_of(client)
        refusal = self._crowded(address, more=1)
        if refusal is None:
            self._count_at(address, 1)
            refusal = self._crowded(address, more=0)  # as in `enter`
            self._count_at(address if refusal else address_of(proxy), -1)
        return refusal

    def _count(self, address: str, change: int) -> None:
        self._there += change
        self.shared.publish(_ALL, self._there)
        self._count_at(address, change)

    def _count_at(self, address: str, change: int) -> None:
        there = self._by_address.get(address, 0) + change
        if there:
            self._by_address[address] = there
        else:
            del self._by_address[address]
        self.shared.publish(address.encode(), there)

    @property
    def is_full(self) -> bool:
        """Whether the node has `connections_max` of them."""
        return self._there + self.shared.elsewhere(_ALL) >= self._limits.connections_max

    def _refusal(self, address: str, proxy: bool, *, more: int) -> str | None:
        """Return the message for the client if `more` further connections would exceed a limit."""
        most, there = self._limits.connections_max, self._there + self.shared.elsewhere(_ALL)
        if there + more > most:
            self._counters.add("connections_refused_max")
            self._tell_full(there + more - 1)
            return FULL
        if self._told and there < most * _ROOMY:
            self._told = False
            self._log.info("there is room for clients again")
        return None if proxy else self._crowded(address, more=more)

    def _crowded(self, address: str, *, more: int) -> str | None:
        most = self._limits.address_connections_max
        if (
            most
            and address
            and self._by_address.get(address, 0) + self.shared.elsewhere(address.encode()) + more > most
        ):
            self._counters.add("connections_refused_address")
            self._audit.record("connection_refused", {"address": address, "limit": "address_connections_max"})
            return CROWDED
        return None

    def _tell_full(self, there: int) -> None:
        if not self._told:
            self._told = True
            self._log.warn(
                "new clients are refused: there are {there}, and limits.connections_max allows no more", there=there
            )


def address_of(peer: Any) -> str:
    """What stands for the address of a client; empty if it has none, as over a unix socket."""
    return household(peer.host) or peer.host if isinstance(peer, IPv4Address | IPv6Address) else ""


# Room for clients: some of the process's file descriptors are kept for other nodes, ports and files.
#
# Without it, a crowd of clients would take the last one, and a node whose links break then could not come back. Whoever
# finds no room is refused at once, and can try another node; to leave it waiting in the queue of the port would cost it
# a time-out.


def descriptors() -> int:
    """How many files this process may have open at once."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return 2**31 if soft == resource.RLIM_INFINITY else soft


def raise_descriptor_limit() -> None:
    """Raise the soft limit to the hard one: many systems start a process with 1024, for programs that use `select`."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    except (ValueError, OSError):  # a system that allows no more than it gave
        return


class DescriptorReserve:
    """What all client ports of a node share."""

    _log = Logger(namespace="wampha.transport")

    def __init__(self, *, descriptors: int, limits: Limits, counters: Counters) -> None:
        self.descriptors: Final = descriptors
        self.clients_max: Final = descriptors - min(limits.descriptors_reserved, descriptors // 2)
        self._counters: Final = counters
        self._connections: Final[list[Sized]] = []  # of each port
        self._others = 0  # files and connections that requests of clients have opened
        self._lent = 0  # sessions that count as connections, but have none of their own
        self._told = False

    def share(self, connections: Sized) -> None:
        """Count these connections, those of one port, from now on."""
        self._connections.append(connections)

    @property
    def connections(self) -> int:
        """How many there are."""
        return sum(map(len, self._connections))

    @property
    def is_full(self) -> bool:
        """Whether all that are left are for other nodes, ports and files."""
        return self.connections + self._others >= self.clients_max

    def take(self) -> bool:
        """One for what a client's request opens; False if there is no room. To each that is taken, one `give_back`."""
        if self.is_full:
            return False
        self._others += 1
        return True

    def give_back(self) -> None:
        """It is closed."""
        self._others -= 1

    def add_session(self) -> None:
        """One more session counts as a connection: its requests may use the file that it has not opened."""
        self._lent += 1

    def remove_session(self) -> None:
        """It has ended."""
        self._lent -= 1

    @property
    def has_room_for_sessions(self) -> bool:
        """Whether a connection may come, though no further client has a place: it may be that of such a session."""
        return self.connections + self._others - self._lent < self.clients_max

    def has_place(self) -> bool:
        """Whether one more client may connect; if not, that is counted, and said once until there is room again."""
        connections = self.connections + self._others
        if connections < self.clients_max:
            if self._told and connections < self.clients_max * _ROOMY:
                self._told = False
                self._log.info("there is room for clients again")
            return True
        self._counters.add("connections_refused_full")
        if not self._told:
            self._told = True
            self._log.warn(
                "new clients are refused: there are {connections}, and the remaining open files are for other nodes "
                "and the node's own; allow this process more (ulimit -n, LimitNOFILE), now {most}",
                connections=connections,
                most=self.descriptors,
            )
        return False
