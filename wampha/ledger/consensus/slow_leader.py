"""End the term of a leader that still sends heartbeats, but is too slow to grant leases (protocol rules 410-412).

The followers decide this. The leader cannot tell if they would be faster without it, and its own messages are late.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from wampha.ledger.consensus.engine import Engine
from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.frames import PreVote, PreVoted, RequestVote
from wampha.limits import KIB
from wampha.system.logger import Logger

RESTRAINT_S: Final = 300.0  # a voter remembers a replacement for this time (rule 412)
LOG_BYTES_MAX: Final = 32 * KIB  # more entries can fill a narrow link, and would delay any leader


@dataclass
class _Poll:
    """A request that the other voters confirm that the leader is late, with their answers."""

    round: int
    asked_at: float
    agreed: set[str]  # the voters that have agreed promptly, and this one
    log_index: int  # of this voter's last entry at that time


@dataclass
class _Evidence:
    """The result of a series of polls."""

    served_at: float  # when this voter last had a lease, or the start of the series
    support_s: float = 0.0  # the duration of the polls to which a majority agreed, minus that of the others
    log_bytes: int = 0  # of the entries that arrived meanwhile


class SlowLeader:
    """Watches the leader's replies on one voter, and polls the other voters while its leases come too late."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(self, context: LedgerContext, sender: RaftSender, engine: Engine, rounds: Iterator[int]) -> None:
        """Start to watch. Polls use the frames of pre-votes, so both take their numbers from `rounds`."""
        self._name: Final = context.name
        self._voters: Final = context.voters
        self._timing: Final = context.timing
        self._counters: Final = context.counters
        self._now: Final = context.clock.now
        self._send: Final = sender.send_raft
        self._engine: Final = engine
        self._rounds: Final = rounds
        self.is_suspected = False  # `tick` has work, so the node must not idle
        self._replacements: list[float] = []  # the times of the recent ones
        self._term = 0  # the attributes below describe this term's leader
        self._reply_due_at = math.inf
        self._late_at = -math.inf  # when a reply was last overdue
        self._failed_at = -math.inf  # when a reply was last overdue while this node had no lease
        self._poll: _Poll | None = None
        self._evidence = _Evidence(served_at=-math.inf)

    def on_reply(self, answered_at: float, lease_end: float, now: float) -> None:
        """Note a reply before it extends the lease. Without any delay, it would have arrived at `answered_at`."""
        self._watch(lease_end, now)
        self._reply_due_at = answered_at + self._timing.reply_s

    def tick(self, lease_end: float, now: float) -> None:
        """Poll the other voters while the leader fails, and end its term once a majority has agreed for long enough."""
        self._watch(lease_end, now)
        if not self.is_suspected:
            return
        if now < lease_end:
            self._evidence.served_at = now
            if self._has_replaced_many(now):
                self._failed_at = -math.inf
        if now - self._failed_at > self._timing.election_min_s or not self._follows():
            self.is_suspected = False
            self._poll = None
            return
        poll = self._poll
        if poll is None:
            self._evidence = _Evidence(served_at=now)
            self._ask(now)
        elif now - poll.asked_at >= self._timing.poll_s:
            self._count(poll, now)
            support_at_last_failure_s = self._evidence.support_s - (now - self._failed_at)
            if support_at_last_failure_s >= self._timing.slow_leader_s:
                self._end_term()
            else:
                self._ask(now)

    def on_poll(self, peer: str, poll: PreVote) -> None:
        """Agree if this voter's leader was late a moment ago, or is gone. Otherwise send no answer."""
        engine = self._engine
        if peer not in self._voters or not engine.may_vote:
            return
        within_s = self._timing.election_min_s
        if engine.is_leader:  # if its term ends, its longer log must not let it win again
            engine.postpone(self._timing.election_max_s, self._timing.election_max_s)
        elif self._now() - self._late_at < within_s or not engine.has_live_leader(within_s):
            self._send(peer, PreVoted(poll.round, engine.term))

    def on_answer(self, peer: str, answer: PreVoted) -> None:
        """Count a prompt agreement. A slow one shows that the two voters would do no better than the leader."""
        poll = self._poll
        if poll is None or (answer.round, answer.term) != (poll.round, self._term):
            return
        if self._now() - poll.asked_at < self._timing.poll_s:
            poll.agreed.add(peer)

    def on_end_of_term(self, peer: str, request: RequestVote) -> None:
        """Leave the leader's term, because a voter has sent a vote request for an empty log (rules 47, 411)."""
        term = self._engine.term
        has_followed = self._follows()
        self._engine.received(peer, request, recovering=False)
        if self._engine.term > term:
            self._on_term_ended(has_followed=has_followed)

    def _on_term_ended(self, *, has_followed: bool) -> None:
        now = self._now()
        self._replacements = [*self._recent_replacements(now), now]
        if has_followed:
            self._engine.postpone(*self._timing.failover_s, at_most=True)

    def _follows(self) -> bool:
        engine = self._engine
        return engine.may_vote and engine.leader not in (None, self._name)

    def _watch(self, lease_end: float, now: float) -> None:
        if self._term != self._engine.term:
            self._term = self._engine.term
            self._reply_due_at = now + self._timing.reply_s
            self._late_at = -math.inf
            self._failed_at = -math.inf
            self._poll = None
        elif now > self._reply_due_at:
            self._late_at = now
            if now > lease_end:
                self._failed_at = now
                self.is_suspected = True

    def _count(self, poll: _Poll, now: float) -> None:
        """Add a finished poll to the evidence. Start over if the log itself may cause the delay (rule 412)."""
        evidence = self._evidence
        lasted_s = now - poll.asked_at
        was_paused = lasted_s > 2 * self._timing.poll_s
        has_majority = 2 * len(poll.agreed.intersection(self._voters)) > len(self._voters)
        if has_majority and not was_paused:
            evidence.support_s += lasted_s
        else:
            evidence.support_s = max(0.0, evidence.support_s - lasted_s)
        evidence.log_bytes += self._engine.log_bytes_after(poll.log_index)
        can_wait = now - evidence.served_at < self._timing.suspended_s / 2  # the clients must not be disconnected
        if evidence.log_bytes > LOG_BYTES_MAX and can_wait:
            self._evidence = _Evidence(evidence.served_at)

    def _has_replaced_many(self, now: float) -> bool:
        """Return True if more leaders were replaced than a slow minority explains, so the load is the likely cause."""
        return 2 * len(self._recent_replacements(now)) > len(self._voters)

    def _recent_replacements(self, now: float) -> list[float]:
        return [at for at in self._replacements if now - at < RESTRAINT_S]

    def _ask(self, now: float) -> None:
        self._poll = _Poll(next(self._rounds), now, {self._name}, self._engine.log_end[1])
        self._send_to_voters(PreVote(self._poll.round, last_index=0, last_term=0))

    def _end_term(self) -> None:
        """Move all voters to a new term without a candidate. Their logs then stop growing, and the longest can win."""
        engine = self._engine
        self._log.warn(
            "the leader {leader} answers too slowly to grant leases, so the voters elect another; "
            "check that node's network and CPU",
            leader=engine.leader,
        )
        self._counters.add("slow_leaders_replaced")
        self._poll = None
        engine.end_term()
        self._send_to_voters(RequestVote(engine.term, last_index=0, last_term=0))
        self._on_term_ended(has_followed=True)

    def _send_to_voters(self, body: PreVote | RequestVote) -> None:
        for voter in self._voters:
            if voter != self._name:
                self._send(voter, body)
