"""Cluster-wide locks: names that one node holds at a time, such as the name of a component that runs only once.

A lock is a registration with policy `single` in a realm that no client can join. The log grants it to only one node
(P1) and removes it when that node dies (P8). A node without a lease may still believe that it holds a name. But it
serves no client then (protocol rules 1 and 26), so its holder has no effect.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.names.uri import EXACT
from wampha.routing.ports import Ports
from wampha.routing.proposals.reconciler import REGISTRATIONS, RegistrationTerms, RowKey, Rows
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Outcome

REALM: Final = "wampha.singletons"  # the last release uses this realm and the names in it too
_SINGLE: Final = RegistrationTerms()


class Candidate(Protocol):
    """The object on this node that competes for a cluster-wide lock, and works only while it holds the lock."""

    def won(self) -> None:
        """Start the work that the cluster-wide lock guards: this node now holds the lock."""

    def lost(self) -> None:
        """Stop the work: this node no longer holds the cluster-wide lock. It may win the lock again later."""


class Singleton:
    """A cluster-wide lock that this node competes for. `Rows` notifies it about the lock's registration."""

    def __init__(self, name: str, candidate: Candidate) -> None:
        self.name: Final = name
        self.key: RowKey | None = None  # set while the row is proposed or won
        self.free_at: float | None = None  # set while the lock is free only because of an early death
        self.is_won = False
        self._candidate: Final = candidate

    def is_pending(self) -> bool:
        return not self.is_won

    def confirmed(self, row_id: int) -> None:
        """Mark the lock as won by this node, and call `candidate.won`. All serving nodes now know the holder."""
        self.is_won = True
        self._candidate.won()

    def refused(self, outcome: Outcome) -> None:
        """Record that another node got the lock first. This node competes again once the lock is free."""
        self.key = None

    def revoked(self, reason: str) -> None:
        """Notify the candidate that the lock is lost: the cluster removed its registration while this node is up."""
        self.lose()

    def lose(self) -> None:
        """Mark the lock as lost, and call `candidate.lost` if it was won. A later tick competes for it again."""
        self.key = None
        if self.is_won:
            self.is_won = False
            self._candidate.lost()


class Singletons(Part):
    """The cluster-wide locks that this node competes for, by name."""

    def __init__(self, ports: Ports, *, rows: Rows) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._ids: Final = ports.ids
        self._rows: Final = rows
        self._wanted: Final[dict[str, Singleton]] = {}

    def want(self, name: str, candidate: Candidate) -> None:
        """Compete for a cluster-wide lock until `give_up`.

        Calls `candidate.won` when this node gets the lock, and `candidate.lost` if the lock is revoked or this node is
        declared dead.
        """
        assert name not in self._wanted, f"{name!r} is wanted already"
        self._wanted[name] = Singleton(name, candidate)

    def give_up(self, name: str) -> None:
        """Release the lock `name` if this node holds it, and stop competing. The candidate gets no further calls."""
        singleton = self._wanted.pop(name)
        if singleton.key is not None:
            self._rows.withdraw(singleton.key)

    @property
    def serving(self) -> bool:
        """True if this node holds a lease. Without one, lock holders must not act: another node may have the lock."""
        return self._ledger.serving()

    @property
    def is_only_node(self) -> bool:
        return len(self._ledger.tables.up) <= 1

    def home(self, name: str) -> str | None:
        """Return the name of the node that holds the lock `name`, or None if it is free. The local tables may lag."""
        row = self._ledger.tables.registration(REALM, EXACT, name)
        return None if row is None else row.callees[0].owner.name

    def ticked(self) -> None:
        """Propose this node as the holder of each free lock that it competes for, if it has a lease."""
        for singleton in self._wanted.values():
            if singleton.key is None and self._is_free(singleton) and self._ledger.serving():
                # Use a new session id each time, so that commands still in flight from the last attempt have no effect.
                singleton.key = RowKey(REGISTRATIONS, REALM, EXACT, singleton.name, self._ids.session())
                self._rows.want(singleton.key, _SINGLE, singleton)

    def _is_free(self, singleton: Singleton) -> bool:
        """Return True if the lock has no holder, and a dead one's children have had their time to end (rule 463)."""
        has_holder = self.home(singleton.name) is not None
        delay_s = 0.0 if has_holder else self._ledger.grace_delay_s()
        if not delay_s:
            singleton.free_at = None
            return not has_holder
        if singleton.free_at is None:
            singleton.free_at = self._clock.now() + delay_s
        return self._clock.now() >= singleton.free_at

    def reset(self) -> None:
        """Mark all locks as lost and notify their holders, because the cluster has declared this node dead.

        `ticked` competes for them again once the node has rejoined.
        """
        for singleton in list(self._wanted.values()):
            singleton.lose()
