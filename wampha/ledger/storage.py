"""Manage a voter's retained events, event histories and login cookies on disk (protocol rules 60-69).

In a cluster, the voter writes them to its journal. Outside a cluster, its copy is its *offer*: the voters compare their
offers, and a new cluster starts with the newest one.
"""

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
    """A voter's journal on disk, and its `offer`: the copy of the stored data that a new cluster could start with.

    Both remain when the voter discards its Raft state. A voter without a journal has no data to offer, accepts any
    other voter's data, and never waits for a disk.
    """

    _log = Logger(namespace="wampha.ledger")

    def __init__(self, journal: Journal | None, growth: Growth | None = None) -> None:
        """Pass `growth` if a running standalone node is turning into a cluster.

        That node's tables are then the data for the new cluster. Its journal is taken over later, in `founding_offer`.
        """
        self.journal = journal
        self.growth = growth  # None again once the voter has entered a cluster or failed to found one
        offer = journal.take_loaded() if journal else growth.offer() if growth else StoredData()
        self.offer = offer  # outdated while the voter has its vote

    @property
    def standalone(self) -> bool:
        """True while the node still serves as a standalone node, and waits for other voters to form a cluster with it.

        Meanwhile it joins no cluster that another voter has proposed, because it would lose its data (protocol rule
        70).
        """
        return self.growth is not None and not self.growth.handed_over

    @property
    def position(self) -> Position | None:
        """The version of this voter's stored data; a greater one is newer. None if it has neither journal nor data."""
        return self.offer.position if self.journal or self.offer.position > NO_DATA else None

    @property
    def intact(self) -> bool:
        """True if this voter has stored data that is undamaged. False for a new, empty disk."""
        return self.offer.position > NO_DATA and not self.offer.damaged

    @property
    def highest_generation(self) -> int:
        """The highest cluster number (generation) that this voter has stored data for or has promised to join."""
        voter = self.journal.voter if self.journal else None
        return max(self.offer.position.generation, voter.generation if voter else 0)

    @property
    def writing(self) -> bool:
        """True while this voter must wait for its disk: a new journal or a promise to join a cluster is being written.

        False if the disk has failed or hangs, so that the voter continues without it (protocol rule 69).
        """
        return self.journal is not None and self.journal.busy and not self.journal.failure

    @property
    def progress(self) -> tuple[int, bool]:
        """A value that changes with each finished disk operation, and when the voter stops waiting for its disk."""
        return self.journal.progress if self.journal else 0, self.writing

    def has(self, member: RaftMember) -> bool:
        """Return True if the journal has this node's tables in the cluster, or if there is no working journal."""
        return (self.journal is None or self.journal.tables is member.tables) and not self.writing

    def accepts(self, generation: int, position: Position) -> bool:
        """Return True if this voter may promise to join a proposed new cluster (protocol rule 64).

        The cluster's number, `generation`, must exceed all that this voter knows, or be 0, which earlier releases send.
        Its data, at `position`, must be at least as new as this voter's. A node that still serves standalone refuses.
        """
        is_later = generation == 0 or generation > self.highest_generation
        return is_later and self.offer.position <= position and not self.standalone

    def founding_offer(self, now_ms: int) -> StoredData:
        """Return the stored data for the new cluster that this voter has proposed.

        A standalone node stops serving alone in this call, and the result includes its sessions and routes (protocol
        rule 71). Later calls leave those out, because the clients were disconnected when the first attempt failed.
        """
        if self.growth and self.standalone:
            self.offer, self.journal = self.growth.hand_over(now_ms)
        elif self.offer.tables.up:
            self.offer = attrs.evolve(self.offer, tables=persistent_part(self.offer.tables))
        return self.offer

    def on_entered(self) -> None:
        """Forget that this voter was a standalone node, if it was one. Called when it has entered a cluster.

        Without a journal, also drop the data that it kept for starting a cluster.
        """
        self.growth = None
        if self.journal is None:
            self.offer = StoredData()

    def pledge(self, generation: int) -> None:
        if self.journal:
            self.journal.pledge(generation)

    def adopt(self, data: StoredData) -> None:
        """Replace this voter's stored data with a new cluster's initial `data`, on disk too (protocol rule 65).

        Do nothing without a journal.
        """
        if self.journal:
            self._replace(self.journal, data.tables, data)

    def follow(self, member: RaftMember) -> None:
        """Keep the journal up to date with this node's copy of the cluster's tables (protocol rules 60, 62).

        From now on, each applied change is appended. If the journal holds other tables, it is rewritten first. That
        happens after the voter has regained its right to vote, and after each snapshot from the leader.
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
                "journal on only one of them, and start all voters",
                path=journal.path,
            )
        self.offer = offer
        journal.restart(tables, *offer.position)

    def offer_tables(self, member: RaftMember, now_ms: int) -> None:
        """Keep the stored events and cookies of the cluster that this voter is leaving, for a new cluster (rule 66).

        Do nothing without a journal.
        """
        if self.journal:
            position = _position(member)
            if self.journal.tables is member.tables:  # later log entries have changed no stored data
                position = position._replace(log_index=self.journal.index)
            tables = persistent_part(member.tables)
            self.offer = StoredData(tables=tables, position=position, last_index=position.log_index, time_ms=now_ms)

    def status(self) -> dict[str, Any] | None:
        """Return the journal's path, data version (position) and faults for the status, or None without a journal."""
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
