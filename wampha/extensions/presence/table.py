"""Hold this node's lists of the users of all topics with presence, in the whole cluster (protocol rules 140, 141).

Every node keeps all lists. A watcher that fails over could otherwise get a list without the users of its dead node.

A user that loses its last session stays listed until a deadline, which only grows. So a reload of the page, or a
failover to another node, shows as no change.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection, Iterator
from typing import Final, Protocol

import msgspec

from wampha.routing.runtime.work import Steps

# The garbage collector does not track these structures. Scanning half a million of them would block the node.


class Place(msgspec.Struct, frozen=True, cache_hash=True, gc=False):
    realm: str
    topic: str


class User(msgspec.Struct, eq=False, gc=False):
    """An entry in a topic's list. It stays while any node has a subscriber with this name, and at least `until`."""

    place: Place
    name: str
    sessions: int = 0  # on this node
    nodes: int = 0  # the other nodes that have reported a session
    until: float = -math.inf
    own_until: float = -math.inf  # `until` when it last lost its sessions on this node
    is_queued: bool = False  # it has an item in the heap of deadlines


class _List(msgspec.Struct, gc=False):
    place: Place  # shared by its users, to save memory
    users: dict[str, User]  # by name


class Listener(Protocol):
    def on_listed(self, user: User, is_listed: bool) -> None:
        """React to a user entering or leaving a topic's list."""


class Table:
    """The lists. Callers count a user's sessions and nodes, and call `keep` whenever they lower one of these."""

    def __init__(self, listener: Listener) -> None:
        self._lists: Final[dict[Place, _List]] = {}  # a topic without users has no entry
        self._deadlines: Final[list[tuple[float, int, User]]] = []  # a heap; a user's `until` may have grown since
        self._listener: Final = listener
        self._number = 0  # orders equal deadlines
        self.size = 0  # users in all lists

    def __repr__(self) -> str:
        return f"<Table topics={len(self._lists)} users={self.size} deadlines={len(self._deadlines)}>"

    @property
    def topics(self) -> int:
        return len(self._lists)

    def names(self, place: Place) -> Collection[str]:
        found = self._lists.get(place)
        return () if found is None else found.users

    def find(self, place: Place, name: str) -> User | None:
        found = self._lists.get(place)
        return None if found is None else found.users.get(name)

    def enter(self, place: Place, name: str) -> User:
        """Return a user of a topic, and add it to the list if it is new."""
        found = self._lists.get(place)
        if found is None:
            found = self._lists[place] = _List(place, {})
        user = found.users.get(name)
        if user is None:
            user = found.users[name] = User(found.place, name)
            self.size += 1
            self._listener.on_listed(user, True)
        return user

    def keep(self, user: User, until: float) -> None:
        """Keep a user in its list at least until this time."""
        user.until = max(user.until, until)
        if not user.is_queued:
            user.is_queued = True
            self._number += 1
            heapq.heappush(self._deadlines, (user.until, self._number, user))

    def leaving(self) -> Iterator[User]:
        """Yield the users that have lost a session lately."""
        return (user for _, _, user in self._deadlines)

    @property
    def next_deadline(self) -> float:
        return self._deadlines[0][0] if self._deadlines else math.inf

    def expire(self, before: float) -> Steps:
        """Remove the users without a session whose time ended before `before`."""
        while self.next_deadline < before:
            _, _, user = heapq.heappop(self._deadlines)
            user.is_queued = False
            if not (user.sessions or user.nodes):
                if user.until < before:
                    self._remove(user)
                else:
                    self.keep(user, user.until)
            yield None

    def _remove(self, user: User) -> None:
        users = self._lists[user.place].users
        del users[user.name]
        if not users:
            del self._lists[user.place]
        self.size -= 1
        self._listener.on_listed(user, False)
