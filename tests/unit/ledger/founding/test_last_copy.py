"""A voter with `cluster.require_intact_majority` beside voters of an earlier release, and its `voter.json`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.simulation.clock import VirtualClock
from tests.unit.ledger.harness import VOTERS, make_context
from tests.unit.ledger.storing import Voter
from wampha.ledger.disk.lineage import Lineage, Version
from wampha.ledger.disk.stored_data import Position, cluster_id
from wampha.ledger.disk.voter_files import LossReport, VoterRecord, encode
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.founding.data_choice import choose_data
from wampha.ledger.founding.pledges import Proposal, Proposing, VoterContext
from wampha.ledger.founding.voter_states import Replaced
from wampha.ledger.frames import Found, State
from wampha.ledger.roster import Roster

CLUSTER = cluster_id(1, 7)
OLD_RELEASE = State(life=2, recovering=True, cluster=None, uptime=70.0, pledge=None, position=(0, 0), waited=True)
PROPOSAL = Found(CLUSTER, 1, (0, 0), Lineage(CLUSTER))
STORED = b'{"cluster":"blue","node":"a","generation":3,"runs":{"a":7,"b":8},"loss":[1700000000000,false]}\n'


@pytest.fixture
def voter(tmp_path: Path) -> Iterator[Voter]:
    voter = Voter(tmp_path, node="b")
    yield voter
    voter.journal.close()


@pytest.fixture
def host() -> Mock:
    return Mock(member=None, refusal_by=lambda _: None, arriving_frame_bytes=lambda _: 0)


@pytest.fixture
def bootstrap(voter: Voter, host: Mock) -> Bootstrap:
    context = make_context(VirtualClock(), "b")
    context.live.require_intact_majority = True
    return Bootstrap(context, host, voter.storage, life=1, now=0, leader_at=0)


def test_a_voter_stores_an_announced_run_with_its_pledge(bootstrap: Bootstrap, voter: Voter) -> None:
    bootstrap.on_state("a", replace(OLD_RELEASE, runs={}, announced_run=9), 1)
    bootstrap.tick(None, 1, 1)
    assert voter.journal.voter.runs == {}
    bootstrap.on_found("a", PROPOSAL, None, 1)
    assert voter.journal.voter.runs == {"a": 9}


def test_a_voter_of_an_earlier_release_counts_as_a_witness(bootstrap: Bootstrap) -> None:
    voting = replace(OLD_RELEASE, recovering=False, cluster=CLUSTER)
    bootstrap.on_state("a", voting, 9)
    bootstrap.on_state("c", replace(voting, runs={"b": 5}), 9)
    bootstrap.tick(None, 0, 9)
    assert not bootstrap.wants_open(9)
    bootstrap.on_state("c", voting, 9)
    assert bootstrap.wants_open(9)


def test_only_a_report_of_the_missing_voter_revokes_the_operators_decision(bootstrap: Bootstrap, voter: Voter) -> None:
    bootstrap.on_state("a", OLD_RELEASE, 1)
    bootstrap.give_up(["c"], 1)
    bootstrap.on_state("a", OLD_RELEASE, 1)
    assert voter.storage.given_up == ("c",)
    bootstrap.on_state("c", OLD_RELEASE, 1)
    assert voter.storage.given_up == ()


def test_a_vote_ends_the_operators_decision_and_the_survivors_evidence(bootstrap: Bootstrap, voter: Voter) -> None:
    voter.storage.given_up = ("c",)
    voter.storage.saw_end = True
    bootstrap.on_vote_restored(CLUSTER, (1, 0.0), 1)
    assert (voter.storage.given_up, voter.storage.saw_end) == ((), False)


def test_a_voter_reports_missing_witnesses_only_late_and_under_a_leader(bootstrap: Bootstrap) -> None:
    def kinds(now: float) -> list[str]:
        return [problem.kind for problem in bootstrap.problems(now)]

    bootstrap.tick(None, 0, 1)
    assert kinds(1) == []
    assert kinds(30) == []
    bootstrap.tick(None, 0, 30)
    assert kinds(30) == ["disks_awaited"]
    for name in "ac":
        bootstrap.on_state(name, replace(OLD_RELEASE, recovering=False, cluster=CLUSTER), 30)
    assert kinds(30) == []


def test_only_a_free_voter_chooses_a_number_to_announce(bootstrap: Bootstrap, host: Mock) -> None:
    bootstrap.on_found("a", PROPOSAL, None, 1)
    bootstrap.tick(None, 1, 1)
    assert host.send.call_args.args[1].announced_run == 0


def test_a_replaced_process_asks_for_its_vote_without_witnesses(bootstrap: Bootstrap) -> None:
    bootstrap.tick(None, 0, 9)
    assert not bootstrap.wants_open(9)
    bootstrap.state = Replaced()
    assert bootstrap.wants_open(9)


def test_a_voter_with_a_vote_reports_a_stored_run_at_once_and_only_once(
    bootstrap: Bootstrap, voter: Voter, host: Mock
) -> None:
    bootstrap.on_vote_restored(CLUSTER, (1, 0.0), 1)
    bootstrap.on_state("a", replace(OLD_RELEASE, runs={}, announced_run=9), 1)
    host.send.reset_mock()
    for _ in range(3):
        bootstrap.tick_runs(1)
        voter.settle()
    assert [call.args[1].runs for call in host.send.call_args_list if call.args[0] == "a"] == [{"a": 9}]


def test_a_founder_stores_a_new_loss_that_outranks_the_stored_one(tmp_path: Path, host: Mock) -> None:
    """The founder's clock is behind the time of the former report, which its roster has not got yet."""
    future_ms = 1 << 46
    record = VoterRecord("blue", "a", loss=LossReport(future_ms, is_accepted=True))
    (tmp_path / "voter.json").write_bytes(encode(record))
    voter = Voter(tmp_path)
    context = make_context(VirtualClock())
    context.live.require_intact_majority = True
    roster = Roster(dict.fromkeys(VOTERS, "host:1"), host, None)
    identity = ClusterIdentity(
        context,
        machine_factory=Mock(),
        links=host,
        events=Mock(),
        incarnations=None,
        storage=voter.storage,
        roster=roster,
    )
    identity.report_loss()
    writes = voter.journal._writer.submitted
    identity.tick_journal()
    voter.journal.close()
    assert voter.journal._writer.submitted == writes, "an unchanged report is not written again"
    assert roster.loss == voter.journal.stored_voter.loss == LossReport(future_ms + 1, is_accepted=False)


def test_the_stored_form_of_the_runs_and_a_loss(tmp_path: Path) -> None:
    (tmp_path / "voter.json").write_bytes(STORED)
    voter = Voter(tmp_path)
    voter.journal.close()
    record = VoterRecord("blue", "a", 3, {"a": 7, "b": 8}, LossReport(1_700_000_000_000, is_accepted=False))
    assert (voter.journal.voter, encode(record)) == (record, STORED)
    assert encode(VoterRecord("blue", "a")) == b'{"cluster":"blue","node":"a","generation":0}\n'


# ---- whom a founder asks

NEW = replace(OLD_RELEASE, runs={})
INTACT = replace(NEW, position=(3, 50), intact=True, lineage=Lineage(1), has_events=True)
BRANCH = replace(INTACT, position=(4, 60), lineage=Version(Lineage(1), 3, 10).successor(9, alone=False))
ASKED = {  # the states of a, b and c; the voters that the founder a asks for a pledge
    "all are intact": ((INTACT, INTACT, INTACT), "bc"),
    "a new disk": ((INTACT, INTACT, NEW), "b"),
    "a superseded directory": ((INTACT, replace(INTACT, runs={"c": 5}), INTACT), "b"),
    "a new disk without the setting": ((INTACT, INTACT, OLD_RELEASE), "bc"),
    "two new disks": ((INTACT, NEW, NEW), "bc"),
    "a new disk, and a voter that is given up": ((replace(INTACT, given_up=("b", "c")), NEW), "b"),
    "a damaged voter knows that the founder is superseded": (
        (INTACT, INTACT, replace(INTACT, intact=False, runs={"a": 5})),
        "bc",
    ),
    "the intact voters alone would choose other data": ((INTACT, BRANCH, replace(INTACT, intact=False)), "bc"),
}


@pytest.mark.parametrize("case", ASKED)
def test_a_founder_leaves_out_a_voter_that_needs_witnesses_if_it_can(case: str, host: Mock) -> None:
    given, asked = ASKED[case]
    states = dict(zip(VOTERS, given, strict=False))
    choice = choose_data(states, VOTERS)
    assert choice.founder == "a"
    life = VoterContext(1, 0, make_context(VirtualClock()), host, Mock())
    proposing = Proposing(life, Proposal(CLUSTER, "a", Position(3, 50), Lineage(1)), choice, 0)
    proposing.advance(states | {"a": replace(states["a"], pledge=CLUSTER)}, 0)
    assert [call.args[0] for call in host.send.call_args_list] == list(asked)
