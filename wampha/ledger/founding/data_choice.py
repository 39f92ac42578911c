"""Choose the stored data that a new cluster starts with, and decide whether to wait (protocol rules 63, 74-78).

Each voter makes this choice from the `State` frames of the voters that may found a cluster, and gets the same result.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from wampha.ledger.disk.lineage import UNKNOWN, Lineage, Version
from wampha.ledger.disk.stored_data import NO_DATA, Position
from wampha.ledger.frames import State

States = Mapping[str, State]  # by voter name


def is_majority(names: Collection[str], voters: Collection[str]) -> bool:
    """Return True if `names` includes a majority of `voters`."""
    return 2 * sum(voter in names for voter in voters) > len(voters)


def position_of(state: State) -> Position:
    return Position(*state.position) if state.position else NO_DATA


class DataChoice:
    """The choice that some voters make among their copies of the stored data."""

    def __init__(self, states: States, voters: Collection[str]) -> None:
        """`states` has the voters that take part, at least one. `voters` names all voters."""
        self._states: Final = states
        self._voters: Final = voters
        # The voters with data, by falling position. In a tie, undamaged data comes first, and then the smallest name.
        self._ranked: Final = sorted(
            (voter for voter in states if position_of(states[voter]) > NO_DATA),
            key=lambda voter: (*(-number for number in position_of(states[voter])), not states[voter].intact, voter),
        )
        self.founder: Final = self._choose() if self._ranked else min(states)  # None if the operator must choose

    # ---- whose data

    def _choose(self) -> str | None:
        """Choose the data of the latest restore that no cluster has used yet, or else the best journal (rule 77)."""
        states = self._states
        best = self._best([voter for voter in self._ranked if not self._has_backup(voter)])
        marked = max(self._ranked, key=lambda voter: states[voter].restored_ms)
        restored_ms = states[marked].restored_ms
        if restored_ms <= (self._version(best).lineage.restored_ms if best else 0):
            return best
        # A founding has begun to write the restored data. If it has succeeded, those journals may have newer data.
        written = [voter for voter in self._ranked if self._version(voter).lineage.restored_ms == restored_ms]
        return self._best(written) or marked

    def _best(self, ranked: list[str]) -> str | None:
        """Choose among these voters' journals. Return None for different lineages without a majority (rule 74)."""
        for voter in ranked:
            contained = [other for other in ranked if self._contains(voter, other)]
            if contained == ranked or is_majority(contained, self._voters):
                return voter
        heads = self._heads(ranked)
        ids = {self._version(voter).lineage.id for voter in self._rivals(heads)}
        if len(ids) > 1:
            return None
        return next((voter for voter in heads if not ids or self._version(voter).lineage.id in ids), None)

    def _heads(self, ranked: list[str]) -> list[str]:
        """Return the voters whose data no voter with a greater position contains."""
        return [each for at, each in enumerate(ranked) if not any(self._contains(other, each) for other in ranked[:at])]

    def _rivals(self, heads: list[str]) -> list[str]:
        """Leave out journals without events, and those that are so damaged that their lineage is unknown.

        Data in memory is no rival either, because an operator could not inspect it.
        """
        known = [voter for voter in heads if self._states[voter].intact or self._version(voter).lineage.id != UNKNOWN]
        return [voter for voter in known if self._states[voter].has_events]

    def agrees_with(self, founder: str) -> bool:
        """Return True if the data of `founder`, which takes part, is as good as the chosen data."""
        chosen = self.founder
        return chosen is not None and (
            chosen == founder or (self._contains(founder, chosen) and not self._has_backup(chosen))
        )

    # ---- when

    @property
    def is_final(self) -> bool:
        """True if these voters may found a cluster without waiting for the others (rules 63 a, 75).

        A missing voter may have the only copy of the newest data, unless a majority has intact copies of the chosen
        data. Otherwise they wait for W. If they have no data at all, although one of them once had, they keep waiting.
        """
        states = self._states
        voters = self._voters
        if self.founder is None or not is_majority(states, voters):
            return False
        return (
            not self.missing
            or self._has_backup(self.founder)
            or self.is_confirmed
            or self._is_final_without_disks
            or (is_majority([voter for voter in states if states[voter].waited], voters) and not self._emptied)
        )

    @property
    def _has_disks(self) -> bool:
        return any(state.position is not None and not state.in_memory for state in self._states.values())

    @property
    def _is_final_without_disks(self) -> bool:
        """True if no voter has a journal, and either a majority has lost its data, or those with data have waited."""
        if self._has_disks:
            return False
        empty = self._states.keys() - self._ranked
        return is_majority(empty, self._voters) or all(self._states[voter].waited for voter in self._ranked)

    @property
    def missing(self) -> list[str]:
        return sorted(set(self._voters) - set(self._states))

    @property
    def is_confirmed(self) -> bool:
        """True if a majority of the voters has intact journals from the history of the chosen data."""
        if self.founder is None:
            return False
        founder = self.founder
        own_id = self._version(self.founder).lineage.id
        related = [
            voter
            for voter in self._ranked
            if self._version(voter).lineage.id == own_id or self._contains(founder, voter)
        ]
        intact = [voter for voter in related if self._states[voter].intact and not self._has_backup(voter)]
        return is_majority(intact, self._voters)

    @property
    def _emptied(self) -> list[str]:
        """The voters that have lost their journal, if no voter has any data."""
        return [] if self._ranked else sorted(voter for voter, state in self._states.items() if state.emptied)

    def waiting_reason(self, wait_s: float) -> str:
        """Explain to the operator why the choice is not final. `wait_s` is W."""
        missing = ", ".join(self.missing)
        if self.founder is None:
            *rivals, last = sorted(self._rivals(self._heads(self._ranked)))
            return (
                f"the journals of {', '.join(rivals)} and {last} come from different clusters or standalone runs, and "
                f"none has a majority; {f'start {missing}, or ' if missing else ''}stop each voter with the wrong "
                "data, move its journal away, and start it. `wampha stored --file` shows what a journal contains"
            )
        if emptied := ", ".join(self._emptied):
            return (
                f"waiting for {missing}, which may have the only stored data, because the journal of {emptied} is "
                f"gone; to start without any data, stop {emptied} and delete voter.json in node.data_dir"
            )
        then = f"the data of {self.founder} is used" if self._ranked else "the cluster starts without data"
        if not self._has_disks:
            return (
                f"waiting up to {wait_s:.0f} s for {missing}, which may have newer stored data in memory; then {then}"
            )
        return (
            f"waiting up to {wait_s:.0f} s for {missing}, which may have the newest stored data, because the disk of a "
            f"running voter is new, damaged, was full, or has another cluster's data; then {then}"
        )

    # ---- the new cluster's data

    @property
    def keeps_cookies(self) -> bool:
        """True if the chosen data has every logout, so that its login cookies may stay valid (rule 78).

        A majority of the voters must confirm the data, unless one node has written it and now gains new voters.
        """
        founder = self.founder
        assert founder is not None
        are_others_new = self._ranked == [founder] and not any(state.emptied for state in self._states.values())
        grows = self._version(founder).lineage.alone and are_others_new
        return not self._has_backup(founder) and (self.is_confirmed or grows)

    def next_lineage(self, cluster: int) -> Lineage:
        """Return the lineage of the new cluster with the id `cluster`, which starts with the chosen data (rule 73)."""
        assert self.founder is not None
        founder = self.founder
        alone = len(self._voters) == 1
        if not self._ranked or self._has_backup(founder):
            return Lineage(cluster, (), alone, self._states[founder].restored_ms)
        version = self._version(founder)
        for other in map(self._version, self._ranked):  # an earlier release may have written the founder's journal
            if version.lineage.id == UNKNOWN and other.lineage.id and other.generation == version.generation:
                version = version._replace(lineage=other.lineage)
        # If a majority has data without an id, every attempt to found a cluster with it must choose the same id.
        is_shared = version.lineage.id == UNKNOWN and self.is_confirmed and not alone
        return version.successor((is_shared and version.generation) or cluster, alone=alone)

    # ---- helpers

    def _version(self, voter: str) -> Version:
        state = self._states[voter]
        return Version(state.lineage or Lineage(), *position_of(state))

    def _contains(self, voter: str, other: str) -> bool:
        return self._version(voter).contains(self._version(other).point)

    def _has_backup(self, voter: str) -> bool:
        """Return True if the voter's data is what `wampha restore` has written."""
        return self._states[voter].restored_ms > self._version(voter).lineage.restored_ms
