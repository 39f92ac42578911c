"""The leader's lease book (rules 11-17, 20, 21, 26), with explicit times."""

from __future__ import annotations

import math

import pytest

from wampha.ledger.lease import LeaseBook
from wampha.ledger.timing import K, Timing
from wampha.state.commands import Incarnation
from wampha.state.tables import Tables

TIMING = Timing.of()
F, LS, D, G = TIMING.lease_s, TIMING.leader_lease_s, TIMING.silence_s, TIMING.granted_s
ME, B, C, W = Incarnation("a", 1), Incarnation("b", 2), Incarnation("c", 3), Incarnation("w", 4)
VOTERS = ("a", "b", "c")
START = 10  # index of the leader's first command


def tables(*up: Incarnation, previous: str = "") -> Tables:
    result = Tables()
    result.up = {node: index for index, node in enumerate(up, start=2)}
    result.previous_leader = previous
    return result


def a_book(
    now: float = 0.0, voters: tuple[str, ...] = VOTERS, start: int | None = START, held: float = -1.0
) -> LeaseBook:
    book = LeaseBook(timing=TIMING, name="a", voters=voters, term=3, now=now, grants_from=held)
    book.start = start
    return book


def an_old_book(now: float) -> LeaseBook:
    """Return the book of a leader whose predecessors' leases have all expired."""
    return a_book(now - K * F - 0.001)


class TestQuorum:
    def test_the_quorum_time_is_the_latest_time_echoed_by_a_majority(self) -> None:
        book = a_book(voters=("a", "b", "c", "d", "e"))
        book.record_echo("b", 3.0, 5.0)
        assert book.quorum_time(5.0) == -math.inf
        book.record_echo("c", 2.0, 5.0)
        assert book.quorum_time(5.0) == 2.0
        book.record_echo("d", 4.0, 5.0)
        assert book.quorum_time(5.0) == 3.0

    def test_an_older_echo_changes_nothing(self) -> None:
        book = a_book()
        book.record_echo("b", 3.0, 5.0)
        book.record_echo("b", 2.0, 5.0)
        assert book.quorum_time(5.0) == 3.0

    def test_observers_and_stamps_from_the_future_do_not_count(self) -> None:
        book = a_book()
        book.record_echo("w", 3.0, 5.0)
        book.record_echo("b", 6.0, 5.0)
        assert book.quorum_time(5.0) == -math.inf

    def test_a_single_voter_is_its_own_majority(self) -> None:
        assert a_book(voters=("a",)).quorum_time(5.0) == 5.0

    def test_rule_17_a_leader_steps_down_when_no_majority_echoed_for_a_lease(self) -> None:
        book = a_book(now=1.0)
        assert not book.must_step_down(1.0 + F)
        assert book.must_step_down(1.0 + F + 0.01)
        book.record_echo("b", 2.0, 2.1)
        assert not book.must_step_down(2.0 + F)
        assert book.must_step_down(2.0 + F + 0.01)


class TestGrants:
    def grant(self, book: LeaseBook, node: Incarnation, applied: int, table: Tables, now: float) -> float:
        book.record_ping(node, applied, now)
        return book.grant(node, applied, table, now, now)

    def test_rule_13_a_lease_ends_at_most_at_the_horizon_after_the_quorum_time(self) -> None:
        book = a_book()
        book.record_echo("b", 4.95, 5.0)
        assert self.grant(book, B, START, tables(ME, B), 5.0) == G
        assert self.grant(book, B, START, tables(ME, B), 4.95 + TIMING.horizon_s - 0.2) == pytest.approx(0.2)

    def test_rule_13_a_lease_counts_from_the_request(self) -> None:
        book = a_book()
        book.record_echo("b", 4.95, 5.0)
        book.record_ping(B, START, 5.0)
        assert book.grant(B, START, tables(ME, B), 5.1, 5.0) == G
        assert book.records[B].end == pytest.approx(5.0 + K * G)

    def test_a_lease_is_ample_while_more_than_half_is_left(self) -> None:
        book = a_book()
        assert not book.has_ample_lease(B, 5.0)
        book.record_echo("b", 5.0, 5.0)
        self.grant(book, B, START, tables(ME, B), 5.0)
        assert book.has_ample_lease(B, 5.1)
        assert not book.has_ample_lease(B, 5.0 + G)
        assert book.next_end(5.1) == book.records[B].end
        assert book.next_end(5.0 + F) == math.inf

    def test_rule_14_the_recorded_lease_includes_the_clock_margin(self) -> None:
        book = a_book()
        book.record_echo("b", 4.8, 5.0)
        left = self.grant(book, B, START, tables(ME, B), 5.0)
        assert book.records[B].end == pytest.approx(5.0 + K * left)

    def test_no_lease_without_a_quorum(self) -> None:
        book = a_book()
        assert self.grant(book, B, START, tables(ME, B), 5.0) == 0
        book.record_echo("b", 3.0, 5.0)
        assert self.grant(book, B, START, tables(ME, B), 3.0 + F) == 0

    def test_no_lease_for_a_node_that_has_not_joined(self) -> None:
        book = a_book()
        book.record_echo("b", 5.0, 5.0)
        assert self.grant(book, B, START, tables(ME), 5.0) == 0

    def test_h4_no_lease_for_a_node_behind_the_claim_or_the_start_of_the_term(self) -> None:
        book = a_book()
        book.record_echo("b", 5.0, 5.0)
        assert self.grant(book, B, START - 1, tables(ME, B), 5.0) == 0
        book.claim = START + 5
        assert self.grant(book, B, START + 4, tables(ME, B), 5.0) == 0
        assert self.grant(book, B, START + 5, tables(ME, B), 5.0) > 0

    def test_rule_13_the_claim_waits_for_a_node_that_lacks_only_the_claim(self) -> None:
        book, up = an_old_book(5.0), tables(ME, B)
        book.record_echo("b", 5.0, 5.0)
        book.advance(ME, START + 5, up, 5.0)
        assert self.grant(book, B, START + 4, up, 5.0) == 0
        assert not book.advance(ME, START + 9, up, 5.1)
        assert self.grant(book, B, START + 5, up, 5.2) > 0

    def test_rule_24_no_lease_for_a_node_that_lags_by_a_lease_time(self) -> None:
        """A stuck lease holder keeps the claim at its own index, so the claim alone would never exclude it."""
        book, up = an_old_book(0.0), tables(ME, B)
        lefts = {}
        for step in range(1, 60):
            now = round(step * TIMING.ping_s, 3)
            book.record_echo("b", now, now)
            lefts[now] = self.grant(book, B, START, up, now)
            book.advance(ME, START + 1, up, now)
        assert lefts[F - 0.1] > 0
        assert lefts[F + 0.2] == 0
        assert book.claim == START + 1
        assert self.grant(book, B, START + 1, up, 6.0) > 0

    def test_rule_12_no_lease_before_the_leaders_first_command_is_applied(self) -> None:
        book = a_book(start=None)
        book.record_echo("b", 5.0, 5.0)
        assert self.grant(book, B, 99, tables(ME, B), 5.0) == 0
        assert book.own_lease_end(5.0) == -math.inf

    def test_rule_54_no_lease_while_leases_of_an_older_cluster_may_run(self) -> None:
        book = a_book(held=6.0)
        book.record_echo("b", 6.0, 6.0)
        assert self.grant(book, B, START, tables(ME, B), 5.9) == 0
        assert book.own_lease_end(5.9) == -math.inf
        assert not book.advance(ME, START, tables(ME), 5.9)
        assert self.grant(book, B, START, tables(ME, B), 6.0) > 0

    def test_h16_no_lease_for_a_node_that_is_being_declared_dead(self) -> None:
        book = a_book()
        book.record_echo("b", 5.0, 5.0)
        book.dying.add(B)
        assert self.grant(book, B, START, tables(ME, B), 5.0) == 0

    def test_rule_16_the_leaders_own_lease_is_short(self) -> None:
        book = a_book()
        book.record_echo("b", 4.8, 5.0)
        assert book.own_lease_end(5.0) == 4.8 + LS


class TestClaims:
    def test_a_claim_waits_for_every_holder_of_a_lease(self) -> None:
        book = an_old_book(5.0)
        book.record_echo("b", 5.0, 5.0)
        table = tables(ME, B)
        book.record_ping(B, 20, 5.0)
        book.grant(B, 20, table, 5.0, 5.0)
        assert book.advance(ME, 30, table, 5.0)
        assert book.claim == 20
        assert not book.advance(ME, 40, table, 5.0 + G)
        assert book.advance(ME, 40, table, 5.0 + K * G + 0.001)
        assert book.claim == 40

    def test_h3_a_new_leader_waits_for_all_members(self) -> None:
        book = a_book(now=0.0)
        table = tables(ME, B, W)
        book.record_ping(B, 20, 0.1)
        assert not book.advance(ME, 20, table, K * TIMING.horizon_s - 0.01)
        book.record_ping(W, 15, 0.2)
        assert book.advance(ME, 20, table, 0.2)
        assert book.claim == 15
        assert a_book(now=0.0).advance(ME, 20, table, K * TIMING.horizon_s + 0.01)

    def test_the_previous_leader_is_waited_for_only_as_long_as_its_own_short_lease(self) -> None:
        table = tables(ME, B, previous="b")
        book = a_book(now=0.0)
        assert not book.advance(ME, 20, table, K * LS - 0.01)
        assert book.advance(ME, 20, table, K * LS + 0.01)

    def test_a_previous_leader_that_has_pinged_is_treated_like_any_node(self) -> None:
        table = tables(ME, B, previous="b")
        book = a_book(now=0.0)
        book.record_ping(B, 12, 0.1)
        assert book.advance(ME, 20, table, K * LS + 0.01)
        assert book.claim == 12

    def test_nodes_that_left_or_are_dying_do_not_hold_back_the_claim(self) -> None:
        book = an_old_book(5.0)
        book.record_echo("b", 5.0, 5.0)
        both = tables(ME, B, W)
        for node in (B, W):
            book.record_ping(node, 20, 5.0)
            book.grant(node, 20, both, 5.0, 5.0)
        book.dying.add(W)
        assert book.advance(ME, 30, tables(ME, W), 5.0)
        assert book.claim == 30

    def test_a_claim_never_falls_or_exceeds_the_applied_index(self) -> None:
        book = an_old_book(5.0)
        assert book.advance(ME, 30, tables(ME), 5.0)
        assert not book.advance(ME, 29, tables(ME), 5.0)
        assert book.claim == 30


class TestDeath:
    def test_h5_no_node_is_declared_dead_while_its_lease_may_run(self) -> None:
        book = an_old_book(5.0)
        book.record_echo("b", 5.0, 5.0)
        table = tables(ME, B, Incarnation("b", 9))
        book.record_ping(B, 20, 5.0)
        book.grant(B, 20, table, 5.0, 5.0)
        assert B not in book.mark_dying(ME, table, 5.0 + G, {})
        assert book.mark_dying(ME, table, 5.0 + K * G + 0.001, {}) == [B]

    def test_a_silent_node_is_declared_dead(self) -> None:
        book = an_old_book(5.0)
        book.record_ping(B, 20, 5.0)
        assert book.mark_dying(ME, tables(ME, B), 5.0 + D - 0.01, {}) == []
        assert book.mark_dying(ME, tables(ME, B), 5.0 + D, {}) == [B]
        assert B in book.dying

    @pytest.mark.parametrize("pinged", [True, False])
    def test_a_pause_of_the_leader_does_not_count_as_silence(self, pinged: bool) -> None:
        book = an_old_book(5.0)
        if pinged:
            book.record_ping(B, 20, book.since)
        woke = book.since + 60.0
        book.discount_pause(60.0, woke)
        assert book.mark_dying(ME, tables(ME, B), woke + D - 0.01, {}) == []
        assert book.mark_dying(ME, tables(ME, B), woke + D, {}) == [B]

    def test_silence_counts_from_a_ping_read_right_after_a_pause(self) -> None:
        """After a pause, the leader may read an old ping from the socket before its timers run."""
        book = an_old_book(5.0)
        woke = book.since + 60.0
        book.record_ping(B, 20, woke)
        book.discount_pause(60.0, woke)
        assert book.mark_dying(ME, tables(ME, B), woke + D, {}) == [B]

    def test_a_node_that_closed_its_link_is_dead_after_one_lease_time(self) -> None:
        book = an_old_book(5.0)
        book.record_ping(B, 20, 5.0)
        book.record_ping(C, 20, 5.0)
        assert book.mark_dying(ME, tables(ME, B, C), 5.0 + F - 0.01, {"b": 5.0}) == []
        assert book.mark_dying(ME, tables(ME, B, C), 5.0 + F, {"b": 5.0}) == [B]

    @pytest.mark.parametrize(("heard", "hung_up"), [(3.9, 5.0), (5.0, 5.6)])
    def test_a_partitioned_node_that_closed_its_link_gets_the_full_silence_timeout(
        self, heard: float, hung_up: float
    ) -> None:
        book = an_old_book(5.0)
        book.record_ping(B, 20, 5.0, heard)
        assert book.mark_dying(ME, tables(ME, B), 5.0 + D - 0.01, {"b": hung_up}) == []
        assert book.mark_dying(ME, tables(ME, B), 5.0 + D, {"b": hung_up}) == [B]

    def test_a_closed_link_does_not_shorten_a_running_lease(self) -> None:
        book = an_old_book(5.0)
        book.record_echo("b", 5.0, 5.0)
        book.record_ping(B, 20, 5.0)
        book.grant(B, 20, tables(ME, B), 5.0, 5.0)
        assert book.mark_dying(ME, tables(ME, B), 5.0 + K * G - 0.001, {"b": 0.0}) == []
        assert book.mark_dying(ME, tables(ME, B), 5.0 + K * G + 0.001, {"b": 0.0}) == [B]

    def test_a_newer_incarnation_makes_the_older_one_dead_immediately(self) -> None:
        book = an_old_book(5.0)
        younger = Incarnation("b", 9)
        book.record_ping(younger, 20, 5.0)
        assert book.mark_dying(ME, tables(ME, B, younger), 5.0, {}) == [B]

    def test_a_new_leader_declares_no_node_dead(self) -> None:
        book = a_book(now=0.0)
        assert book.mark_dying(ME, tables(ME, B, Incarnation("b", 9)), K * F, {}) == []
        assert book.mark_dying(ME, tables(ME, B, Incarnation("b", 9)), K * F + 0.01, {}) == [B]

    def test_no_node_is_declared_dead_before_the_leaders_first_command_is_applied(self) -> None:
        book = a_book(now=0.0, start=None)
        assert book.mark_dying(ME, tables(ME, B), 100.0, {}) == []

    def test_a_leader_never_declares_itself_dead(self) -> None:
        assert an_old_book(5.0).mark_dying(ME, tables(ME), 100.0, {}) == []


def test_rule_26_the_silence_of_a_new_member_counts_from_its_joining() -> None:
    book, up = a_book(0.0), tables(ME)
    up.up[B] = START + 1
    assert book.mark_dying(ME, up, 60.0, {}) == []
    assert book.mark_dying(ME, up, 60.0 + D - 0.1, {}) == []
    assert book.mark_dying(ME, up, 60.0 + D + 0.1, {}) == [B]


def test_only_silent_nodes_that_are_no_members_are_forgotten() -> None:
    book = an_old_book(0.0)
    for node in (B, C, W):
        book.record_ping(node, START, 0.0)
        book.record_echo(node.name, 0.0, 0.0)
    book.dying.update((B, W))
    book.forget_departed(tables(ME, B), D - 0.1)
    assert set(book.records) == {B, C, W}
    book.forget_departed(tables(ME, B), D + 0.1)
    assert set(book.records) == book.dying == {B}
    assert [book.echo(name) for name in "bcw"] == [0.0, 0.0, -math.inf]


def test_rule_470_the_own_limit_of_a_new_member_counts_from_its_joining() -> None:
    book, up = a_book(0.0), tables(ME)
    up.up[B] = START + 1
    for now, dead in [(60.0, []), (61.9, []), (62.1, [B])]:
        book.mark_silent(up, now, {B: 2})
        assert book.mark_dying(ME, up, now, {}) == dead


def test_rule_470_no_reported_limit_ends_the_wait_for_a_lease() -> None:
    book, up = an_old_book(5.0), tables(ME, B)
    book.record_echo("b", 5.0, 5.0)
    book.record_ping(B, START, 5.0)
    assert book.grant(B, START, up, 5.0, 5.0) == G
    book.mark_silent(up, 5.0 + G, {B: 0})
    assert not book.dying
    book.mark_silent(up, 5.0 + K * G + 0.001, {B: 0})
    assert book.dying == {B}
