"""Names that one node of the cluster has at a time, such as that of a component which runs only once.

Who has a name is a row of the replicated registrations, in a realm that nobody can join: a registration of policy
`single` is what the log grants to one node only (P1), and it vanishes with that node (P8). A node that has lost its
lease may still take the name for its own; but then it serves nobody either (rules 1 and 26), so whoever acts through it
as the holder of a name reaches nobody.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.names.uri import EXACT
from wampha.routing.ports import Ports
from wampha.routing.reconciler import REGISTRATIONS, RegistrationTerms, RowKey, Rows
from wampha.state.commands import Outcome

REALM: Final = "wampha.singletons"  # travels between releases, as do the names in it: never to be changed
_SINGLE: Final = RegistrationTerms()


class Candidate(Protocol):
    """The object on this node that competes for a name."""

    def won(self) -> None:
        """Start the work: this node now holds the name."""

    def lost(self) -> None:
        """Stop the work: this node no longer holds the name. It may win the name again later."""


class Singleton:
    """A name that this node wants to have; the `Watcher` of its row."""

    def __init__(self, name: str, candidate: Candidate) -> None:
        self.name: Final = name
        self.key: RowKey | None = None  # under which it is proposed, or stands
        self.held = False  # whether this node has it
        self._candidate: Final = candidate

    def waits(self) -> bool:
        return not self.held

    def stands(self, row_id: int) -> None:
        """No other node has it, and none that may serve takes another one for its holder."""
        self.held = True
        self._candidate.won()

    def refused(self, outcome: Outcome) -> None:
        """Another node was first."""
        self.key = None

    def revoked(self, reason: str) -> None:
        """The row is gone, though this node lives."""
        self.lose()

    def lose(self) -> None:
        """This node does not have it any more, and may have it again later."""
        self.key = None
        if self.held:
            self.held = False
            self._candidate.lost()


class Singletons:
    """Those that one node wants to have."""

    def __init__(self, ports: Ports, *, rows: Rows) -> None:
        self._ledger: Final = ports.ledger
        self._ids: Final = ports.ids
        self._rows: Final = rows
        self._wanted: Final[dict[str, Singleton]] = {}

    def want(self, name: str, candidate: Candidate) -> None:
        """Have the name as soon as no other node has it, until `give_up`.

        `won` is called when this node has it, and `lost` when its incarnation has ended, by which others may have it;
        after that it may be won again.
        """
        assert name not in self._wanted, f"{name!r} is wanted already"
        self._wanted[name] = Singleton(name, candidate)

    def give_up(self, name: str) -> None:
        """Let others have it at once; neither `won` nor `lost` is called any more."""
        singleton = self._wanted.pop(name)
        if singleton.key is not None:
            self._rows.withdraw(singleton.key)

    @property
    def serving(self) -> bool:
        """Whether who has a name here may act: else another node may have it by now."""
        return self._ledger.serving()

    @property
    def alone(self) -> bool:
        """Whether there is no other node that could have a name."""
        return len(self._ledger.tables.up) <= 1

    def home(self, name: str) -> str | None:
        """The node that has it, as far as this one knows."""
        row = self._ledger.tables.registration(REALM, EXACT, name)
        return None if row is None else row.callees[0].owner.name

    def ticked(self) -> None:
        """Ask for what nobody has."""
        for singleton in self._wanted.values():
            if singleton.key is None and self.home(singleton.name) is None and self._ledger.serving():
                # A number of its own each time: what is still on its way from the time before has no force then.
                singleton.key = RowKey(REGISTRATIONS, REALM, EXACT, singleton.name, self._ids.session())
                self._rows.want(singleton.key, _SINGLE, singleton)

    def reset(self) -> None:
        """This node's incarnation has ended, and its rows with it."""
        for singleton in list(self._wanted.values()):
            singleton.lose()
