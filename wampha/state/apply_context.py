"""Holds the state that the command handlers of all replicated tables share."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from wampha.base.metrics import Counters
from wampha.state.changes import Change
from wampha.state.commands import Command, Incarnation, Outcome, StoreBatch
from wampha.state.snapshot import Encoder
from wampha.state.tables import DEAD_MAX, Route, Tables

Handler = Callable[[int, Any], Outcome]  # (log index, command) -> outcome

_OK: Final = Outcome.OK


class RowRules(Protocol):
    """The handlers that apply one replicated table's commands, and remove a node's data when that node is gone."""

    @property
    def handlers(self) -> Mapping[type[Command], Handler]:
        """The function that applies each command type of this table."""

    def remove_node(self, owner: Incarnation) -> None:
        """Remove all data of the node `owner`, which died or left, from this table in one step (protocol rule 28)."""


class ApplyContext:
    """The tables, the changes made to them, and the snapshots in progress."""

    def __init__(self, counters: Counters) -> None:
        self.tables = Tables()
        self.id_offset = 0  # added to the log index to get a subscription or registration id
        self.index = 0  # of the entry that removes a node, while `RowRules.remove_node` runs
        self.counters: Final = counters
        self.changes: list[Change] = []  # since the last `Machine.take_changes`, in log order
        self.unreported = 0  # changes that were left out of `changes` since then
        self.joined: StoreBatch | None = None  # the last `SplitStoreBatch` since then, with its content
        self.local_name: str | None = None  # see `Machine.report_for`
        self.encoders: Final[dict[str, Encoder]] = {}  # purpose -> the latest snapshot for it
        self.stopped: Final[deque[str]] = deque(maxlen=DEAD_MAX)  # see `Machine.stopped_nodes`

    def admit(self, owner: Incarnation, number: int) -> Outcome:
        """Check a command's sender and sequence number, so that no command takes effect twice (protocol rule 30).

        Return DEAD if `owner` is not a cluster member, and STALE if `number` is not above its last accepted number.
        Otherwise record `number` and return OK.
        """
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
        """Count a command that is ignored because its sender is not a cluster member, and return the outcome DEAD."""
        self.counters.add("commands_dead")
        return Outcome.DEAD

    def reports(self, owner: Incarnation, realm: str) -> bool:
        """Return True if a change to a subscription or callee of the node `owner` must be added to `changes`.

        It must if `owner` is this node, if a client in `realm` subscribes to the meta events for such changes, or if
        `Machine.report_for` was never called. Otherwise this method increments `unreported` and returns False.
        """
        if self.local_name in (None, owner.name) or realm in self.tables.watched:
            return True
        self.unreported += 1
        return False

    def before_change(self, route: Route) -> None:
        """Let each snapshot in progress copy the route's current set of nodes. Call this before changing that set."""
        for encoder in self.encoders.values():
            encoder.before_change(route)
