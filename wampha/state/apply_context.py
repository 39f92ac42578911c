"""Holds the state that the rules of all tables share while they apply commands."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from wampha.metrics import Counters
from wampha.state.changes import Change
from wampha.state.commands import Command, Outcome, Owner
from wampha.state.snapshot import Encoder
from wampha.state.tables import Route, Tables

Handler = Callable[[int, Any], Outcome]  # (log index, command) -> outcome

_OK: Final = Outcome.OK


class RowRules(Protocol):
    """The rules for one table: how commands change it, and what an incarnation's death removes from it."""

    @property
    def handlers(self) -> Mapping[type[Command], Handler]:
        """The function that applies each command type of this table."""

    def remove_node(self, owner: Owner) -> None:
        """Remove all rows of a dead incarnation in one step, however many there are (protocol rule 28)."""


class ApplyContext:
    """The tables, the changes made to them, and the snapshots in progress."""

    def __init__(self, counters: Counters) -> None:
        self.tables = Tables()
        self.id_offset = 0  # added to the log index to get a subscription or registration id
        self.counters: Final = counters
        self.changes: list[Change] = []  # since the last `Machine.take_changes`, in log order
        self.unreported = 0  # changes that were left out of `changes` since then
        self.local_name: str | None = None  # see `Machine.report_for`
        self.encoders: Final[dict[str, Encoder]] = {}  # purpose -> the latest snapshot for it

    def admit(self, owner: Owner, number: int) -> Outcome:
        """Return DEAD for a non-member, STALE unless `number` exceeds its last, or else record it: OK (rule 30)."""
        numbers = self.tables.number  # has an entry for each incarnation that is up
        last = numbers.get(owner)
        if last is None:
            return self.dead()
        if number <= last:
            self.counters.add("commands_stale")
            return Outcome.STALE
        numbers[owner] = number
        return _OK

    def dead(self) -> Outcome:
        """Count a command from an incarnation that is not a member of the cluster, and return DEAD."""
        self.counters.add("commands_dead")
        return Outcome.DEAD

    def reports(self, owner: Owner, realm: str) -> bool:
        """Return True if this node needs a change to a route or callee: because it owns it, or for meta events."""
        if self.local_name in (None, owner.name) or realm in self.tables.watched:
            return True
        self.unreported += 1
        return False

    def before_change(self, route: Route) -> None:
        """Let the snapshots in progress save which nodes subscribe to this route. Call this before changing that."""
        for encoder in self.encoders.values():
            encoder.before_change(route)
