"""How a cluster comes into being, and ends: by exclusive pledges of recovering voters (rules 50-54, 56).

If *all* configured voters are recovering they found a cluster at once: that is the first start. If a majority of them
lost its memory, the cluster can never decide anything again: then that majority founds another one after a grace.
Every voter that remembers the former cluster notices the same and forgets it, as if it had crashed.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.ledger.context import LedgerContext
from wampha.ledger.frames import AnyFrame, Found, Go, State

FRESH_PINGS: Final = 10  # a voter's state counts for so many ping periods


class BootstrapHost(Protocol):
    def send(self, peer: str, frame: AnyFrame) -> bool: ...

    def on_founded(self, cluster: int, held_until: float) -> None:
        """Enter the new cluster. Called once, when this voter becomes a founding member."""

    def drop_life(self) -> None:
        """Discard all Raft state, as a crash would."""


class Bootstrap:
    """One life of a voter, until it is a member of a cluster and, for the founder, afterwards."""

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
        self._sent_states: Final[dict[str, State]] = {}  # by the present links
        self._pledged_at = now
        self._founder = False
        self._min_uptime = 0.0  # of those whom the founder asks
        self._held_until = 0.0
        self.pledge: int | None = None
        self.recovering = True
        self.settled = False  # all voters are members of one cluster, and know that of each other

    def tick(self, cluster: int | None, leaderless_s: float, now: float) -> None:
        """Every ping period: tell the others what we are, if it is news (rule 50), and do what is due.

        `leaderless_s`: for how long this voter has heard no leader.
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
            self._host.drop_life()  # rule 52; it is a crash, and those are safe

    def on_state(self, voter: str, state: State, now: float) -> None:
        """Note another voter's state; answer a late pledge (rule 53)."""
        self._received_states[voter] = (state, now)
        if self._founder and not self.recovering and state.recovering and state.pledge == self.pledge:
            self._host.send(voter, Go(state.pledge or 0, state.life, max(0.0, self._held_until - now)))

    def _is_in_sync(self, voter: str, state: State) -> bool:
        """Whether a voter has been told, and like this one is a member of the cluster with nothing to decide."""
        sent, (theirs, _) = self._sent_states.get(voter), self._received_states.get(voter, (None, 0.0))
        if sent is None or theirs is None or sent.recovering or state.recovering or theirs.recovering:
            return False
        return sent.cluster == state.cluster == theirs.cluster

    def on_link_lost(self, voter: str) -> None:
        """The link to the voter is down: what it said may not be true any more."""
        self._received_states.pop(voter, None)
        self._sent_states.pop(voter, None)
        self.settled = False  # the next link begins with what each of the two is

    def on_found(self, voter: str, found: Found, cluster: int | None, now: float) -> None:
        """Rule 52: pledge to the first that asks this life, for ever; but not if it is in that `cluster` already."""
        if self.recovering and self.pledge is None and found.life == self._life and found.cluster != cluster:
            self.pledge, self._pledged_at = found.cluster, now
            self._host.send(voter, self._state(cluster, now))

    def on_go(self, go: Go, now: float) -> None:
        """Rule 53: the cluster we pledged ourselves to exists."""
        if self.recovering and self.pledge == go.cluster and go.life == self._life:
            self._join(now + min(max(0.0, go.hold), self._timing.stretched_lease_s))

    def wants_open(self, now: float) -> bool:
        """Rule 42: whether this life is older than any vote of a former one, and has not pledged itself."""
        return self.recovering and self.pledge is None and now - self._started_at > self._timing.embargo_s

    def on_vote_restored(self) -> None:
        """The cluster's leader has opened this life (rule 44): it has memory now."""
        self.recovering = False

    def _may_propose(self, leaderless_s: float, now: float) -> bool:
        """Rule 51: the smallest name of those without memory and pledge, if they are all voters, or a majority that has
        waited long enough for a leader and for the others."""
        uptimes = {voter: state.uptime for voter, state in self._fresh_states(now).items() if _is_unpledged(state)}
        uptimes[self._name] = now - self._started_at
        if len(uptimes) == len(self._voters):
            self._min_uptime = 0.0
            return self._name == min(uptimes)
        grace = self._min_uptime = self._timing.grace_s
        old_enough = [voter for voter, uptime in uptimes.items() if uptime > grace]
        return leaderless_s > grace and 2 * len(old_enough) > len(self._voters) and self._name == min(old_enough)

    def _quorum_is_lost(self, cluster: int | None, now: float) -> bool:
        """Rule 56: whether so many voters are without memory or in other clusters that ours can have no quorum."""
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
        # Rule 54: an observer of a former cluster may still hold a lease which that cluster's last quorum gave it.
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
        """What the other voters said lately."""
        oldest = now - FRESH_PINGS * self._timing.ping_s
        return {voter: state for voter, (state, at) in self._received_states.items() if at >= oldest}

    def _state(self, cluster: int | None, now: float) -> State:
        return State(self._life, self.recovering, cluster, now - self._started_at, self.pledge)


def _is_unpledged(state: State) -> bool:
    return state.recovering and state.pledge is None
