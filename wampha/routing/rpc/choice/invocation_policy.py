"""Choose the callee of a shared registration (advanced profile, "Shared Registration").

Callees are sorted by the index of the log entry that added them. This order is the same on all nodes, and does not
change when other callees join or leave.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final

from wampha.names.patterns import PatternIndex
from wampha.names.uri import Ids
from wampha.state.apply_registrations import FIRST, LAST, RANDOM, ROUNDROBIN, SINGLE
from wampha.state.tables import Callee, Registration

SPREADING: Final = (ROUNDROBIN, RANDOM)  # the policies for which all callees are equal
_SPARE: Final = 64  # positions of removed registrations that may accumulate before a cleanup
_index: Final = attrgetter("index")
_concurrency: Final = attrgetter("concurrency")


def has_limits(callees: Sequence[Callee]) -> bool:
    """Return True if any of the callees has a `concurrency`."""
    return any(map(_concurrency, callees))


def choose(policy: str, callees: Sequence[Callee], *, after: int, draw: Callable[[int], int]) -> Callee:
    """Choose a callee by `policy`. `callees` must be sorted by index and not empty.

    `roundrobin` takes the first callee with an index above `after`, and wraps around. `draw(n)` returns a random number
    from 0 to n - 1.
    """
    if policy in (SINGLE, FIRST) or len(callees) == 1:
        return callees[0]
    if policy == LAST:
        return callees[-1]
    if policy == RANDOM:
        return callees[draw(len(callees))]
    return callees[bisect_right(callees, after, key=_index) % len(callees)]


def cycle_start(callees: Sequence[Callee], position: int, nodes: int) -> int:
    """Return the `after` value for `choose` with which this node starts its round-robin cycle.

    `position` is this node's place, from 0, among the cluster's `nodes` nodes.

    Each node has its own cycle, so the numbers of calls that it sends to two callees differ by at most one. The
    starting points are spread out, so that the first calls from all nodes do not go to the same callee.
    """
    start = position * len(callees) // nodes
    return callees[start - 1].index if start else 0


class RoundRobin:
    """Chooses callees by any invocation policy in one realm, and keeps this node's round-robin positions."""

    def __init__(self, ids: Ids) -> None:
        self._draw: Final = ids.below
        self._last: dict[int, int] = {}  # registration -> index of the callee that was chosen last

    def __len__(self) -> int:
        return len(self._last)

    def choose(
        self,
        registration: Registration,
        callees: Sequence[Callee],
        *,
        rows: PatternIndex[Registration] | tuple[()],
        position: Callable[[], tuple[int, int]],
    ) -> Callee:
        """Choose one of `callees`, a sorted subset of the registration's callees.

        `rows` are all registrations of the realm. `position()` returns this node's position and the number of nodes.
        """
        if registration.policy != ROUNDROBIN:
            return choose(registration.policy, callees, after=0, draw=self._draw)
        last = self._last.get(registration.id)
        if last is None:
            self._prune(rows)
            last = cycle_start(registration.callees, *position())
        chosen = choose(ROUNDROBIN, callees, after=last, draw=self._draw)
        self._last[registration.id] = chosen.index
        return chosen

    def continued(self, registration: Registration) -> Callee | None:
        """Choose among all callees like `choose`, but faster. Return None unless a round-robin cycle has begun."""
        last = self._last.get(registration.id)
        if last is None:
            return None
        callees = registration.callees
        chosen = callees[bisect_right(callees, last, key=_index) % len(callees)]
        self._last[registration.id] = chosen.index
        return chosen

    def _prune(self, rows: PatternIndex[Registration] | tuple[()]) -> None:
        """Forget the round-robin positions of removed registrations, once there are many more than existing ones."""
        if len(self._last) > 2 * len(rows) + _SPARE:
            self._last = {row.id: self._last[row.id] for row in rows if row.id in self._last}
