"""Founding a cluster (rules 50-54 and 56), with explicit times."""

from __future__ import annotations

import math

import pytest

from tests.simulation.clock import VirtualClock
from tests.unit.ledger.harness import make_context
from wampha.base.metrics import Counters
from wampha.ledger.disk.lineage import Lineage
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import Position, StoredData, cluster_id
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.ledger.founding.voter_reports import FRESH_PINGS
from wampha.ledger.founding.voter_states import Free
from wampha.ledger.frames import AnyFrame, Found, Go, Piece, State
from wampha.ledger.timing import Timing
from wampha.state.commands import Incarnation, Leave, Up
from wampha.state.machine import Machine
from wampha.state.snapshot import encode
from wampha.state.tables import Tables

CLUSTER, OTHER = cluster_id(1, 7), cluster_id(2, 8)
TIMING = Timing.of()
VOTERS = ("a", "b", "c")
FREE = State(life=2, recovering=True, cluster=None, uptime=1.0, pledge=None)


class Bench:
    """A voter that starts at time 100.0 with life id 1."""

    def __init__(self, name: str = "a", voters: tuple[str, ...] = VOTERS) -> None:
        self.sent: list[tuple[str, AnyFrame]] = []
        self.founded: list[tuple[int, float]] = []
        self.dropped = 0
        self.arriving: dict[str, int] = {}  # voter -> the size of its incomplete frame
        self.member = None
        context = make_context(VirtualClock(), name, voters)
        self.storage = Storage(None)
        self.bootstrap = Bootstrap(context, self, self.storage, life=1, now=100.0, leader_at=100.0)

    def send(self, voter: str, frame: AnyFrame) -> bool:
        self.sent.append((voter, frame))
        return True

    def on_founded(self, cluster: int, grants_from: float, data: object) -> None:
        self.founded.append((cluster, grants_from))

    def hears(self, voter: str) -> bool:
        return True

    def arriving_frame_bytes(self, voter: str) -> int:
        return self.arriving.get(voter, 0)

    def refusal_by(self, voter: str) -> None:
        """Return None: no voter refuses its link."""

    def drop_life(self) -> None:
        self.dropped += 1

    def tick(self, now: float, cluster: int | None = None, leaderless_s: float = math.inf) -> None:
        self.sent.clear()
        self.bootstrap.tick(cluster, leaderless_s, now)

    def taken(self, kind: type) -> list[tuple[str, AnyFrame]]:
        return [(voter, frame) for voter, frame in self.sent if isinstance(frame, kind)]


def pledged(cluster: int | None, life: int = 2, uptime: float = 1.0) -> State:
    return State(life, True, None, uptime, cluster)


def test_rule_50_a_voter_reports_its_state_to_the_others() -> None:
    bench = Bench("b")
    bench.tick(100.5)
    assert bench.sent == [(voter, State(1, True, None, 0.5, None)) for voter in ("a", "c")]


def test_rule_50_a_report_that_was_sent_before_a_link_came_up_is_repeated() -> None:
    bench = Bench()
    bench.bootstrap.on_vote_restored(CLUSTER, (1, 1.0), 101.0)
    bench.bootstrap._votes.latest.clear()  # as in a cluster whose voters have never restarted
    bench.tick(101.0, CLUSTER, 0.0)
    bench.bootstrap.on_link_up("b", 101.1)
    for voter in ("b", "c"):
        bench.bootstrap.on_state(voter, State(2, False, CLUSTER, 9.0, None), 101.1)
    bench.tick(101.2, CLUSTER, 0.0)
    assert [voter for voter, _ in bench.taken(State)] == ["b"]


def test_rule_51_the_smallest_name_proposes_when_all_voters_are_recovering() -> None:
    bench = Bench()
    bench.bootstrap.on_state("b", FREE, 101.0)
    bench.tick(101.0)
    assert not bench.taken(Found)
    bench.bootstrap.on_state("c", FREE, 101.0)
    bench.tick(101.1)
    assert [voter for voter, _ in bench.taken(Found)] == ["b", "c"]
    assert bench.taken(Found)[0][1] == Found(bench.bootstrap.pledge or 0, 2, (0, 0), bench.bootstrap.lineage)


@pytest.mark.parametrize(
    "other", [State(2, False, CLUSTER, 9.0, None), State(2, True, None, 9.0, CLUSTER)], ids=["has memory", "is pledged"]
)
def test_rule_51_no_proposal_if_a_voter_has_state_or_is_pledged(other: State) -> None:
    bench = Bench()
    bench.bootstrap.on_state("b", FREE, 101.0)
    bench.bootstrap.on_state("c", other, 101.0)
    bench.tick(101.0)
    assert bench.bootstrap.pledge is None


def test_rule_51_stale_states_and_states_from_lost_links_are_ignored() -> None:
    for lost in (True, False):
        bench = Bench()
        bench.bootstrap.on_state("b", FREE, 101.0)
        bench.bootstrap.on_state("c", FREE, 101.0)
        if lost:
            bench.bootstrap.on_link_lost("c")
        bench.tick(101.0 + (0 if lost else FRESH_PINGS * TIMING.ping_s + 0.1))
        assert bench.bootstrap.pledge is None


def test_rule_51_only_the_smallest_name_proposes() -> None:
    bench = Bench("b")
    for voter in ("a", "c"):
        bench.bootstrap.on_state(voter, FREE, 101.0)
    bench.tick(101.0)
    assert bench.bootstrap.pledge is None


def free(uptime: float) -> State:
    return State(life=2, recovering=True, cluster=5, uptime=uptime, pledge=None)


G = TIMING.grace_s
REMEMBERS = State(life=3, recovering=False, cluster=5, uptime=99.0, pledge=None)


@pytest.mark.parametrize(
    ("own", "others", "leaderless", "proposes"),
    [
        (G + 1, G + 1, G + 1, True),
        (G - 1, G + 1, G + 1, False),
        (G + 1, G - 1, G + 1, False),
        (G + 1, G + 1, G - 1, False),
    ],
    ids=["all waited", "it is young", "the other is young", "a leader was heard"],
)
def test_rule_51_a_majority_proposes_after_the_grace_period(
    own: float, others: float, leaderless: float, proposes: bool
) -> None:
    bench, now = Bench(), 100.0 + own
    bench.bootstrap.on_state("b", free(others), now)
    bench.bootstrap.on_state("c", REMEMBERS, now)
    bench.tick(now, 5, leaderless)
    assert bool(bench.taken(Found)) is (bench.bootstrap.pledge is not None) is proposes
    if proposes:
        assert [voter for voter, _ in bench.taken(Found)] == ["b"]


def test_rule_51_without_the_smallest_name_the_next_one_proposes() -> None:
    bench, now = Bench("b"), 101.0 + G
    bench.bootstrap.on_state("a", REMEMBERS, now)
    bench.bootstrap.on_state("c", free(G + 1), now)
    bench.tick(now)
    assert [voter for voter, _ in bench.taken(Found)] == ["c"]


def test_rule_51_a_minority_never_proposes() -> None:
    bench, now = Bench(voters=("a", "b", "c", "d", "e")), 200.0
    bench.bootstrap.on_state("b", free(99.0), now)
    for voter in ("c", "d"):
        bench.bootstrap.on_state(voter, REMEMBERS, now)
    bench.tick(now)
    assert bench.bootstrap.pledge is None


def test_rule_52_a_majority_does_not_ask_a_recently_started_voter() -> None:
    bench, now = Bench(voters=("a", "b", "c", "d", "e")), 200.0
    for voter, uptime in (("b", G + 1), ("c", G + 1), ("d", 1.0)):
        bench.bootstrap.on_state(voter, free(uptime), now)
    bench.tick(now)
    assert [voter for voter, _ in bench.taken(Found)] == ["b", "c"]


def a_member() -> Bench:
    """Return a voter that has joined cluster 7."""
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, 101.0)
    bench.bootstrap.on_go(Go(CLUSTER, 1, 0.0), 101.1)
    return bench


FOREIGN = State(life=4, recovering=False, cluster=OTHER, uptime=9.0, pledge=None)
FELLOW = State(life=4, recovering=False, cluster=CLUSTER, uptime=9.0, pledge=None)


@pytest.mark.parametrize(
    ("a", "c", "leaderless", "drops"),
    [
        (free(1.0), FOREIGN, G + 1, True),
        (free(1.0), free(1.0), G - 1, False),
        (free(1.1), free(1.1), 0.0, True),
        (free(1.0), FELLOW, G + 1, False),
        (free(1.0), None, G + 1, False),
    ],
    ids=["it can have no quorum", "a leader was heard", "a majority is free", "it can", "one may remember and is away"],
)
def test_rule_56_a_voter_resets_when_its_cluster_can_have_no_quorum(
    a: State, c: State | None, leaderless: float, drops: bool
) -> None:
    bench = a_member()
    bench.bootstrap.on_state("a", a, 200.0)
    if c:
        bench.bootstrap.on_state("c", c, 200.0)
    bench.tick(200.0, CLUSTER, leaderless)
    assert bool(bench.dropped) is drops


def test_rule_42_an_unpledged_voter_asks_to_vote_after_the_embargo() -> None:
    bench, later = Bench("b"), 100.1 + TIMING.embargo_s
    assert not bench.bootstrap.wants_open(99.9 + TIMING.embargo_s)
    assert bench.bootstrap.wants_open(later)
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, later)
    assert not bench.bootstrap.wants_open(later)


def test_rule_44_a_voter_whose_vote_was_restored_does_not_pledge() -> None:
    bench = Bench("b")
    bench.bootstrap.on_vote_restored(7, (1, 0.0), 0.0)
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, 110.0)
    assert bench.bootstrap.pledge is None
    assert not bench.bootstrap.wants_open(110.0)


def test_rule_52_a_pledge_is_exclusive() -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, 101.0)
    assert bench.sent == [("a", State(1, True, None, 1.0, CLUSTER))]
    bench.bootstrap.on_found("c", Found(OTHER, 1, lineage=Lineage()), None, 101.1)
    assert bench.bootstrap.pledge == CLUSTER
    bench.bootstrap.on_go(Go(OTHER, 1, 0.0), 101.2)
    assert not bench.founded


def test_rule_52_a_voter_does_not_pledge_to_a_cluster_that_it_has_joined() -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), CLUSTER, 101.0)
    bench.bootstrap.on_go(Go(CLUSTER, 1, 0.0), 101.1)
    assert (bench.bootstrap.pledge, bench.sent, bench.founded) == (None, [], [])


def test_rule_52_a_request_for_another_life_id_is_ignored() -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 99, lineage=Lineage()), None, 101.0)
    assert bench.bootstrap.pledge is None


def test_rule_52_a_pledge_without_go_times_out() -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, 101.0)
    bench.tick(101.0 + TIMING.pledge_s)
    assert not bench.dropped
    bench.tick(101.1 + TIMING.pledge_s)
    assert bench.dropped == 1


def test_rule_53_pledges_of_a_majority_found_the_cluster() -> None:
    bench = Bench()
    for voter in ("b", "c"):
        bench.bootstrap.on_state(voter, FREE, 101.0)
    bench.tick(101.0)
    cluster = bench.bootstrap.pledge
    assert cluster is not None
    bench.bootstrap.on_state("b", pledged(cluster), 101.1)
    bench.tick(101.1)
    assert [voter for voter, _ in bench.taken(Go)] == ["b"]
    assert bench.founded[0][0] == cluster
    assert not bench.bootstrap.recovering


def test_rule_53_a_late_pledge_is_answered_with_go() -> None:
    bench = Bench()
    for voter in ("b", "c"):
        bench.bootstrap.on_state(voter, FREE, 101.0)
    bench.tick(101.0)
    cluster = bench.bootstrap.pledge
    bench.bootstrap.on_state("b", pledged(cluster, uptime=1.1), 101.1)
    bench.tick(101.1)
    bench.sent.clear()
    bench.bootstrap.on_state("c", pledged(cluster, life=3), 101.3)
    [(voter, go)] = bench.sent
    assert (voter, go.cluster, go.life) == ("c", cluster, 3)
    assert go.hold == pytest.approx(TIMING.stretched_lease_s - 1.1 - 0.2)
    bench.bootstrap.on_state("c", pledged(999, life=4), 101.4)
    assert len(bench.sent) == 1


def test_rule_54_the_hold_depends_on_the_uptime_of_the_youngest_voter() -> None:
    bench = Bench()
    for voter in ("b", "c"):
        bench.bootstrap.on_state(voter, FREE, 101.0)
    bench.tick(101.0)
    bench.bootstrap.on_state("b", pledged(bench.bootstrap.pledge, uptime=0.4), 101.0)
    bench.tick(101.0)
    [(_, go)] = bench.taken(Go)
    assert go.hold == pytest.approx(TIMING.stretched_lease_s - 0.4)
    assert bench.founded[0][1] == pytest.approx(101.0 + go.hold)


def test_rule_54_a_follower_accepts_the_hold_up_to_one_lease_time() -> None:
    for hold, held in ((0.7, 0.7), (1e9, TIMING.stretched_lease_s)):
        bench = Bench("b")
        bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, 101.0)
        bench.bootstrap.on_go(Go(CLUSTER, 1, hold), 102.0)
        assert bench.founded == [(CLUSTER, 102.0 + held)]


def test_a_single_voter_founds_a_cluster_immediately() -> None:
    bench = Bench(voters=("a",))
    bench.tick(100.0)
    assert len(bench.founded) == 1


def test_a_founding_member_does_not_pledge_again() -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, lineage=Lineage()), None, 101.0)
    bench.bootstrap.on_go(Go(CLUSTER, 1, 0.0), 101.1)
    bench.bootstrap.on_go(Go(CLUSTER, 1, 0.0), 101.2)
    bench.bootstrap.on_found("c", Found(OTHER, 1, lineage=Lineage()), CLUSTER, 101.3)
    bench.tick(200.0)
    assert len(bench.founded) == 1
    assert (bench.bootstrap.pledge, bench.dropped) == (CLUSTER, 0)


@pytest.mark.parametrize(
    ("arriving", "lasts"), [({"a": 15 << 20}, True), ({"a": 100}, False), ({"c": 15 << 20}, False)]
)
def test_rule_65_a_pledge_lasts_while_a_large_piece_arrives(arriving: dict[str, int], lasts: bool) -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, (0, 0), Lineage()), None, 101.0)
    bench.arriving = arriving
    bench.tick(110.0)
    assert (bench.dropped == 0) is lasts
    bench.arriving = {}
    bench.tick(119.1)
    assert bench.dropped


@pytest.mark.limit("_PATIENCE_MAX_S")
@pytest.mark.parametrize(("advanced_s", "stall_s"), [(1.0, TIMING.pledge_s), (10.0, 10.0), (100.0, 30.0)])
def test_rule_52_a_founding_may_stall_for_as_long_as_it_has_advanced(advanced_s: float, stall_s: float) -> None:
    bench = Bench("b")
    bench.bootstrap.on_found("a", Found(CLUSTER, 1, (0, 0), Lineage()), None, 101.0)
    bench.arriving = {"a": 15 << 20}
    bench.tick(101.0 + advanced_s)
    bench.arriving = {}
    bench.tick(100.9 + advanced_s + stall_s)
    assert not bench.dropped
    bench.tick(101.1 + advanced_s + stall_s)
    assert bench.dropped


def test_rule_65_a_pledge_lasts_while_the_founder_repeats_the_pieces() -> None:
    bench, (header,) = Bench("b"), encode(Tables())
    bench.bootstrap.on_found("a", Found(OTHER, 1, (1, 5), Lineage()), None, 101.0)
    for now in range(101, 110):
        bench.bootstrap.on_initial_data("a", Piece(0, 0, 8, 0, header, None), now)
        bench.tick(now)
    assert not bench.dropped
    bench.bootstrap.on_state("c", FREE, 109.5)
    bench.tick(110 + TIMING.pledge_s)
    assert not bench.dropped
    bench.bootstrap.on_state("a", FREE, 110 + TIMING.pledge_s)  # it has restarted
    bench.tick(110 + TIMING.pledge_s)
    assert bench.dropped


@pytest.mark.parametrize(("excused", "proposes"), [(("d", "e"), True), (("e",), False)])
def test_rule_416_young_voters_propose_once_all_but_the_excused_ones_are_free(
    excused: tuple[str, ...], proposes: bool
) -> None:
    bench = Bench("a", tuple("abcde"))
    bench.bootstrap.on_state("b", State(2, True, None, 0.1, None, excused=excused), 101.0)
    bench.bootstrap.on_state("c", FREE, 101.0)
    bench.tick(101.0)
    assert bool(bench.taken(Found)) is proposes


@pytest.mark.parametrize(("uptime_s", "excused"), [(TIMING.grace_s - 0.1, ("c",)), (TIMING.grace_s + 0.1, ())])
def test_rule_416_an_excuse_ends_with_the_grace_period(uptime_s: float, excused: tuple[str, ...]) -> None:
    bench = Bench()
    bench.bootstrap.state = Free(excused=("c",))
    assert bench.bootstrap.voter_states(100.0 + uptime_s)["a"].excused == excused


def test_rule_417_a_snapshot_ends_the_record_of_clean_stops() -> None:
    machine = Machine(Counters())
    voter = Incarnation("c", 1)
    machine.execute(1, Up(voter, (), "", "", machine.reads))
    machine.execute(2, Leave(voter))
    assert machine.stopped_nodes() == {"c"}
    machine.restore(machine.snapshot())
    assert not machine.stopped_nodes()


@pytest.mark.parametrize(
    ("voter", "cluster", "stays"), [("b", CLUSTER, True), ("b", OTHER, False), ("c", CLUSTER, False)]
)
def test_rule_417_an_unexpected_vote_ends_the_proof(voter: str, cluster: int, stays: bool) -> None:
    bench = Bench()
    bench.storage.offer = StoredData(position=Position(1, 9))
    bench.storage.stopped_voters = {"c"}
    bench.bootstrap.on_state(voter, State(2, False, cluster, 9.0, None), 101.0)
    assert bool(bench.storage.stopped_voters) is stays
