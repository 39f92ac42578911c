"""The one rule that keeps a large user from taking the last of a shared limit (protocol rule 620).

Each such limit has a *reserve* of a tenth, which only small users may take. It lies beyond a configured limit, so that
a sole user still gets all of that. It lies within a resource that cannot be exceeded, such as the memory.
"""

from __future__ import annotations

from typing import Final

_RESERVE_PART: Final = 10
_SMALL_PART: Final = 100


def is_small(own: float, limit: float) -> bool:
    """Return True if a user who takes this much of a limit may use its reserve."""
    return own <= limit / _SMALL_PART


def with_reserve(limit: int) -> int:
    return limit + limit // _RESERVE_PART


def without_reserve(capacity: int) -> int:
    """Return the limit that has this size together with its reserve. It has none if no user could be small."""
    return capacity - capacity // (_RESERVE_PART + 1) if is_small(1, capacity) else capacity


def limit_for(own: float, limit: int) -> int:
    """Return the total that all users may reach with a request, after which its user has `own`."""
    return with_reserve(limit) if is_small(own, limit) else limit
