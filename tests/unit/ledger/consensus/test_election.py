"""Pre-vote rounds (rules 40, 45)."""

from __future__ import annotations

from itertools import count

import pytest

from tests.unit.ledger.harness import Bench
from wampha.ledger.consensus.election import Election
from wampha.ledger.frames import PreVote, PreVoted, RequestVote
from wampha.ledger.timing import Timing

TIMING = Timing.of()


class Voter(Bench):
    """An engine together with its `Election`."""

    def __init__(self, name: str = "a", **options: object) -> None:
        super().__init__(name=name, **options)
        self.election = Election(self.context, self, self.engine, count(1))

    def miss_the_leader(self) -> None:
        """Let the longest election timeout pass."""
        self.time += TIMING.election_max_s + 0.01
        self.election.tick()


def test_a_voter_without_a_leader_sends_pre_votes_first() -> None:
    voter = Voter()
    voter.election.tick()
    assert voter.sent == []
    voter.miss_the_leader()
    assert voter.sent == [(peer, PreVote(1, 1, 0)) for peer in ("b", "c")]
    assert voter.engine.term == 0


def test_a_majority_starts_an_election_above_the_highest_reported_term() -> None:
    voter = Voter()
    voter.miss_the_leader()
    voter.election.on_pre_voted("b", PreVoted(1, 7))
    assert voter.engine.term == 8
    assert voter.taken(RequestVote) == [RequestVote(8, 1, 0)] * 2


def test_answers_from_old_rounds_from_observers_or_after_the_timeout_are_ignored() -> None:
    voter = Voter()
    voter.miss_the_leader()
    voter.miss_the_leader()
    voter.election.on_pre_voted("b", PreVoted(1, 0))
    voter.election.on_pre_voted("w", PreVoted(2, 0))
    voter.time += TIMING.election_min_s + 0.01
    voter.election.on_pre_voted("b", PreVoted(2, 0))
    assert voter.engine.term == 0


def test_rule_47_the_answer_of_a_far_voter_counts_after_the_next_round_has_begun() -> None:
    voter = Voter()
    voter.miss_the_leader()
    voter.time += TIMING.pre_vote_s[1] + 0.01
    voter.election.tick()
    assert voter.taken(PreVote)[-1].round == 2
    voter.election.on_pre_voted("b", PreVoted(1, 0))
    assert voter.engine.term == 1


def test_rule_47_an_answer_does_not_depose_the_candidate_that_this_voter_has_voted_for() -> None:
    voter = Voter()
    voter.miss_the_leader()
    voter.engine.received("b", RequestVote(1, 1, 0), False)
    voter.election.on_pre_voted("b", PreVoted(1, 1))
    assert voter.engine.term == 1


def test_a_voter_with_a_live_leader_grants_no_pre_vote() -> None:
    voter = Voter()
    voter.append(1, (1, 0))
    voter.taken(PreVoted)
    voter.election.on_pre_vote("c", PreVote(1, 9, 9))
    assert voter.sent == []
    voter.time += TIMING.election_min_s + 0.01
    voter.election.on_pre_vote("c", PreVote(1, 9, 9))
    assert voter.taken(PreVoted) == [PreVoted(1, 1)]


def test_a_voter_that_lost_its_link_to_the_leader_grants_at_once_and_asks_soon() -> None:
    voter = Voter()
    voter.append(1, (1, 0))
    voter.sent.clear()
    voter.engine.peer_down("b")
    voter.election.on_pre_vote("c", PreVote(1, 9, 9))
    assert voter.taken(PreVoted) == [PreVoted(1, 1)]
    voter.time += TIMING.pre_vote_s[1]
    voter.election.tick()
    assert voter.taken(PreVote)


@pytest.mark.parametrize(("theirs", "yes"), [((2, 2), True), ((1, 3), True), ((1, 2), False), ((0, 9), False)])
def test_a_candidate_with_an_outdated_log_gets_no_pre_vote(theirs: tuple[int, int], yes: bool) -> None:
    voter = Voter()
    voter.append(1, (1, 0), (2, 1), (3, 1))
    voter.engine.peer_down("b")
    voter.sent.clear()
    term, index = theirs
    voter.election.on_pre_vote("c", PreVote(1, index, term))
    assert bool(voter.taken(PreVoted)) is yes


def test_the_smaller_name_wins_when_two_voters_ask_at_once() -> None:
    first, second = Voter("a"), Voter("b")
    for voter in (first, second):
        voter.miss_the_leader()
        voter.sent.clear()
    first.election.on_pre_vote("b", PreVote(1, 1, 0))
    second.election.on_pre_vote("a", PreVote(1, 1, 0))
    assert first.sent == []
    assert second.sent == [("a", PreVoted(1, 0))]


def test_rule_45_granting_a_pre_vote_postpones_the_own_election() -> None:
    voter = Voter()
    voter.time += TIMING.election_max_s + 0.01
    voter.election.on_pre_vote("c", PreVote(1, 1, 0))
    voter.sent.clear()
    voter.election.tick()
    assert voter.sent == []
    voter.time += TIMING.pre_vote_s[1]
    voter.election.tick()
    assert voter.taken(PreVote)


def test_rule_40_a_recovering_voter_neither_asks_nor_answers() -> None:
    voter = Voter(recovering=True)
    voter.miss_the_leader()
    voter.election.on_pre_vote("c", PreVote(1, 9, 9))
    assert voter.sent == []


def test_observers_neither_ask_nor_answer_nor_are_answered() -> None:
    observer = Voter("w")
    observer.miss_the_leader()
    observer.election.on_pre_vote("c", PreVote(1, 9, 9))
    assert observer.sent == []
    voter = Voter()
    voter.election.on_pre_vote("w", PreVote(1, 9, 9))
    assert voter.sent == []
