"""Move a running cluster to the voters that the operator has configured, one voter at a time (protocol rules 94-97).

The majorities of two lists that differ by one voter always overlap. So each step is safe once a majority has confirmed
the step before it. The cluster keeps its id, log and leases, so clients notice nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from wampha.ledger.context import LedgerContext
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.founding.data_choice import is_majority
from wampha.ledger.frames import Listed, VoterList
from wampha.ledger.lease import LeaseBook
from wampha.ledger.member import RaftMember
from wampha.names.voters import share_majority
from wampha.names.workers import nodes_in

STEP_S: Final = 1.0  # between two steps, so that the nodes have stored one list before the next exists
_BEGUN: Final = "to change the voters, reload {others} with that list too; otherwise correct the list on {wanting}"
_NOT_BEGUN: Final = (
    "no voter has that list, so correct it, or stop {wanting}. Only if you are adding a voter, reload {others} with it"
)


class _Step(NamedTuple):
    """The moment at which this leader last put a list into effect."""

    book: LeaseBook  # identifies the leader's term
    at: float
    last_index: int


class VoterChange:
    """The leader's part in a change of the voters. On other nodes, it only reports whether the node is ready."""

    def __init__(self, context: LedgerContext, identity: ClusterIdentity) -> None:
        self._name: Final = context.name
        self._now: Final = context.clock.now
        self._silent_s: Final = context.timing.election_min_s
        self._identity: Final = identity
        self._roster: Final = identity.roster
        self._live: Final = context.live
        self._step: _Step | None = None
        self._to_sync: tuple[VoterList, int] | None = None  # the list in effect, and the log's end at its start
        self._is_new = False  # this node was no voter before the change, which is not complete

    def tick(self) -> bool:
        """Take the next step if it is due. Return True if this leader is to be removed, and must first step aside."""
        roster = self._roster
        identity = self._identity
        member = self._identity.member
        self._is_new = not identity.is_voter or (self._is_new and roster.wants_change)
        roster.set_ready(not roster.agreed and identity.is_prepared and not self._disk_fault(), synced=self._sync())
        if roster.agreed or member is None or member.book is None or member.book.start is None:
            return False
        target = self._target()
        if self._obstacle(target) or not self._all_follow(target, member.book):
            return False
        if self._name not in target:
            return True
        if self._step is None or self._step.book is not member.book:
            # A version of this term overrules any step that only the former leader knows (rule 95).
            self._put_into_effect(roster.addresses, member, member.book)
        elif self._is_confirmed(self._step, member):
            self._put_into_effect(self._next_voters(target), member, member.book)
        return False

    def problem(self) -> str | None:
        """Tell the operator which step is missing, or return None if all nodes want the voters in effect.

        Only the leader hears all nodes. A node speaks for itself without a leader, and about its own disk.
        """
        roster = self._roster
        member = self._identity.member
        in_effect = f"the voters are {_joined(roster.names)}"
        if fault := self._disk_fault():
            return f"{in_effect}; the change waits, because {fault}; repair that disk, or restore the old list"
        if member and member.book and not roster.agreed:
            target = self._target()
            step = self._obstacle(target) or "the change is in progress"
            wanting = _joined(self._wanting(target))
            return f"{in_effect}, but cluster.voters on {wanting} lists {_joined(target)}; {step}"
        if member is None and roster.wants_change:
            return (
                f"{in_effect}, but cluster.voters on this node lists {_joined(roster.wanted)}; start a majority of "
                "the former, and the change follows. If they are gone for good, stop all nodes, delete each "
                "file NAME.voters in node.data_dir or node.run_dir, and start the nodes"
            )
        return None

    def _disk_fault(self) -> str | None:
        """Describe why this new voter cannot write its journal (protocol rule 94). Return None on any other node.

        A voter that stays may have a failing disk (rule 69), or that would prevent the replacement of a dead voter.
        """
        journal = self._identity.storage.journal
        if self._is_new and self._roster.wants_change and journal and journal.failure:
            return f"the new voter {self._name} cannot write {journal.path}: {journal.failure}"
        return None

    def _sync(self) -> bool | None:
        """Start to sync the entries from before the list in effect. Return the value for `Listed.synced` (rule 555)."""
        member = self._identity.member
        journal = self._identity.storage.journal
        if self._roster.agreed or member is None or journal is None or not self._live.require_intact_majority:
            self._to_sync = None
            return None
        log_end = member.engine.log_end[1]
        if self._to_sync is None or self._to_sync[0] != self._roster.current:
            self._to_sync = (self._roster.current, log_end)
        index = min(self._to_sync[1], log_end)  # a new leader may have cut the log
        return journal.tables is member.tables and member.engine.applied >= index and journal.sync(index)

    # ---- the goal

    def _reports(self) -> dict[str, Listed]:
        return {**self._roster.heard, self._name: self._roster.own_report()}

    def _wanting(self, target: Collection[str]) -> list[str]:
        return [name for name, report in self._reports().items() if _wants(report, target)]

    def _target(self) -> dict[str, str]:
        """Return the wanted list that lacks the consent of the fewest of its voters. It is not the list in effect."""
        reports = self._reports()
        lists = [dict(report.wanted) for _, report in sorted(reports.items()) if not _wants(report, self._roster.names)]
        return min(lists, key=lambda each: sum(name not in reports or not _wants(reports[name], each) for name in each))

    def _obstacle(self, target: Mapping[str, str]) -> str | None:
        """Return what the change to `target` waits for, as advice for the operator, or None (protocol rule 94)."""
        reports = self._reports()
        wanting = self._wanting(target)
        is_reachable = share_majority(self._roster.names, target)
        is_begun = any(name in self._roster.names for name in wanting)  # otherwise it may be a removed voter's old list
        if not any(name in target for name in wanting) or not (is_reachable or is_begun):
            return "correct that list, and reload"
        if not is_reachable:
            return "the voters in both lists must be a majority of each, so change fewer voters at a time"
        if differing := [name for name in target if name in reports and not _wants(reports[name], target)]:
            return (_BEGUN if is_begun else _NOT_BEGUN).format(wanting=_joined(wanting), others=_joined(differing))
        if absent := [name for name in target if name not in reports]:
            return f"start {_joined(absent)} with that list; if that is done, check the log for a refused link"
        return self._lacking_data(target, reports)

    def _lacking_data(self, target: Mapping[str, str], reports: Mapping[str, Listed]) -> str | None:
        """Describe the wait for a voter's copy, or for disks that could found a cluster without an event (rule 555)."""
        if unready := [name for name in target if not reports[name].ready]:
            return f"waiting until the cluster's data has reached {_joined(unready)}"
        for voters in (target, self._next_voters(target)):
            unsynced = [name for name in voters if name not in reports or self._is_unsynced(reports[name])]
            if is_majority(unsynced, voters):
                return f"waiting until the disks of {_joined(unsynced)} have synced the stored data; check those disks"
        return None

    def _is_unsynced(self, report: Listed) -> bool:
        return report.synced is not None and not (report.synced and report.voters == self._roster.current)

    def _all_follow(self, target: Iterable[str], book: LeaseBook) -> bool:
        """Return True if these nodes have just answered. The link to a silent node stays open for two more seconds."""
        return all(self._now() - book.echo(name) < self._silent_s for name in target if name != self._name)

    # ---- the steps

    def _is_confirmed(self, step: _Step, member: RaftMember) -> bool:
        """Return True if a majority has the step's list, this leader's term, and all earlier entries (rule 96)."""
        now = self._now()
        has_followed = step.book.quorum_time(now) > step.at
        return now - step.at >= STEP_S and has_followed and member.engine.majority_has(step.last_index)

    def _next_voters(self, target: Mapping[str, str]) -> dict[str, str]:
        """Add or remove one voter. Add first unless the list is too long, and remove absent voters first."""
        voters = {**self._roster.addresses}
        added = [name for name in target if name not in voters]
        if added and len(voters) <= len(target):
            voters[added[0]] = target[added[0]]
        else:
            del voters[min((name in self._roster.heard, name) for name in voters if name not in target)[1]]
        return {name: address for name, address in {**target, **voters}.items() if name in voters}

    def _put_into_effect(self, voters: Mapping[str, str], member: RaftMember, book: LeaseBook) -> None:
        number = self._roster.current.number + 1
        self._identity.use_voters(VoterList(member.cluster, book.term, number, tuple(voters.items())))
        self._step = _Step(book, self._now(), member.engine.log_end[1])


def _wants(report: Listed, voters: Collection[str]) -> bool:
    return dict(report.wanted).keys() == set(voters)


def _joined(names: Iterable[str]) -> str:
    return ", ".join(sorted(nodes_in(names)))
