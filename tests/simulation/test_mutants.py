"""Mutation test: each rule and repair that is switched off is noticed by a run that the product passes.

MUTANTS.md explains the mutants that no run detects.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

import pytest

from tests.simulation import test_cluster as cluster
from tests.simulation import test_restarts as restarts
from tests.simulation import witnesses
from tests.simulation.marks import RECORDED
from tests.simulation.mutants import MUTANTS, noticed
from tests.simulation.runs import MUTANT_SEEDS, run
from tests.simulation.world import World
from tests.support.core import Cluster
from tests.unit.ledger import test_early_commit as early_commit
from tests.unit.ledger.consensus import test_election as election
from tests.unit.ledger.consensus import test_engine as engine
from tests.unit.ledger.founding import test_bootstrap as bootstrap
from tests.unit.routing import test_cluster as routing
from tests.unit.routing.proposals import test_reconciler as rows
from tests.unit.routing.rpc import test_shared as shared
from tests.unit.transport import test_lease_gate as lease_gate
from wampha.ledger.timing import Timing

TIMING = Timing.of()
CONFLICT = "wamp.error.procedure_exists_with_different_invocation_policy"
Scene = Callable[[], object]


class ViolationError(BaseException):
    """An invariant does not hold. Nodes go on after any `Exception`."""


def end_at_first_violation(number: int) -> None:
    """The run of a seed, but not to its end when it is known that it will fail there."""

    def violated(sentence: str) -> None:
        raise ViolationError(sentence)

    def prepare(world: World) -> None:
        world.invariants.violated = violated  # type: ignore[method-assign]

    try:
        run(number, made=prepare)
    except ViolationError as violation:
        raise AssertionError(str(violation)) from violation


@cache
def seed(number: int) -> Scene:
    """The run of a seed; `test_random.py` shows that the product passes it."""
    assert number in MUTANT_SEEDS
    return partial(end_at_first_violation, number)


def on_cluster(test: Callable[[Cluster], object]) -> Scene:
    return lambda: test(Cluster("a", "b", "c"))


# Mutants for which no run of the simulation was found; why is said in MUTANTS.md.
ARGUED = {"55-quorate", "56-live"}

NOTICED: dict[str, Scene] = {
    "repair-known": witnesses.the_log_is_sent_again,
    "repair-next": witnesses.entries_are_sent_once,
    "repair-answer-term": witnesses.an_answer_to_a_former_term,
    "repair-tail": witnesses.a_deposed_leader_gets_a_snapshot,
    "repair-recovering": lambda: restarts.TestOpening().test_a_recovering_voter_does_not_count_for_the_quorum(),
    "repair-steps": witnesses.a_deposed_leader_with_a_long_log_of_its_own,
    "repair-compaction": witnesses.somebody_needs_a_snapshot,
    "repair-elections": lambda: cluster.TestPreVote().test_d14_a_node_that_sends_but_does_not_hear_deposes_nobody(),
    "1-cached": witnesses.a_client_comes_first_on_waking,
    "2-open-gate": lease_gate.test_nothing_resumes_without_a_lease_even_after_a_notification,
    "3-lease": on_cluster(routing.test_rule_3_a_suspended_node_delivers_no_invocation),
    "3-session": on_cluster(
        lambda nodes: routing.test_rule_3_another_session_registration_or_realm_is_not_called(nodes, {"callee": 7})
    ),
    "3-registered": on_cluster(routing.test_rule_3_nothing_is_invoked_before_registered),
    "3-table": on_cluster(routing.test_rule_3_nothing_is_invoked_if_the_table_shows_another_owner),
    "4-suspended": lambda: (
        cluster.TestMinority().test_rule_4_a_long_suspension_ends_the_incarnation_and_the_next_one_joins()
    ),
    "4-dead": witnesses.declared_dead_and_never_suspended_for_long,
    "5-order": lambda: cluster.TestLeaving().test_rule_5_a_clean_stop_hands_the_lease_back(),
    "10-probe": seed(0),
    "11-arrival": witnesses.every_echo_takes_long,
    "12-own-lease": witnesses.a_new_leader_is_cut_off_at_once,
    "12-start": witnesses.a_new_leader_cannot_commit_yet,
    "13-applied": witnesses.who_returns_hears_no_entries,
    "13-horizon": witnesses.a_deposed_leader_keeps_granting,
    "14-booking": seed(0),
    "15-arrival": witnesses.the_answer_to_a_ping_takes_long,
    "15-match": witnesses.an_old_answer_reaches_a_new_incarnation,
    "16-leader-lease": witnesses.the_old_leader_is_cut_off_and_replaced_at_once,
    "17-step-down": lambda: (
        cluster.TestMinority().test_an_isolated_leader_serves_no_longer_than_its_own_short_lease_and_steps_down()
    ),
    "18-long-wait": witnesses.the_leader_and_another_node_die,
    "20a-holders": seed(0),
    "20b-young": witnesses.a_holder_and_the_leader_vanish_together,
    "20b-short": witnesses.a_deposed_leader_keeps_granting,
    "20c-unwaited": witnesses.the_old_leader_is_cut_off_and_replaced_at_once,
    "20c-as-others": lambda: cluster.TestFailover().test_the_death_of_the_leader_is_over_within_a_second(),
    "21-falls": witnesses.the_former_leader_returns_without_what_was_claimed,
    "21-sent": lambda: cluster.TestProposals().test_a_command_of_a_follower_is_applied_everywhere_and_acknowledged(3),
    "22-claim": seed(0),
    "22-flight": lambda: rows.test_rule_22_a_row_is_not_confirmed_while_its_removal_is_in_flight(rows.Bench()),
    "22-lease": lambda: rows.test_rule_22_no_row_is_confirmed_while_the_node_does_not_serve(rows.Bench()),
    "24-due": witnesses.a_node_that_applies_nothing,
    "25-forgotten": witnesses.an_up_of_a_dead_incarnation_surfaces,
    "25-recovering": lambda: restarts.TestOpening().test_a_restarted_voter_serves_soon_and_votes_after_the_embargo(),
    "26-lease": seed(6),
    "26-silence": lambda: cluster.TestFailover().test_a_silent_node_is_removed_once_and_only_after_its_lease(),
    "26-still": lambda: cluster.TestMinority().test_rule_26_a_pause_of_all_nodes_declares_none_dead(1, 2),
    "26-young": witnesses.a_new_leader_finds_two_of_one_name,
    "26-term": witnesses.declared_dead_by_a_former_leader,
    "26-dying": witnesses.it_wakes_while_its_death_is_being_decided,
    "27-lock": witnesses.a_former_process_runs_on,
    "27-useless": lambda: restarts.TestCertificate().test_nobody_waits_for_a_predecessor_that_is_proven_dead(True),
    "28-rows": witnesses.rows_of_the_dead,
    "30-numbers": witnesses.an_old_removal_surfaces,
    "30-dead": witnesses.a_command_of_the_dead_surfaces,
    "31-one-flight": seed(0),
    "32-dirty": lambda: rows.test_rule_32_a_stale_removal_that_is_applied_late_has_no_effect(rows.Bench()),
    "32-installed": lambda: rows.test_rule_32_after_a_snapshot_every_row_is_proposed_again(rows.Bench()),
    "33-applied": lambda: rows.test_rule_33_an_own_row_that_nobody_wants_is_removed(rows.Bench()),
    "33-tick": seed(3),
    "34-single": seed(0),
    "35-order": lambda: shared.test_first_and_last_pick_one_callee_and_fail_over_to_the_next(
        shared.Place("bca"), "first", [0, 0, 1, 1]
    ),
    "35-policy": lambda: shared.test_conflicting_policies_are_refused_and_change_nothing(
        shared.Place("bca"), "roundrobin", "random", CONFLICT
    ),
    "36-once": shared.test_a_repeated_proposal_does_not_force_the_registration_again,
    "37-renewal": shared.test_a_renewal_in_flight_does_not_restore_a_revoked_callee,
    "37-revoked": shared.test_a_snapshot_does_not_restore_a_callee_revoked_while_its_node_was_paused,
    "38-cycle": lambda: shared.test_round_robin_cycles_in_log_order(shared.Place("bca")),
    "38-once": lambda: shared.test_random_tries_every_other_callee_before_it_gives_up(shared.Place("bca")),
    "38-lost": lambda: shared.test_a_call_that_is_not_repeatable_ends_with_outcome_unknown(shared.Place("bca")),
    "40-votes": election.test_rule_40_a_recovering_voter_neither_asks_nor_answers,
    "40-match": lambda: engine.TestAnswers().test_rule_40_a_restarted_peer_has_match_index_zero(),
    "41-answers": lambda: restarts.TestOpening().test_h1_answers_of_a_recovering_voter_let_an_old_leader_commit_nothing(
        True
    ),
    "41-pings": lambda: restarts.TestOpening().test_a_recovering_voter_does_not_count_for_the_quorum(),
    "42-embargo": lambda: restarts.TestOpening().test_a_restarted_voter_serves_soon_and_votes_after_the_embargo(),
    "43-quorum": lambda: (
        restarts.TestOpening().test_rule_43_a_vote_is_not_restored_while_the_leader_has_no_other_majority()
    ),
    "43-log": witnesses.opened_with_an_empty_log,
    "44-pledge": lambda: restarts.TestFounding().test_rule_44_a_pledged_voter_does_not_get_its_vote_restored(),
    "44-vote": witnesses.asked_for_another_vote_in_the_term_of_its_leader,
    "44-life": witnesses.a_former_life_is_opened,
    "44-term": witnesses.opened_by_the_leader_of_another_term,
    "45-late-vote": witnesses.a_vote_arrives_late,
    "45-postpone": election.test_rule_45_granting_a_pre_vote_postpones_the_own_election,
    "46-recovering": early_commit.test_the_copy_of_a_recovering_voter_commits_nothing,
    "46-majority": early_commit.test_with_five_voters_a_second_copy_commits_nothing,
    "50-told": seed(0),
    "51-grace": witnesses.a_majority_restarts,
    "51-leader": lambda: bootstrap.test_rule_51_a_majority_proposes_after_the_grace_period(
        TIMING.grace_s + 1, TIMING.grace_s + 1, TIMING.grace_s - 1, False
    ),
    "51-smallest": bootstrap.test_rule_51_only_the_smallest_name_proposes,
    "52-exclusive": bootstrap.test_rule_52_a_pledge_is_exclusive,
    "52-life": bootstrap.test_rule_52_a_request_for_another_life_id_is_ignored,
    "52-drop": lambda: cluster.TestFirstStart().test_rule_52_a_pledge_without_go_resets_the_voter(),
    "53-majority": witnesses.nobody_pledges,
    "53-late": bootstrap.test_rule_53_a_late_pledge_is_answered_with_go,
    "54-hold": lambda: (
        cluster.TestFirstStart().test_rule_54_nobody_serves_while_a_lease_of_an_older_cluster_might_run()
    ),
    "55-superseded": lambda: (
        cluster.TestSuperseded().test_the_observer_is_fenced_and_keeps_nothing_of_the_old_cluster()
    ),
    "56-lost": lambda: bootstrap.test_rule_56_a_voter_resets_when_its_cluster_can_have_no_quorum(
        bootstrap.free(1.0), bootstrap.FOREIGN, bootstrap.G + 1, True
    ),
    "57-safe": lambda: cluster.TestSuperseded().test_the_observer_is_fenced_and_keeps_nothing_of_the_old_cluster(),
    "57-incarnation": lambda: (
        restarts.TestFounding().test_h25_a_founder_keeps_nothing_of_the_cluster_that_it_followed()
    ),
    "k-drift": witnesses.clocks_that_differ_by_all_that_they_may,
    "clock-stands-still": witnesses.a_client_comes_first_on_waking,
}


def test_each_mutant_is_in_one_of_the_lists() -> None:
    assert NOTICED.keys() | ARGUED == MUTANTS.keys()
    assert not NOTICED.keys() & ARGUED


def test_the_document_explains_each_undetected_mutant() -> None:
    text = Path(__file__).with_name("MUTANTS.md").read_text()
    assert set(re.findall(r"^\* \*\*`([^`]+)`\*\*", text, re.MULTILINE)) == ARGUED


@pytest.mark.release
@RECORDED
@pytest.mark.logs_errors
@pytest.mark.parametrize("name", NOTICED)
def test_it_is_noticed(name: str) -> None:
    with MUTANTS[name]():
        assert noticed(NOTICED[name]), f"nobody notices that {name} is missing"


@RECORDED
@pytest.mark.parametrize("scene", {scene: None for scene in NOTICED.values() if not isinstance(scene, partial)})
def test_the_product_passes_the_same(scene: Scene) -> None:
    assert not noticed(scene)
