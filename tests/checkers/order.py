"""Search for a linearization of the operations on one procedure (Wing and Gong, with Lowe's cache of states).

A linearization places each operation between its start and its end so that every outcome is explained. A search state
is the set of completed operations, plus the procedure's owner.

Some changes can happen at any time after a certain moment: a doubtful session ends, or a REGISTER with an unknown
outcome takes effect. As operations they would stay concurrent forever, so the search lets the owner change
spontaneously instead. It therefore takes linear time when no operations are concurrent.

Two rules keep the number of states small while many operations hang, as they do on a suspended node:

    * A read-only operation (a call or a refusal) is completed as early as possible. This loses no solution, because
      the owner stays the same, and no incomplete operation ended before it started.
    * Of two states with the same owner and the same changes, the one with fewer completed reads is dropped. Every
      continuation of that state also works from the other.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass, field

STATES_MAX = 50_000  # beyond this, the result is "undecided", which counts as a violation
NOBODY = 0
CHANGES = ("register", "unregister")  # all other operations are read-only


class UndecidedError(Exception):
    """The search gave up after too many states."""


@dataclass(slots=True)
class Step:
    """An operation in the search."""

    kind: str
    session: int
    invoke: float
    returned: float
    contested: bool = False  # of a refused register: another register was running at the same time

    def __str__(self) -> str:
        return f"{self.kind} {self.session} [{self.invoke:.4f}, {self.returned:.4f}]"


@dataclass(slots=True)
class Registrations:
    """The operations and possible owners of one procedure."""

    steps: list[Step] = field(default_factory=list)
    may_lose: dict[int, float] = field(default_factory=dict)  # session -> earliest time it may have lost ownership
    may_gain: dict[int, float] = field(default_factory=dict)  # session -> earliest time it may have become the owner
    acknowledged: dict[int, list[tuple[float, float]]] = field(default_factory=lambda: defaultdict(list))  # REGISTERED


def first_stuck(registrations: Registrations, states_max: int = STATES_MAX) -> Step | None:
    """Return None if the operations are linearizable, or else the operation at which the longest attempt fails.

    Raises `UndecidedError` after `states_max` states.
    """
    search = _Search(registrations)
    search.reach(0, NOBODY)
    while search.stack:
        done, owner = search.stack.pop()
        if search.is_beaten(done, owner):
            continue
        open_ = search.open(done)
        if not open_:
            return None
        search.go_on(done, owner, open_)
        if search.states > states_max:
            raise UndecidedError(f"no order was found among {search.states} states")
    return search.stuck


class _Search:
    """The states reached so far. A set of operations is a bit mask over `steps`."""

    def __init__(self, registrations: Registrations) -> None:
        self.steps = sorted(registrations.steps, key=lambda step: (step.invoke, step.returned))
        self.stack: list[tuple[int, int]] = []  # (done, owner) states to explore
        self.states = 0
        self.stuck: Step | None = None
        self._furthest = -math.inf
        self._all = registrations
        self._changes = sum(1 << place for place, step in enumerate(self.steps) if step.kind in CHANGES)
        self._best: dict[tuple[int, int], list[int]] = defaultdict(list)  # (changes done, owner) -> largest sets done

    def open(self, done: int) -> list[int]:
        """Return the operations that may come next: the incomplete ones that started before any of them ended."""
        first = (~done & (done + 1)).bit_length() - 1
        horizon, found = math.inf, []
        for place in range(first, len(self.steps)):
            step = self.steps[place]
            if step.invoke > horizon:
                break
            if not done >> place & 1:
                found.append(place)
                horizon = min(horizon, step.returned)
        return [place for place in found if self.steps[place].invoke <= horizon]

    def go_on(self, done: int, owner: int, open_: list[int]) -> None:
        """Add the successors of a state, which have another owner or one more completed change."""
        first = min((self.steps[place] for place in open_), key=lambda step: step.returned)
        if first.returned > self._furthest:
            self._furthest, self.stuck = first.returned, first
        for present in _reachable(owner, first.returned, self._all):
            if present != owner:
                self.reach(done, present)
        for place in open_:
            step = self.steps[place]
            after = _after(step, owner, self._all) if step.kind in CHANGES else None
            if after is not None:
                self.reach(done | 1 << place, after)

    def reach(self, done: int, owner: int) -> None:
        """Complete all possible read-only operations, and add the state unless an equal or better one is known."""
        looked = self._look(done, owner)
        if self.is_known(looked, owner):
            return
        best = self._best[looked & self._changes, owner]
        best[:] = [other for other in best if other | looked != looked]
        best.append(looked)
        self.states += 1
        self.stack.append((looked, owner))

    def is_known(self, done: int, owner: int) -> bool:
        """Return True if this state, or a better one, has been reached."""
        return any(other | done == other for other in self._best[done & self._changes, owner])

    def is_beaten(self, done: int, owner: int) -> bool:
        """Return True if a better state has replaced this one."""
        return done not in self._best[done & self._changes, owner]

    def _look(self, done: int, owner: int) -> int:
        while True:
            before = done
            for place in self.open(done):
                step = self.steps[place]
                if step.kind not in CHANGES and _after(step, owner, self._all) is not None:
                    done |= 1 << place
            if done == before:
                return done


def _reachable(owner: int, horizon: float, registrations: Registrations) -> list[int]:
    """Return the possible owners: the current one, none if it may have lost the procedure, and then any successor."""
    owners = [owner]
    if owner != NOBODY and registrations.may_lose.get(owner, math.inf) <= horizon:
        owners.append(NOBODY)
    if NOBODY in owners:
        owners += [session for session, since in registrations.may_gain.items() if since <= horizon]
    return list(dict.fromkeys(owners))


def _after(step: Step, owner: int, registrations: Registrations) -> int | None:
    """Return the owner after this operation, or None if its outcome is impossible in this state."""
    kind, session = step.kind, step.session
    if kind == "register":
        return session if owner == NOBODY else None
    if kind == "refused":
        return owner if owner != NOBODY or step.contested else None
    if kind == "unregister":
        if owner == session:
            return NOBODY
        return owner if registrations.may_lose.get(session, math.inf) <= step.returned else None
    if kind == "invoked":
        return owner if owner == session else None
    return owner if owner == NOBODY or _excusably_missed(step, owner, registrations) else None


def _excusably_missed(step: Step, owner: int, registrations: Registrations) -> bool:
    if registrations.may_lose.get(owner, math.inf) <= step.returned:
        return True
    leaving = any(
        each.kind == "unregister"
        and each.session == owner
        and each.invoke < step.returned
        and each.returned > step.invoke
        for each in registrations.steps
    )
    times = registrations.acknowledged[owner]
    pending = any(invoke < step.returned and returned > step.invoke for invoke, returned in times)
    return leaving or pending or not times
