"""The leader declares an exited member dead early, unless that would harm a client (protocol rules 461-464)."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import pytest

from tests.unit.ledger.harness import VOTERS, make_context
from wampha.ledger.exits import Exits
from wampha.ledger.lease import LeaseBook
from wampha.ledger.silence_limits import SilenceLimits
from wampha.ledger.timing import Timing
from wampha.names.workers import worker_name
from wampha.state.commands import Incarnation
from wampha.state.tables import Tables

TIMING: Final = Timing.of()
OWN: Final = Incarnation("a", 1)
OTHER: Final = Incarnation("b", 2)
SIBLING: Final = Incarnation("c", 3)
CRASHED: Final = Incarnation(worker_name("c", 2), 4)


class Leader:
    """A leader with all the evidence for the exit of `CRASHED`. It also plays its clock and its router."""

    def __init__(self, elected_at: float = 0.0) -> None:
        self.time = 100.0
        self.news = 0
        self.has_input = False
        self.has_calls = False
        self.subscriber = OWN  # the only member with a subscriber of the crashed one's testaments
        self.callee = OWN  # the only other member with a callee of its procedures
        self.hung_up: Final[dict[str, float]] = {}
        self.limits: Final = SilenceLimits()
        self.tables: Final = Tables()
        self.tables.up = dict.fromkeys((OWN, OTHER, SIBLING, CRASHED), 1)
        self.book: Final = LeaseBook(timing=TIMING, name="a", voters=VOTERS, term=1, now=elected_at, grants_from=0)
        self.book.start = 5
        self.context: Final = make_context(self)
        self.exits: Final = Exits(self.context, self, self._on_news)
        self.ping(CRASHED)
        self.ping(OTHER, CRASHED)
        self.ping(SIBLING, CRASHED)
        self.exits.on_unlinked(CRASHED)
        self.exits.on_exited(CRASHED)

    def ping(self, member: Incarnation, *ended: Incarnation) -> None:
        self.book.record_ping(member, 5, self.time, ended=[each.id for each in ended])

    def declare(self) -> list[Incarnation]:
        return self.exits.mark_dying(self.book, OWN, self.tables, self.hung_up, self.limits)

    def now(self) -> float:
        return self.time

    def has_input_from(self, _peer: Incarnation) -> bool:
        return self.has_input

    def would_fail_calls(self, _peer: Incarnation, _seconds: float) -> bool:
        return self.has_calls

    def would_miss_death(self, _peer: Incarnation, absent: Collection[Incarnation]) -> bool:
        return self.subscriber in absent

    def would_miss_calls(self, _peer: Incarnation, absent: Collection[Incarnation], _seconds: float) -> bool:
        return self.callee in absent

    def _on_news(self) -> None:
        self.news += 1


def test_an_exited_member_is_declared_dead_at_once_and_counted_once() -> None:
    leader = Leader()
    assert leader.declare() == [CRASHED]
    assert leader.declare() == [CRASHED]
    assert leader.book.dying == {CRASHED}
    assert leader.context.counters.values["early_deaths"] == 1


@pytest.mark.parametrize("renewed", ["on_unlinked", "on_exited"])
def test_a_handshake_withdraws_both_kinds_of_evidence_and_one_is_not_enough(renewed: str) -> None:
    leader = Leader()
    leader.exits.on_handshake(CRASHED)
    getattr(leader.exits, renewed)(CRASHED)
    assert leader.declare() == []


def test_each_change_of_the_evidence_is_reported() -> None:
    leader = Leader()
    leader.exits.on_handshake(OTHER)
    assert leader.news == 2
    leader.exits.on_handshake(CRASHED)
    assert leader.news == 3


def test_a_leader_declares_nothing_before_its_first_command() -> None:
    leader = Leader()
    leader.book.start = None
    assert leader.declare() == []


@pytest.mark.parametrize("need", ["has_input", "has_calls"])
def test_the_death_waits_while_this_node_needs_the_member(need: str) -> None:
    leader = Leader()
    setattr(leader, need, True)
    assert leader.exits.ended(leader.tables) == []
    assert leader.declare() == []
    setattr(leader, need, False)
    assert leader.declare() == [CRASHED]


def test_the_death_waits_for_each_member_that_has_not_exited_too() -> None:
    leader = Leader()
    leader.ping(SIBLING)
    leader.exits.on_unlinked(SIBLING)
    assert leader.declare() == []
    leader.exits.on_exited(SIBLING)
    assert leader.declare() == [CRASHED]


def test_the_death_waits_for_a_member_that_has_never_pinged() -> None:
    leader = Leader()
    leader.tables.up[Incarnation("new", 5)] = 6
    assert leader.declare() == []


@pytest.mark.parametrize("client", ["subscriber", "callee"])
@pytest.mark.parametrize("member", [SIBLING, OTHER], ids=["sibling", "unlinked"])
def test_a_crashed_workers_siblings_and_unlinked_members_count_as_absent(client: str, member: Incarnation) -> None:
    leader = Leader()
    leader.exits.on_unlinked(OTHER)
    setattr(leader, client, member)
    assert leader.declare() == []
    setattr(leader, client, OWN)
    assert leader.declare() == [], "the other clients get the usual time to fail over too"


def test_the_evidence_ends_with_the_membership() -> None:
    leader = Leader()
    leader.exits.on_unlinked(OTHER)
    leader.exits.on_exited(OTHER)
    del leader.tables.up[CRASHED]
    leader.exits.forget_departed(leader.tables)
    assert leader.exits.unlinked == leader.exits.proven == {OTHER}


@pytest.mark.parametrize(
    ("elected_at", "hung_up_at", "dead_after_s", "usual_s"),
    [
        pytest.param(0, None, None, TIMING.silence_s, id="silent"),
        pytest.param(0, None, 2, 2, id="own limit"),
        pytest.param(0, 100, None, TIMING.lease_s, id="hung up"),
        pytest.param(0, 101, None, TIMING.silence_s, id="partitioned before"),
        pytest.param(101, 100, None, 1 + TIMING.stretched_lease_s, id="new leader"),
    ],
)
def test_grace_periods_begin_at_the_usual_time_of_the_death(
    elected_at: float, hung_up_at: float | None, dead_after_s: float | None, usual_s: float
) -> None:
    leader = Leader(elected_at)
    if hung_up_at:
        leader.hung_up[CRASHED.name] = hung_up_at
    leader.limits.on_up(CRASHED)
    leader.limits.on_report(CRASHED.name, dead_after_s, leader.tables.up)
    leader.time += 1
    leader.declare()
    assert leader.exits.grace_delay_s() == pytest.approx(usual_s + TIMING.ping_s - 1)


def test_only_time_shortens_the_delay_of_grace_periods() -> None:
    leader = Leader()
    assert leader.exits.grace_delay_s() == 0
    leader.exits.delay_grace(3)
    leader.exits.delay_grace(1)
    assert leader.exits.grace_delay_s() == 3
    leader.time += 4
    assert leader.exits.grace_delay_s() == 0
