"""A voter's stored data: what it writes while it votes, and what it offers to a new cluster (protocol rules 60-69)."""

from __future__ import annotations

from functools import partial
from typing import Any

import attrs

from wampha.ledger.growth import Growth
from wampha.ledger.journal import Journal
from wampha.ledger.member import RaftMember
from wampha.ledger.stored_data import NO_DATA, Position, StoredData, generation_of, persistent_part
from wampha.logger import Logger
from wampha.state.commands import Outcome
from wampha.state.machine import Machine
from wampha.state.tables import Tables


class Storage:
    """A voter's journal and its offer to the next founding. It outlives the voter's Raft states.

    Without a journal, the voter offers nothing, agrees to every founder and never waits for a disk.
    """

    _log = Logger(namespace="wampha.ledger")

    def __init__(self, journal: Journal | None, growth: Growth | None = None) -> None:
        """With `growth`, a standalone node offers its tables. It brings its journal along when it hands over."""
        self.journal = journal
        self.growth = growth  # None again once the voter has entered a cluster or failed to found one
        offer = journal.take_loaded() if journal else growth.offer() if growth else StoredData()
        self.offer = offer  # outdated while the voter has its vote

    @property
    def standalone(self) -> bool:
        """True while the node serves clients alone. It then joins no cluster but its own (protocol rule 70)."""
        return self.growth is not None and not self.growth.handed_over

    @property
    def position(self) -> Position | None:
        """The position of the offer, or None for a voter that has neither a journal nor data."""
        return self.offer.position if self.journal or self.offer.position > NO_DATA else None

    @property
    def intact(self) -> bool:
        """True if the voter has data, and its disk was neither replaced nor damaged since."""
        return self.offer.position > NO_DATA and not self.offer.damaged

    @property
    def highest_generation(self) -> int:
        """The highest generation that the voter has stored or pledged."""
        voter = self.journal.voter if self.journal else None
        return max(self.offer.position.generation, voter.generation if voter else 0)

    @property
    def writing(self) -> bool:
        """True while a pledge or a new file is being written. A failing disk does not count (protocol rule 69)."""
        return self.journal is not None and self.journal.busy and not self.journal.failure

    @property
    def progress(self) -> tuple[int, bool]:
        """A value that changes with each finished disk operation, and when the voter stops waiting for its disk."""
        return self.journal.progress if self.journal else 0, self.writing

    def accepts(self, generation: int, position: Position) -> bool:
        """Return True if the voter may pledge to a cluster of `generation` with the data at `position` (rule 64).

        Generation 0 means that the founder is of an earlier release.
        """
        is_later = generation == 0 or generation > self.highest_generation
        return is_later and self.offer.position <= position and not self.standalone

    def founding_offer(self, now_ms: int) -> StoredData:
        """Return the data with which this voter founds a cluster. A standalone node hands over now (rule 71).

        Sessions and routes are part of it only then. After a failed attempt their connections are gone.
        """
        if self.growth and self.standalone:
            self.offer, self.journal = self.growth.hand_over(now_ms)
        elif self.offer.tables.up:
            self.offer = attrs.evolve(self.offer, tables=persistent_part(self.offer.tables))
        return self.offer

    def on_entered(self) -> None:
        """End the offer of a former standalone node, because the voter has entered a cluster."""
        self.growth = None
        if self.journal is None:
            self.offer = StoredData()

    def pledge(self, generation: int) -> None:
        if self.journal:
            self.journal.pledge(generation)

    def adopt(self, data: StoredData) -> None:
        """Write a new cluster's initial data, and offer it from now on (protocol rule 65)."""
        if self.journal:
            self._replace(self.journal, data.tables, data)

    def follow(self, member: RaftMember) -> None:
        """Write the member's tables, and each later change, to the journal (protocol rules 60, 62).

        This starts a new file after the voter has regained its vote, and after each snapshot from the leader.
        """
        if self.journal is None:
            return
        if member.engine.on_applied is None:
            member.engine.on_applied = partial(_record, self.journal, member.machine)
        if self.journal.tables is not member.tables:
            self._replace(self.journal, member.tables, StoredData(position=_position(member)))

    def _replace(self, journal: Journal, tables: Tables, offer: StoredData) -> None:
        if journal.tables is None and self.offer.position > NO_DATA and tables is not self.offer.tables:
            self._log.info(
                "replacing {path} with the cluster's data; to restore a backup instead, stop all voters, leave a "
                "journal on only one of them, and start all",
                path=journal.path,
            )
        self.offer = offer
        journal.restart(tables, *offer.position)

    def offer_tables(self, member: RaftMember, now_ms: int) -> None:
        """Offer the tables of the cluster that the voter is leaving (protocol rule 66)."""
        if self.journal:
            position = _position(member)
            if self.journal.tables is member.tables:  # later log entries have changed no stored data
                position = position._replace(log_index=self.journal.index)
            tables = persistent_part(member.tables)
            self.offer = StoredData(tables=tables, position=position, last_index=position.log_index, time_ms=now_ms)

    def status(self) -> dict[str, Any] | None:
        """Return the journal's path, position and faults for status reports, or None without a journal."""
        journal = self.journal
        if journal is None:
            return None
        position = [journal.generation, journal.index] if journal.tables else list(self.offer.position)
        return {"path": str(journal.path), "position": position, "failure": journal.failure, "damage": journal.damage}


def _record(journal: Journal, machine: Machine, index: int, command: bytes, outcome: Outcome) -> None:
    if outcome is Outcome.OK and journal.tables is machine.tables:  # they differ after a snapshot, until `follow`
        journal.add_encoded(index, command)


def _position(member: RaftMember) -> Position:
    return Position(generation_of(member.cluster), member.engine.applied)
