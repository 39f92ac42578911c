"""Finds a realm's sessions by authid, and counts them by role, without a scan of all sessions."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Iterable
from itertools import repeat
from operator import attrgetter, mod
from typing import Final, Protocol

_BUCKETS: Final = 256  # a dict for each authid would take several times the memory, because most have one session
_USER: Final = attrgetter("realm", "authid")
_ROLE: Final = attrgetter("realm", "authrole")


class _Row(Protocol):
    """A `SessionRow`."""

    @property
    def id(self) -> int: ...


class SessionIndex:
    """An index of `SessionTable`. Nodes hash differently, but no result depends on the hashes."""

    __slots__ = ("_buckets", "_roles")

    def __init__(self) -> None:
        self._buckets: Final[dict[int, dict[int, None]]] = {}  # hash of realm and authid -> session ids, in log order
        self._roles: Final[Counter[tuple[str, str]]] = Counter()  # (realm, authrole) -> sessions; never 0

    def candidates(self, realm: str, authid: str) -> Iterable[int]:
        """Return the ids of a user's sessions in log order, mixed with a small share of all other sessions."""
        return self._buckets.get(hash((realm, authid)) % _BUCKETS, ())

    def count(self, realm: str, authrole: str) -> int:
        return self._roles[realm, authrole]

    def add(self, row: _Row) -> None:
        self._buckets.setdefault(hash(_USER(row)) % _BUCKETS, {})[row.id] = None
        self._roles[_ROLE(row)] += 1

    def remove(self, row: _Row) -> None:
        number = hash(_USER(row)) % _BUCKETS
        del self._buckets[number][row.id]
        self._drop_if_empty(number)
        self._subtract(_ROLE(row), 1)

    def remove_all(self, rows: Collection[_Row]) -> None:
        """Call `remove` for each row, but run no Python code for each."""
        numbers = list(map(mod, map(hash, map(_USER, rows)), repeat(_BUCKETS)))
        buckets = map(self._buckets.__getitem__, numbers)
        deque(map(dict.pop, buckets, map(attrgetter("id"), rows)), maxlen=0)
        for number in set(numbers):
            self._drop_if_empty(number)
        for role, count in Counter(map(_ROLE, rows)).items():
            self._subtract(role, count)

    def _drop_if_empty(self, number: int) -> None:
        if not self._buckets[number]:
            del self._buckets[number]

    def _subtract(self, role: tuple[str, str], count: int) -> None:
        self._roles[role] -= count
        if not self._roles[role]:
            del self._roles[role]
