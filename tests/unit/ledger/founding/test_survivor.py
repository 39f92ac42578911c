"""The evidence of a voter that kept running while others restarted (protocol rules 66, 415-417)."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import Mock

import attrs
import pytest
from msgspec.structs import replace

from tests.simulation.clock import VirtualClock
from tests.unit.ledger.harness import VOTERS, make_context
from wampha.ledger.disk.lineage import Lineage
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import Position, cluster_id
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.ledger.founding.survivor import AbsentVoterEvidence, may_undo_deletions, review_stops
from wampha.ledger.founding.voter_reports import VoterReports
from wampha.ledger.frames import State
from wampha.limits import Limits
from wampha.state.commands import Incarnation
from wampha.state.tables import Tables

CLUSTER: Final = cluster_id(3, 7)
EMPTY: Final = State(life=1, recovering=True, cluster=None, uptime=1.0, pledge=None)
RESTARTED: Final = replace(EMPTY, position=(3, 50), intact=True, lineage=Lineage(1), acknowledges_on_disk=True)
VOTING: Final = replace(RESTARTED, recovering=False, cluster=CLUSTER)
LEASE_END: Final = 10.0


class Voter:
    """The voter a. It has served with b and without the others, and its log ends at index 50."""

    def __init__(self, voters: tuple[str, ...] = VOTERS) -> None:
        context = make_context(VirtualClock(), "a", voters)
        engine = SimpleNamespace(log_end=(2, 50))
        self.member: Final = SimpleNamespace(lease_end=LEASE_END, tables=Tables(), cluster=CLUSTER, engine=engine)
        self.reports: Final = VoterReports(context, Mock())
        self.survivor: Final = AbsentVoterEvidence(context, self.reports)
        self.hear("b", VOTING)
        self.absent_at(0)

    def hear(self, voter: str, state: State, **changes: Any) -> None:
        self.reports.record(voter, replace(state, **changes), 0)

    def absent_at(self, now: float) -> set[str]:
        self.survivor.observe(self.member, now)
        return self.survivor.absent

    def doubt(self, own: State = VOTING) -> str | None:
        return self.survivor.doubt(self.member, own)


@pytest.mark.parametrize(("now", "absent"), [(LEASE_END - 1, {"b", "c"}), (LEASE_END, {"c"})])
def test_only_a_voter_with_a_lease_counts_further_voters_as_absent(now: float, absent: set[str]) -> None:
    voter = Voter()
    voter.reports.forget("b")
    assert voter.absent_at(now) == absent


def test_a_member_without_a_link_is_not_absent() -> None:
    voter = Voter()
    voter.member.tables.up[Incarnation("c", 1)] = 4
    assert voter.absent_at(1) == set()
    assert voter.doubt() == "this node has not served without c"


def test_after_the_lease_a_voter_stays_absent_until_it_reports_a_vote() -> None:
    voter = Voter()
    voter.hear("c", RESTARTED)
    assert voter.absent_at(LEASE_END) == {"c"}
    voter.hear("c", VOTING)
    assert voter.absent_at(LEASE_END) == set()


def test_a_restarted_voters_journal_confirms_the_log() -> None:
    voter = Voter()
    voter.hear("b", RESTARTED)
    assert voter.doubt() is None


@pytest.mark.parametrize(
    ("changes", "doubt"),
    [
        ({"position": (3, 51)}, "this node has missed"),
        ({"position": (4, 1)}, "this node has missed"),
        ({"intact": False}, "new, damaged, or was full"),
        ({"pledge": 9}, "b is loading its journal"),
        ({"recovering": False, "cluster": cluster_id(4, 7)}, "in another cluster"),
    ],
)
def test_any_other_journal_leaves_a_doubt(changes: dict[str, Any], doubt: str) -> None:
    voter = Voter()
    voter.hear("b", RESTARTED, **changes)
    assert doubt in voter.doubt()


def test_running_and_restarted_voters_together_must_be_a_majority() -> None:
    voter = Voter(tuple("abcde"))
    assert voter.doubt()
    voter.hear("c", RESTARTED)
    assert voter.doubt() is None


def test_each_voter_must_have_waited_for_its_disk_by_its_last_report() -> None:
    voter = Voter()
    for name in ("c", "removed"):
        voter.hear(name, VOTING, acknowledges_on_disk=False)
        voter.reports.forget(name)
    assert voter.doubt().startswith("c did not report")
    voter.hear("c", VOTING)
    assert voter.doubt() is None
    assert voter.doubt(replace(VOTING, acknowledges_on_disk=False)).startswith("a did not report")


def test_a_voter_reports_again_after_a_reload_changes_its_wait_for_the_disk() -> None:
    reports = Voter(("a", "b")).reports
    reports.send("b", VOTING)
    assert reports.outdated(VOTING) == []
    assert reports.outdated(replace(VOTING, acknowledges_on_disk=False)) == ["b"]


@pytest.mark.parametrize(("stopped", "trusted_s"), [("", 5), ("b", 55)])
def test_clean_stops_prolong_the_trust_in_data_in_memory(stopped: str, trusted_s: float) -> None:
    context = make_context(VirtualClock(), "a", VOTERS)
    storage = Storage(None)
    storage.current_until = 100
    storage.stopped_voters = set(stopped)
    others = {"b": EMPTY, "c": EMPTY}
    limit = 100 + trusted_s + EMPTY.uptime
    assert not may_undo_deletions(context, storage, others, limit - 0.1, wait_s=60)
    assert may_undo_deletions(context, storage, others, limit + 0.1, wait_s=60)
    assert not may_undo_deletions(context, storage, others | {"c": RESTARTED}, limit + 0.1, wait_s=60)


@pytest.mark.parametrize(
    ("sender", "state", "remaining"),
    [
        ("b", EMPTY, {"b"}),
        ("c", VOTING, {"b"}),
        ("b", VOTING, set()),
        ("c", replace(VOTING, cluster=cluster_id(4, 7)), set()),
    ],
)
def test_clean_stops_count_until_another_majority_has_formed(sender: str, state: State, remaining: set[str]) -> None:
    storage = SimpleNamespace(offer=SimpleNamespace(position=Position(3, 50)), stopped_voters={"b"})
    review_stops(storage, sender, state)
    assert storage.stopped_voters == remaining


# ---- the survivor's decision


class Running:
    """The voter a, with a journal and its vote. Its last lease ends at `LEASE_END`, and c is down."""

    def __init__(self, *, on_disk: bool = True) -> None:
        limits = Limits(acknowledge_on_disk=on_disk)
        context = attrs.evolve(make_context(VirtualClock()), limits=limits)
        self.host: Final = Mock(member=Voter().member)
        self.host.member.served_until = LEASE_END
        self.storage: Final = Mock(in_memory=False, loading=False, stopped_voters=set(), given_up=())
        self.bootstrap: Final = Bootstrap(context, self.host, self.storage, life=1, now=0, leader_at=0)
        self.bootstrap.on_state("b", VOTING, 0)
        self.bootstrap.on_vote_restored(CLUSTER, (1, 0.0), 0)
        self.bootstrap.lineage = VOTING.lineage
        self.bootstrap.tick(CLUSTER, 0, 0)
        self.bootstrap.on_link_lost("b")

    def gives_up_after(self, restart_s: int) -> int | None:
        """Let b return after `restart_s`. Return the seconds from the lease's end until a gives up its vote."""
        for seconds in range(1, 20):
            if seconds >= restart_s:
                self.bootstrap.on_state("b", RESTARTED, LEASE_END + seconds)
            self.bootstrap.tick(CLUSTER, seconds, LEASE_END + seconds)
            if self.host.drop_life.called:
                return seconds
        return None


@pytest.mark.parametrize(("restart_s", "gives_up_s"), [(1, 6), (10, 11)])
def test_a_survivor_excuses_the_absent_voter_once_no_session_can_be_saved(restart_s: int, gives_up_s: int) -> None:
    running = Running()
    assert running.gives_up_after(restart_s) == gives_up_s
    assert running.bootstrap.state.excused == ("c",)


def test_a_survivor_excuses_no_voter_unless_publishers_wait_for_the_disks() -> None:
    assert Running(on_disk=False).gives_up_after(1) is None


@pytest.mark.parametrize("on_disk", [False, True])
def test_the_journal_syncs_after_a_voters_return_if_publishers_wait_for_it(on_disk: bool) -> None:
    running = Running(on_disk=on_disk)
    running.bootstrap.on_link_up("c", 1)
    assert running.storage.sync_next_changes.called == on_disk


# ---- the end of the cluster (rule 554)


@pytest.mark.parametrize(
    ("now", "leads", "applied", "saw_end"),
    [(1, False, 50, True), (1, True, 49, True), (1, False, 49, False), (LEASE_END, True, 50, False)],
    ids=["up to date", "leader", "an entry is not applied", "without a lease"],
)
def test_a_survivor_has_everything_only_if_it_was_current_when_the_majority_ended(
    now: float, leads: bool, applied: int, saw_end: bool
) -> None:
    voter = Voter()
    voter.member.engine.is_leader = leads
    voter.member.engine.applied = applied
    assert not voter.survivor.saw_end
    voter.survivor.on_hung_up("b", voter.member, now)
    assert voter.survivor.saw_end is saw_end


def test_a_voter_that_hung_up_and_still_has_its_vote_has_not_ended() -> None:
    running = Running()
    running.host.member.engine.is_leader = True
    running.bootstrap.on_hung_up("b", 1)
    assert running.bootstrap.saw_end
    running.bootstrap.on_state("b", VOTING, 2)
    assert not running.bootstrap.saw_end


def test_a_survivor_that_hears_of_another_cluster_may_lack_its_data() -> None:
    storage = Storage(None)
    storage.saw_end = True
    review_stops(storage, "b", EMPTY)
    assert storage.saw_end
    review_stops(storage, "b", VOTING)
    assert not storage.saw_end
