"""Found a new cluster, and detect a cluster that has lost its quorum forever (protocol rules 50-54, 56).

A voter is *recovering* while it has no Raft state. Recovering voters found a cluster by pledging themselves to it, and
each may pledge once per Raft state. If all voters are recovering, as at the first start, they found it immediately.

If a majority has lost its state, the old cluster can never commit again. That majority founds a new cluster after a
grace period. The voters that remember the old cluster detect this too, and discard their state as if they had crashed.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.ledger.context import LedgerContext
from wampha.ledger.frames import AnyFrame, Found, Go, State

FRESH_PINGS: Final = 10  # a state report is valid for this many ping periods


class BootstrapHost(Protocol):
    def send(self, peer: str, frame: AnyFrame) -> bool: ...

    def on_founded(self, cluster: int, held_until: float) -> None:
        """Enter the new cluster. Called once, when this voter becomes a founding member."""

    def drop_life(self) -> None:
        """Discard all Raft state, as a crash would."""


class Bootstrap:
    """A voter's part in founding a cluster. The voter creates a new one whenever it discards its Raft state."""

    def __init__(self, context: LedgerContext, host: BootstrapHost, *, life: int, now: float) -> None:
        self._name: Final = context.name
        self._voters: Final = context.voters
        self._timing: Final = context.timing
        self._rng: Final = context.rng
        self._host: Final = host
        self._life: Final = life
        self._started_at: Final = now
        self._received_states: Final[
            dict[str, tuple[State, float]]
        ] = {}  # voter -> its last state, and when that arrived
        self._sent_states: Final[dict[str, State]] = {}  # the state last sent to each voter over its current link
        self._pledged_at = now
        self._founder = False
        self._min_uptime = 0.0  # the founder asks only voters with at least this uptime
        self._held_until = 0.0
        self.pledge: int | None = None
        self.recovering = True
        self.settled = False  # all voters are in one cluster and have reported that to each other

    def tick(self, cluster: int | None, leaderless_s: float, now: float) -> None:
        """Send this voter's `State` to voters that need it, then found or abandon a cluster if due (protocol rule 50).

        Call this once per ping period. `leaderless_s` is the time since this voter last heard from a leader.
        """
        state = self._state(cluster, now)
        outdated = [voter for voter in self._voters if voter != self._name and not self._is_in_sync(voter, state)]
        self.settled = not outdated
        for voter in outdated:
            if self._host.send(voter, state):
                self._sent_states[voter] = state
        if not self.recovering:
            if leaderless_s > self._timing.grace_s and self._quorum_is_lost(cluster, now):
                self._host.drop_life()  # rule 56
            return
        if self.pledge is None and self._may_propose(leaderless_s, now):
            self.pledge, self._pledged_at, self._founder = self._rng.getrandbits(63), now, True
        if self._founder:
            self._propose(now)
        if self.recovering and self.pledge is not None and now - self._pledged_at > self._timing.pledge_s:
            self._host.drop_life()  # rule 52: this is equivalent to a crash, which is always safe

    def on_state(self, voter: str, state: State, now: float) -> None:
        """Record another voter's `State`. As a cluster's founder, tell a late co-founder to join (protocol rule 53)."""
        self._received_states[voter] = (state, now)
        if self._founder and not self.recovering and state.recovering and state.pledge == self.pledge:
            self._host.send(voter, Go(state.pledge or 0, state.life, max(0.0, self._held_until - now)))

    def _is_in_sync(self, voter: str, state: State) -> bool:
        """Return True if this voter and `voter` have told each other that they may vote in the same cluster."""
        sent, (theirs, _) = self._sent_states.get(voter), self._received_states.get(voter, (None, 0.0))
        if sent is None or theirs is None or sent.recovering or state.recovering or theirs.recovering:
            return False
        return sent.cluster == state.cluster == theirs.cluster

    def on_link_lost(self, voter: str) -> None:
        """Forget the `State` frames exchanged with a voter whose link went down, because they may be outdated."""
        self._received_states.pop(voter, None)
        self._sent_states.pop(voter, None)
        self.settled = False  # both sides send their state again on the next link

    def on_found(self, voter: str, found: Found, cluster: int | None, now: float) -> None:
        """Promise to join the first new cluster that is proposed, and no other with this Raft state (protocol rule 52).

        Ignore a request that was meant for this voter's earlier Raft state, or that proposes its current `cluster`.
        """
        if self.recovering and self.pledge is None and found.life == self._life and found.cluster != cluster:
            self.pledge, self._pledged_at = found.cluster, now
            self._host.send(voter, self._state(cluster, now))

    def on_go(self, go: Go, now: float) -> None:
        """Join the new cluster that this voter promised to found, now that a majority agrees (protocol rule 53)."""
        if self.recovering and self.pledge == go.cluster and go.life == self._life:
            self._join(now + min(max(0.0, go.hold), self._timing.stretched_lease_s))

    def wants_open(self, now: float) -> bool:
        """Return True if this recovering voter should ask the leader to restore its vote (protocol rule 42).

        It must not have promised to found a cluster, and any vote from before it lost its state must have expired.
        """
        return self.recovering and self.pledge is None and now - self._started_at > self._timing.embargo_s

    def on_vote_restored(self) -> None:
        """End the recovery, because the leader allows this voter to vote again (protocol rule 44)."""
        self.recovering = False

    def _may_propose(self, leaderless_s: float, now: float) -> bool:
        """Return True if this voter should propose a new cluster (protocol rule 51).

        It must have the smallest name among the recovering, unpledged voters. These must be either all voters, or a
        majority that has waited the whole grace period for a leader and for the other voters.
        """
        uptimes = {voter: state.uptime for voter, state in self._fresh_states(now).items() if _is_unpledged(state)}
        uptimes[self._name] = now - self._started_at
        if len(uptimes) == len(self._voters):
            self._min_uptime = 0.0
            return self._name == min(uptimes)
        grace = self._min_uptime = self._timing.grace_s
        old_enough = [voter for voter, uptime in uptimes.items() if uptime > grace]
        return leaderless_s > grace and 2 * len(old_enough) > len(self._voters) and self._name == min(old_enough)

    def _quorum_is_lost(self, cluster: int | None, now: float) -> bool:
        """Return True if so many voters lost their state or changed cluster that no majority is left (rule 56)."""
        gone = sum(state.recovering or state.cluster != cluster for state in self._fresh_states(now).values())
        return 2 * (len(self._voters) - gone) <= len(self._voters)

    def _propose(self, now: float) -> None:
        assert self.pledge is not None
        states = self._fresh_states(now)
        pledged = {voter: state for voter, state in states.items() if state.recovering and state.pledge == self.pledge}
        if 2 * (len(pledged) + 1) <= len(self._voters):
            for voter, state in states.items():
                if _is_unpledged(state) and state.uptime >= self._min_uptime:
                    self._host.send(voter, Found(self.pledge, state.life))
            return
        # Rule 54: an observer may still hold a lease from the previous cluster. Grant none until it has expired.
        youngest = min([now - self._started_at, *(state.uptime for state in pledged.values())])
        hold = max(0.0, self._timing.stretched_lease_s - youngest)
        self._held_until = now + hold
        for voter, state in pledged.items():
            self._host.send(voter, Go(self.pledge, state.life, hold))
        self._join(self._held_until)

    def _join(self, held_until: float) -> None:
        assert self.pledge is not None
        self.recovering = False
        self._host.on_founded(self.pledge, held_until)

    def _fresh_states(self, now: float) -> dict[str, State]:
        """Return the `State` frames that other voters have sent recently, by voter name."""
        oldest = now - FRESH_PINGS * self._timing.ping_s
        return {voter: state for voter, (state, at) in self._received_states.items() if at >= oldest}

    def _state(self, cluster: int | None, now: float) -> State:
        return State(self._life, self.recovering, cluster, now - self._started_at, self.pledge)


def _is_unpledged(state: State) -> bool:
    return state.recovering and state.pledge is None
