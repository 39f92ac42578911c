"""Decide whether a voter that kept running may have missed changes to the stored data (rules 66, 415-417).

A *survivor* is a voter that still has its vote when its cluster stops. A journal can lose its end unnoticed, but a
survivor's memory cannot. Its knowledge can shorten the wait for missing voters.

* A voter is *absent* if the survivor has served without it. Only time with a lease counts, because a survivor without
  one may be the partitioned node (rule 415).
* A new cluster need not wait for absent voters if the linked voters' journals confirm the survivor's log (rule 416).
* A voter must not offer the data in its memory if a majority may have served without it. That copy could undo
  deletions. Voters that have stopped cleanly cannot have been part of such a majority (rules 66, 417).
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.disk.lineage import Lineage, Version
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import NO_DATA, generation_of
from wampha.ledger.founding.data_choice import States, is_majority, position_of, version_of
from wampha.ledger.founding.voter_reports import VoterReports, is_free
from wampha.ledger.frames import State
from wampha.ledger.member import RaftMember


class AbsentVoterEvidence:
    """The evidence in a running voter's memory about the voters that its cluster has done without."""

    def __init__(self, context: LedgerContext, reports: VoterReports) -> None:
        self.absent: set[str] = set()  # the voters without membership and link at this voter's last lease (rule 415)
        self._ended: Final[set[str]] = set()  # those that have hung up while this voter was up to date, with a lease
        self._context: Final = context
        self._reports: Final = reports

    @property
    def missing(self) -> set[str]:
        """The voters that have no link now."""
        return set(self._context.voters) - {self._context.name, *self._reports.linked}

    def observe(self, member: RaftMember, now: float) -> None:
        """Update `absent`. Without a lease, this voter may be the partitioned one, so the set can only shrink."""
        if now < member.lease_end:
            self.absent = self.missing
        if self.absent:
            self.absent -= {incarnation.name for incarnation in member.tables.up}
            self.absent -= {voter for voter, state in self._reports.linked.items() if not state.recovering}

    def on_hung_up(self, voter: str, member: RaftMember, now: float) -> None:
        """Record that a voter has closed its link, so that all its earlier messages have arrived."""
        engine = member.engine
        if now < member.lease_end and (engine.is_leader or engine.applied == engine.log_end[1]):
            self._ended.add(voter)

    def on_vote_reported(self, voter: str) -> None:
        self._ended.discard(voter)

    @property
    def saw_end(self) -> bool:
        """True if a majority has ended or was absent while this voter still served, so it has all data (rule 554)."""
        return is_majority(self._ended | self.absent, self._context.voters)

    def doubt(self, member: RaftMember, own: State) -> str | None:
        """Return the reason why the missing voters may have data that the linked ones lack, or None (rule 416)."""
        context = self._context
        unsynced = self._reports.without_disk_waits.intersection(context.voters)
        if not own.acknowledges_on_disk:
            unsynced.add(context.name)
        if unsynced:
            return f"{', '.join(sorted(unsynced))} did not report both node.data_dir and limits.acknowledge_on_disk"
        if recent := self.missing - self.absent:
            return f"this node has not served without {', '.join(sorted(recent))}"
        return self._doubt_about_journals(member, own)

    def _doubt_about_journals(self, member: RaftMember, own: State) -> str | None:
        """Return the reason why the linked voters' journals do not confirm this voter's log, or None."""
        context = self._context
        log_end = Version(own.lineage or Lineage(), generation_of(member.cluster), member.engine.log_end[1])
        voting = self._reports.voting_in(member.cluster)
        intact = [context.name, *voting]
        for voter, state in self._reports.linked.items():
            if voter in voting:
                continue
            if not is_free(state):
                return f"{voter} is loading its journal, or is in another cluster"
            if state.intact:
                if not log_end.contains(version_of(state).point):
                    return f"the journal of {voter} has changes that this node has missed"
                intact.append(voter)
        if not is_majority(intact, context.voters):
            return "the disk of a running voter is new, damaged, or was full"
        return None


def may_undo_deletions(context: LedgerContext, storage: Storage, others: States, now: float, wait_s: float) -> bool:
    """Return True if a majority has lost its data, and may have served without this voter before (rule 66).

    A voter that has been recovering since about this voter's last lease cannot have helped to commit anything.
    After enough clean stops, the others first had to wait for `wait_s`, which is W (rule 417).
    """
    voters = context.voters
    recovering = {voter: state for voter, state in others.items() if state.recovering}
    if not is_majority([voter for voter, state in recovering.items() if position_of(state) == NO_DATA], voters):
        return False
    grace_s = context.timing.grace_s
    could_elect = is_majority(set(voters) - {context.name, *storage.stopped_voters}, voters)
    trusted_s = grace_s if could_elect else max(grace_s, wait_s - grace_s)
    unknown_s = now - storage.current_until - trusted_s
    idle = [voter for voter, state in recovering.items() if state.uptime > unknown_s]
    return is_majority(set(voters) - {context.name, *idle}, voters)


def review_stops(storage: Storage, voter: str, state: State) -> None:
    """Forget the others' stops if a report shows that a majority has formed without this voter (rules 417, 554)."""
    if state.recovering:
        return
    is_other_cluster = generation_of(state.cluster or 0) != storage.offer.position.generation
    if is_other_cluster or voter in storage.stopped_voters:
        storage.stopped_voters.clear()
    if is_other_cluster:
        storage.saw_end = False
