"""Restoring the vote of a restarted voter (rules 42-44), with explicit times."""

from __future__ import annotations

from tests.unit.ledger.harness import Bench
from wampha.ledger.consensus.voter_recovery import VoterRecoveries
from wampha.ledger.frames import Answer, Append, RequestVote, Vote


def asked(
    voter_recoveries: VoterRecoveries, life: int = 5, applied: int = 20, *, quorum_time: float, now: float
) -> int | None:
    return voter_recoveries.on_request("b", life, applied, last_index=20 + int(now), quorum_time=quorum_time, now=now)


def test_rule_43_a_majority_must_confirm_the_leader_after_the_request() -> None:
    voter_recoveries = VoterRecoveries()
    assert asked(voter_recoveries, applied=30, quorum_time=9.9, now=10.0) is None
    assert asked(voter_recoveries, applied=30, quorum_time=10.0, now=10.1) is None
    assert asked(voter_recoveries, applied=30, quorum_time=10.05, now=10.2) == 5


def test_rule_43_the_voter_must_have_applied_the_log_as_of_the_request() -> None:
    voter_recoveries = VoterRecoveries()
    assert asked(voter_recoveries, applied=20, quorum_time=9.9, now=10.0) is None
    assert asked(voter_recoveries, applied=29, quorum_time=11.0, now=12.0) is None
    assert asked(voter_recoveries, applied=30, quorum_time=13.0, now=14.0) == 5


def test_a_new_life_id_restarts_the_request() -> None:
    voter_recoveries = VoterRecoveries()
    asked(voter_recoveries, life=5, quorum_time=9.9, now=10.0)
    assert asked(voter_recoveries, life=6, applied=99, quorum_time=11.0, now=12.0) is None
    assert asked(voter_recoveries, life=6, applied=99, quorum_time=12.1, now=12.2) == 6


def test_rule_44_the_vote_of_the_current_term_goes_to_the_leader() -> None:
    bench = Bench(recovering=True)
    bench.append(3, (1, 0), (2, 3))
    bench.engine.restore_vote("b")
    assert bench.engine.may_vote
    bench.taken(Vote)
    bench.engine.received("c", RequestVote(3, 99, 3), False)
    assert not bench.taken(Vote)
    bench.engine.received("c", RequestVote(4, 99, 3), False)
    assert bench.taken(Vote) == [Vote(4)]


def test_answers_count_once_the_recovery_has_ended() -> None:
    bench = Bench()
    bench.elect()
    end = bench.engine.log_end[1]
    bench.engine.received("b", Answer(1, end + 1, False, True), True)
    bench.engine.tick()
    assert bench.engine.committed < end
    assert bench.taken(Append)
    bench.engine.received("b", Answer(1, end + 1, False, True), False)
    bench.engine.tick()
    assert bench.engine.committed == end
