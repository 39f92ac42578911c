"""Decide when a voter may start an election: pre-vote and fast failover (protocol rules 40, 45, 47).

A node that can send but not receive must not raise the term and depose a healthy leader (defect D14). So a voter first
asks all others whether they would vote for it, and they agree only if they have no leader either. A pre-vote changes no
term. It can therefore start as soon as the connection to the leader breaks, and can be repeated quickly.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from wampha.ledger.consensus.engine import Engine
from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.frames import PreVote, PreVoted, TimeoutNow


class Election:
    """Runs the pre-vote rounds of this node and answers those of other voters."""

    def __init__(self, context: LedgerContext, sender: RaftSender, engine: Engine, rounds: Iterator[int]) -> None:
        self._name: Final = context.name
        self._voters: Final = context.voters
        self._timing: Final = context.timing
        self._now: Final = context.clock.now
        self._send: Final = sender.send_raft
        self._engine: Final = engine
        self._rounds: Final = rounds
        self._round = 0
        self._asked_at: dict[int, float] = {}  # round whose answers may still count -> its start
        self._term = 0  # of this node in those rounds
        self._granted: dict[str, int] = {}  # voter that agreed in this round -> its term

    def tick(self) -> None:
        engine = self._engine
        if not engine.election_due():
            return
        engine.postpone(*self._timing.pre_vote_s)
        self._round = next(self._rounds)
        now = self._now()
        earlier = self._asked_at if self._term == engine.term else {}
        self._asked_at = {each: at for each, at in earlier.items() if now - at < self._timing.election_min_s}
        self._asked_at[self._round] = now
        self._term = engine.term
        self._granted = {self._name: engine.term}
        log_term, log_index = engine.log_end
        for voter in self._voters:
            if voter != self._name:
                self._send(voter, PreVote(self._round, log_index, log_term))
        self._campaign_if_majority()

    def on_pre_vote(self, peer: str, request: PreVote) -> None:
        """Tell `peer` that this voter would vote for it, if this voter has no live leader and no newer log than `peer`.

        Otherwise send no reply. If both ask at once with equal logs, only the one whose name sorts last agrees.
        """
        engine = self._engine
        if peer not in self._voters or not engine.may_vote or engine.has_live_leader(self._timing.election_min_s):
            return
        theirs = (request.last_term, request.last_index)
        ours = engine.log_end
        if theirs < ours:
            return
        if theirs == ours and self._round_is_open() and self._name < peer:
            return  # both ask at once with equal logs, and the smaller name wins
        self._asked_at.clear()
        engine.postpone(*self._timing.pre_vote_s)  # rule 45: avoid a split vote
        self._send(peer, PreVoted(request.round, engine.term))

    def on_pre_voted(self, peer: str, answer: PreVoted) -> None:
        """Count an answer that is at most an election timeout old, even if a later round has begun (rule 47).

        It no longer counts once this node has entered another term or has heard a leader.
        """
        engine = self._engine
        within_s = self._timing.election_min_s
        is_recent = self._now() - self._asked_at.get(answer.round, -math.inf) < within_s
        if peer in self._voters and is_recent and engine.term == self._term and not engine.has_live_leader(within_s):
            self._granted[peer] = answer.term
            self._campaign_if_majority()

    def on_timeout_now(self, peer: str, request: TimeoutNow) -> None:
        """Start an election at once, without a pre-vote, because the leader asks this voter to take over."""
        engine = self._engine
        if request.term == engine.term and engine.leader == peer:
            self._asked_at.clear()
            engine.campaign(request.term)

    def _round_is_open(self) -> bool:
        return self._round in self._asked_at and self._now() - self._asked_at[self._round] < self._timing.pre_vote_s[1]

    def _campaign_if_majority(self) -> None:
        if 2 * sum(voter in self._granted for voter in self._voters) > len(self._voters):
            self._asked_at.clear()
            self._engine.campaign(max(self._granted.values()))
