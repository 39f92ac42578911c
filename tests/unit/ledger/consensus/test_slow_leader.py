"""A voter ends a slow leader's term only if a majority agrees promptly and for long enough (rules 410-412)."""

from __future__ import annotations

import pytest

from tests.unit.ledger.harness import make_context
from wampha.ledger.frames import Append, PreVote, PreVoted, RaftBody, Reply, RequestVote, Vote
from wampha.ledger.member import RaftMember
from wampha.ledger.timing import Timing
from wampha.state.commands import Incarnation
from wampha.state.machine import Machine

TIMING = Timing.of()
ME = Incarnation("a", 1)
POLL = PreVote(7, last_index=0, last_term=0)
END_OF_TERM = RequestVote(2, last_index=0, last_term=0)


class Voter:
    """The voter a with a manual clock. It follows b in term 1. Each letter of a string of nodes is a name."""

    def __init__(self, voters: str = "abc", *, recovering: bool = False) -> None:
        self.time = 100.0
        self.sent: list[tuple[str, RaftBody]] = []
        self._answers: list[tuple[float, str, PreVoted]] = []  # (time of arrival, sender, answer)
        self.agreeing = "c"
        self.answer_delay_s = 0.0
        self.answer_term = 1
        self.entry_bytes = 0  # in each message of the leader
        context = make_context(self, "a", tuple(voters))
        self.member = RaftMember(
            context, self, Machine(context.counters), cluster=1, recovering=recovering, grants_from=0.0
        )
        self.engine = self.member.engine
        for peer in voters[1:]:
            self.engine.peer_up(peer)
        self.follow(0.1, round_trip_s=0.0)

    def now(self) -> float:
        self.time += 1e-6  # the library's loops need a clock that advances
        return self.time

    def send_raft(self, peer: str, body: RaftBody) -> bool:
        self.sent.append((peer, body))
        if isinstance(body, PreVote) and peer == "b":  # once for each poll
            for name in self.agreeing:
                self._answers.append((self.time + self.answer_delay_s, name, PreVoted(body.round, self.answer_term)))
        return True

    def receivers_of(self, message: RaftBody) -> list[str]:
        return [peer for peer, body in self.sent if body == message]

    def receive(self, peer: str, body: RaftBody) -> None:
        self.member.received(peer, body, recovering=False)

    def follow(
        self, seconds: float, *, round_trip_s: float, held_s: float = 0.0, lease_s: float = TIMING.granted_s
    ) -> None:
        """Deliver a heartbeat, a reply and the due answers before each tick. Stop early if the term ends."""
        for _ in range(round(seconds / TIMING.tick_s)):
            self.time += TIMING.tick_s
            self._deliver_append()
            self._deliver_reply(round_trip_s, held_s, lease_s)
            while self._answers and self._answers[0][0] <= self.time:
                _, peer, answer = self._answers.pop(0)
                self.receive(peer, answer)
            self.member.slow_leader.tick(self.member.lease_end, self.time)
            if self.engine.term > 1:
                return

    def _deliver_append(self) -> None:
        term, index = self.engine.log_end
        entries = ((bytes(self.entry_bytes), index + 1, 1),) if self.entry_bytes else ()
        self.receive("b", Append(1, 1, index, term, entries))

    def _deliver_reply(self, round_trip_s: float, held_s: float, lease_s: float) -> None:
        reply = Reply(
            cluster=1,
            term=1,
            incarnation=ME.id,
            sent=self.time - round_trip_s - held_s,
            left=lease_s,
            stamp=self.time,
            claim=0,
            dead=False,
            opens=None,
            quorate=True,
            held=held_s,
        )
        self.member.on_reply(reply, ME)

    def agrees(self) -> bool:
        self.sent.clear()
        self.receive("c", POLL)
        return self.sent == [("c", PreVoted(POLL.round, self.engine.term))]


def test_a_voter_ends_the_term_and_starts_a_fast_failover() -> None:
    voter = Voter()
    voter.follow(3, round_trip_s=1)
    assert (voter.engine.term, voter.engine.leader) == (2, None)
    assert voter.receivers_of(END_OF_TERM) == ["b", "c"]
    voter.time += TIMING.failover_s[1]
    assert voter.engine.election_due()


def test_another_follower_leaves_the_term_and_keeps_its_vote() -> None:
    voter = Voter()
    voter.receive("c", END_OF_TERM)
    voter.time += TIMING.failover_s[1]
    assert voter.engine.election_due()
    voter.receive("b", RequestVote(2, last_index=1, last_term=0))
    assert voter.receivers_of(Vote(2)) == ["b"]


@pytest.mark.parametrize(
    ("voters", "agreeing", "term"),
    [("ab", "", 1), ("abc", "x", 1), ("abcd", "c", 1), ("abcd", "cd", 2), ("abcde", "cc", 1), ("abcde", "cd", 2)],
)
def test_more_than_half_of_the_voters_must_agree(voters: str, agreeing: str, term: int) -> None:
    voter = Voter(voters)
    voter.agreeing = agreeing
    voter.follow(3, round_trip_s=1)
    assert voter.engine.term == term


@pytest.mark.parametrize("delay_s", [0.14, 0.19], ids=["before the next poll", "during the next poll"])
def test_a_late_agreement_does_not_count(delay_s: float) -> None:
    voter = Voter()
    voter.answer_delay_s = delay_s
    voter.follow(3, round_trip_s=1)
    assert voter.engine.term == 1


def test_an_agreement_from_another_term_does_not_count() -> None:
    voter = Voter()
    voter.answer_term = 0
    voter.follow(3, round_trip_s=1)
    assert voter.engine.term == 1


def test_a_pause_of_the_voter_does_not_count_against_the_leader() -> None:
    voter = Voter()
    voter.follow(0.95, round_trip_s=1)
    voter.time += 2
    voter.follow(0.3, round_trip_s=1)
    assert voter.engine.term == 1


@pytest.mark.parametrize(("round_trip_s", "lease_s"), [(0.4, 0.7), (0.0, 0.0)], ids=["late leases", "prompt refusals"])
def test_a_leader_fails_only_if_it_is_late_and_the_lease_has_ended(round_trip_s: float, lease_s: float) -> None:
    voter = Voter()
    voter.follow(3, round_trip_s=round_trip_s, lease_s=lease_s)
    assert voter.engine.term == 1


@pytest.mark.parametrize(("round_trip_s", "held_s", "is_late"), [(0.4, 0.0, True), (0.25, 0.15, False)])
def test_the_time_for_which_the_leader_postponed_a_reply_is_no_delay(
    round_trip_s: float, held_s: float, is_late: bool
) -> None:
    voter = Voter()
    voter.follow(1, round_trip_s=round_trip_s, held_s=held_s)
    assert voter.agrees() == is_late


def test_a_voter_may_idle_again_after_the_leader_has_recovered() -> None:
    voter = Voter()
    voter.follow(1, round_trip_s=1)
    assert voter.member.slow_leader.is_suspected
    voter.follow(2, round_trip_s=0)
    assert not voter.member.slow_leader.is_suspected
    assert not voter.agrees()


def test_a_voter_agrees_if_its_leader_is_gone() -> None:
    voter = Voter()
    voter.engine.peer_down("b")
    assert voter.agrees()


def test_a_recovering_voter_neither_ends_the_term_nor_agrees() -> None:
    voter = Voter(recovering=True)
    voter.follow(3, round_trip_s=1)
    assert voter.engine.term == 1
    assert not voter.agrees()


def test_a_replaced_leader_lets_the_others_stand_for_election_first() -> None:
    voter = Voter()
    voter.engine.campaign(1)
    voter.receive("b", Vote(2))
    voter.time += 10
    assert not voter.agrees()
    voter.receive("c", RequestVote(3, last_index=0, last_term=0))
    voter.time += TIMING.election_max_s - 0.01
    assert not voter.engine.election_due()
    voter.time += 0.02
    assert voter.engine.election_due()


@pytest.mark.limit("LOG_BYTES_MAX")
@pytest.mark.parametrize(("entry_bytes", "term"), [(1000, 2), (2500, 1)])
def test_a_leader_stays_longer_while_its_log_may_be_filling_the_link(entry_bytes: int, term: int) -> None:
    voter = Voter()
    voter.entry_bytes = entry_bytes
    voter.follow(2.5, round_trip_s=1)
    assert voter.engine.term == term
    voter.follow(1.5, round_trip_s=1)
    assert voter.engine.term == 2


@pytest.mark.parametrize(("prompt_s", "busy_s", "term"), [(0.6, 0.15, 2), (0.3, 0.45, 1)])
def test_most_polls_must_succeed(prompt_s: float, busy_s: float, term: int) -> None:
    voter = Voter()
    for _ in range(8):
        voter.agreeing = "c"
        voter.follow(prompt_s, round_trip_s=1)
        voter.agreeing = ""
        voter.follow(busy_s, round_trip_s=1)
    assert voter.engine.term == term


def test_a_leader_with_a_busy_log_stays_while_its_leases_only_have_gaps() -> None:
    voter = Voter()
    voter.entry_bytes = 2500
    for _ in range(10):
        voter.follow(0.5, round_trip_s=1)
        voter.follow(0.05, round_trip_s=0.6)
    assert voter.engine.term == 1
