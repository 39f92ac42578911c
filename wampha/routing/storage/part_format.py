"""Start the log format for events in parts, once the operator has raised their limit (protocol rule 540).

An older node cannot read such parts, and could block an accepted event by joining. So a raised
`limits.kept_event_bytes_max` applies only once the log has `UseParts`, which keeps older nodes out. While that entry
is due, publications wait, because the first large events would otherwise be refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from wampha.base.problems import Problem
from wampha.limits import WHOLE_EVENT_BYTES
from wampha.routing.ports import Ports
from wampha.routing.storage.settings_exchange import nodes_have
from wampha.state.commands import PARTS_SINCE, Outcome, UseParts, oldest_release


class PartFormat:
    """Proposes `UseParts`, and lets the raised limit apply only after that, when no older node can join any more."""

    def __init__(self, ports: Ports) -> None:
        self._ledger: Final = ports.ledger
        self._stores: Final = ports.stores
        self._is_proposed = False
        ports.counters.problems.watch(self._problems)

    @property
    def is_due(self) -> bool:
        """True if the raised limit lacks only its log entry. Publications wait for that, or large ones were lost."""
        tables = self._ledger.tables
        return self._stores.wants_parts and tables.newest < PARTS_SINCE <= tables.readable()

    def check(self, *, knows_voters: bool) -> None:
        """Follow the settings and the log. Until this node knows most voters, it could lock out a majority."""
        if self.is_due and knows_voters and not self._is_proposed and self._ledger.serving():
            self._is_proposed = True
            self._ledger.propose(UseParts(), self._on_outcome)
        self._stores.set_has_parts(self._ledger.tables.newest >= PARTS_SINCE)

    def _on_outcome(self, _: Outcome) -> None:
        self._is_proposed = False

    def _problems(self) -> Iterator[Problem]:
        if not self._stores.wants_parts:
            return
        tables = self._ledger.tables
        formats = {**tables.older_voters, **{member.name: node.reads for member, node in tables.nodes.items()}}
        if older := sorted(name for name, reads in formats.items() if reads < PARTS_SINCE):
            message = (
                f"stores no event above {WHOLE_EVENT_BYTES} bytes despite limits.kept_event_bytes_max, because "
                f"{nodes_have(older)} a release before {oldest_release(PARTS_SINCE)}; upgrade all nodes"
            )
            yield Problem("setting_waits", message, "limits.kept_event_bytes_max")
