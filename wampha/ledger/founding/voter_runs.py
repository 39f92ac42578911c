"""Number each voter's runs, so that a founding recognizes a superseded data directory (protocol rules 551, 552).

A replaced disk can return, and looks undamaged. But it lacks the events that its successor has acknowledged. So each
voter stores the number of each voter's latest run. A directory is *superseded* if a peer has a higher one for its name.

* A voter reports a new number only once its own disk has that number and the cluster's data. So a crash never makes a
  current directory look superseded.
* A voter whose directory is not current first *announces* a number, and gets its vote only when a majority has stored
  that. So each majority with the former directory has a witness.
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.storage import Storage
from wampha.ledger.founding.data_choice import is_majority
from wampha.ledger.founding.voter_reports import VoterReports
from wampha.ledger.member import RaftMember


class VoterRuns:
    """The run numbers in a voter's `voter.json`, during one life. Without the setting, it stores and reports none."""

    def __init__(self, context: LedgerContext, storage: Storage, reports: VoterReports) -> None:
        self.announced = 0  # as in `State`
        self._context: Final = context
        self._storage: Final = storage
        self._reports: Final = reports
        self._is_numbered = False  # this life has a number

    @property
    def _journal(self) -> Journal | None:
        return self._storage.journal if self._context.live.require_intact_majority else None

    @property
    def stored(self) -> dict[str, int] | None:
        """The numbers that have reached the disk, by voter name. None without the setting or without a journal."""
        journal = self._journal
        record = journal.stored_voter if journal else None
        return record.runs if record else None

    def announce(self) -> None:
        """Choose a number to announce if this voter, which has no vote, has a new, damaged or superseded directory."""
        stored = self.stored
        if stored is None or not self._storage.is_known:
            self.announced = 0
            return
        highest = self._highest_reported()
        is_current = self._storage.intact and stored.get(self._context.name, 0) >= highest
        if not is_current and (highest > self.announced or not self.announced):
            self.announced = self._number_after(highest)

    def awaited_witnesses(self) -> list[str]:
        """Return the voters that have not stored the announced number, or none once a majority has."""
        context = self._context
        if not self.announced or context.name not in context.voters:
            return []
        witnesses = [
            voter
            for voter, state in self._reports.linked.items()
            if state.runs is None or state.runs.get(context.name, 0) >= self.announced
        ]
        if is_majority(witnesses, context.voters):
            return []
        return sorted(set(context.voters) - {context.name, *witnesses})

    def record(self, member: RaftMember | None) -> None:
        """Store the numbers that the linked voters report. Call this only with a vote or a pledge.

        Pass `member` if this voter has its vote. It then numbers its own run, once its journal has that member's data.
        """
        journal = self._journal
        if journal is None or journal.voter is None:
            return
        name = self._context.name
        known = journal.voter.runs
        runs = {voter: self._latest_of(voter, known) for voter in self._context.voters if voter != name}
        own = known.get(name, 0)
        highest = max(self._highest_reported(), self.announced)
        if member and journal.has_all_of(member.tables) and (highest > own or not self._is_numbered):
            own = self._number_after(max(own, highest))
            self._is_numbered = True
        runs = {voter: number for voter, number in {**runs, name: own}.items() if number}
        if runs != known:
            journal.change_voter(runs=runs)

    def _latest_of(self, voter: str, known: dict[str, int]) -> int:
        linked = self._reports.linked
        announced = linked[voter].announced_run if voter in linked else 0
        return max(known.get(voter, 0), self._highest_reported(voter), announced)

    def _highest_reported(self, voter: str | None = None) -> int:
        name = voter or self._context.name
        return max((state.runs.get(name, 0) for state in self._reports.linked.values() if state.runs), default=0)

    def _number_after(self, highest: int) -> int:
        """Use the wall clock too, because a lost directory may have a number that it has never reported."""
        return max(highest + 1, self._context.clock.wall_ms())
