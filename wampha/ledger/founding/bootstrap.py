"""Found a new cluster, and detect a cluster that has lost its quorum forever (protocol rules 48-56, 63-67, 77).

A voter starts with empty Raft state, and is *recovering* until it may vote. Recovering voters create (*found*) a
cluster: one of them, the *founder*, proposes it, and the others promise (*pledge*) to join it. Each may pledge only
once, until it discards its Raft state again. If all voters are recovering, as at the first start, they found the
cluster immediately.

If a majority has lost its state, the old cluster can never commit again. That majority founds a new cluster after a
grace period. The voters that remember the old cluster detect this too, and discard their Raft state.

The voter with the best stored data is the founder (`data_choice.py`). A majority receives that data before the cluster
starts, and with `node.data_dir` writes it to disk.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, Protocol

import msgspec

from wampha.ledger.context import LedgerContext
from wampha.ledger.disk.lineage import UNKNOWN, Lineage
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import (
    NO_DATA,
    Position,
    StoredData,
    cluster_id,
    describe_content,
    drop_cookies,
    generation_of,
    next_generation,
    retained_topics,
)
from wampha.ledger.founding import data_reports
from wampha.ledger.founding.data_choice import DataChoice, States, is_majority, position_of
from wampha.ledger.founding.data_reports import gives_way, lineage_of
from wampha.ledger.founding.initial_data import InitialDataReceiver, InitialDataSender, initial_data
from wampha.ledger.founding.regained_votes import RegainedVotes
from wampha.ledger.frames import LOADING, AnyFrame, Found, Go, Piece, Raft, RaftBody, State, Taken, VoteTime
from wampha.problems import Problem
from wampha.system.logger import Logger

FRESH_PINGS: Final = 10  # a state report is valid for this many ping periods
LONG_WAIT_S: Final = 60.0  # W: after this time without a leader, a majority stops waiting for the other voters
_SLOW_ELECTIONS: Final = 3  # the status reports an election that has taken this many of the longest timeouts
_REFUSED: Final = (
    "the voters start no new cluster, because {voter} runs and may have one; this node {refusal}. Correct the setting "
    "that differs, or the address of {voter}. To start without {voter} and its data, stop all nodes with its settings"
)
_SLOW: Final = (
    "a majority of the voters is linked, but elects no leader: slow links or overloaded machines delay the votes "
    "beyond cluster.election_timeout_s ({timeout_s:g} s). The stored data is safe while the voters run. Repair the "
    "delay, or raise that setting; that needs a stop of all nodes, which only the data in node.data_dir survives"
)
_REPLACED: Final = (
    "another process with this node's name has taken its vote, so this one waits for a leader, and starts no new "
    "cluster. Stop this node. If the other process is gone for good, restart this node instead"
)


class BootstrapHost(Protocol):
    def send(self, peer: str, frame: AnyFrame) -> bool: ...

    def refusal_by(self, peer: str) -> str | None:
        """Describe the refused handshake with a peer that runs at its address but has no link, or return None."""

    def on_founded(self, cluster: int, grants_from: float, data: StoredData | None) -> None:
        """Enter the new cluster that this voter has helped to create. Called once.

        The cluster starts with the stored `data`, if any. Its leader must grant no lease before the time `grants_from`.
        """

    def drop_life(self) -> None:
        """Discard all Raft state, as a crash would."""

    def on_replaced(self) -> None:
        """Discard all Raft state, because another process with this voter's name has regained the vote."""

    def has_events(self) -> bool:
        """Return True if the current cluster has retained events or a history."""


class Bootstrap:
    """Agrees with the other voters on creating (founding) a cluster, and decides when to abandon a failed one.

    Each voter has one instance, and replaces it whenever it discards its Raft state.
    """

    _log = Logger(namespace="wampha.ledger")

    def __init__(
        self,
        context: LedgerContext,
        host: BootstrapHost,
        storage: Storage,
        *,
        life: int,
        now: float,
        leader_at: float,
        is_replaced: bool = False,
    ) -> None:
        """`leader_at` is the time at which this process last heard a leader, or started."""
        self._name: Final = context.name
        self._voters: Final = context.voters
        self._timing: Final = context.timing
        self._rng: Final = context.rng
        self._clock: Final = context.clock
        self._host: Final = host
        self._storage: Final = storage
        self._life: Final = life
        self._started_at: Final = now
        self._received_states: Final[
            dict[str, tuple[State, float]]
        ] = {}  # voter -> its last state, and when that arrived
        self._sent_states: Final[dict[str, State]] = {}  # the state last sent to each voter over its current link
        self._cluster: int | None = None  # as of the last tick
        self._ticked_at = now
        self._stuck_s = 0.0  # time without a leader in which a majority was connected, but could not vote
        self._electing_s = 0.0  # time without a leader since a connected majority can vote
        self._votes: Final = RegainedVotes(context.name)
        self._pledged_at = now  # or the time of the founding's last progress
        self._progress = 0
        self._disk_progress = storage.progress
        self._data: StoredData | None = None  # the initial data of the pledged cluster, once it is complete
        self._sender: InitialDataSender | None = None
        self._receiver: InitialDataReceiver | None = None
        self._founder = False
        self._keeps_cookies = False  # as the founder
        self._min_uptime = 0.0  # the founder asks only voters with at least this uptime
        self._grants_from = 0.0
        self.leader_at = leader_at
        self.origin: tuple[str, int, int] | None = None  # the cluster's founder, and the position of its data
        self.lineage = Lineage()  # of that cluster, as far as it is known
        self.pledge: int | None = None
        self.recovering = True
        self.is_replaced = is_replaced  # this process counts as missing until a leader restores its vote (rule 48)
        self.settled = False  # all voters are in one cluster and have reported that to each other

    def tick(self, cluster: int | None, leaderless_s: float, now: float) -> None:
        """Send this voter's `State` to the other voters, then create or abandon a cluster if that is due.

        Call this once per ping period (protocol rule 50). It skips a voter once both have reported that they vote in
        the same cluster. `leaderless_s` is the time since this voter last heard from a leader.
        """
        self._cluster, self.leader_at = cluster, max(self.leader_at, now - leaderless_s)
        if self.is_replaced:
            return
        if self.pledge is None and self._storage.in_memory and self._may_undo_deletions(now):
            self._storage.withdraw_offer()
        if self.pledge is not None and self._storage.progress != self._disk_progress:
            self._disk_progress = self._storage.progress
            self._on_progress(now)
        state = self._state(cluster, now)
        outdated = [voter for voter in self._voters if voter != self._name and not self._is_in_sync(voter, state)]
        self.settled = not outdated
        if not self._storage.stalled:
            for voter in outdated:  # rule 75: a stalled voter counts as missing
                self._send_state(voter, state)
        if self._name not in self._voters:
            return  # a future voter only learns the cluster's lineage (rule 97)
        if not self.recovering:
            if self.lineage.alone and len(self._voters) > 1:  # a cluster of one voter has grown
                self.lineage = msgspec.structs.replace(self.lineage, alone=False)
            self._send_initial_data(now)
            lost = leaderless_s > self._timing.grace_s and self._quorum_is_lost(cluster, now)
            self._count_leaderless_time(leaderless_s, now)
            if lost or self._majority_is_free(now) or self._stuck_s > LONG_WAIT_S or self._gives_way(now):
                self._host.drop_life()  # rules 56, 67, 77
            return
        if self.pledge is None and self._may_propose(leaderless_s, now):
            self._become_founder(now)
        if self._founder:
            self._propose(now)
        if self.recovering and self.pledge is not None and now - self._pledged_at > self._timing.pledge_s:
            self._host.drop_life()  # rule 52: this is equivalent to a crash, which is always safe

    def on_state(self, voter: str, state: State, now: float) -> None:
        """Record another voter's `State`.

        If this voter has started a new cluster, and the sender promised to join it but is still waiting, send it `Go`
        (protocol rule 53). A node that is no voter yet only gets this voter's own state (rule 97).
        """
        if voter not in self._voters:
            if state.recovering and not self.recovering and self._name in self._voters:
                self._host.send(voter, self._state(self._cluster, now))
            return
        previous, _ = self._received_states.get(voter, (state, now))
        self._received_states[voter] = (state, now)
        if state.pledge == LOADING or self._is_other_cluster_alive(state.cluster):
            self.leader_at = now  # rules 66, 75: W starts again
        if not state.recovering and state.cluster == self._cluster and self._cluster is not None:
            self._learn_origin(self._cluster, state)
            if not self.recovering and self._votes.merge(state.regained):
                self._on_votes_changed(now)
        if not self._shares_pledge(state):
            return
        if state.progress > previous.progress:
            self._pledged_at = now
            self._progress += self._founder  # only the founder passes progress on, so it cannot circulate
        if self._founder and not self.recovering and self._is_ready(state):
            self._host.send(voter, Go(state.pledge or 0, state.life, max(0.0, self._grants_from - now)))

    def _is_in_sync(self, voter: str, state: State) -> bool:
        """Return True if this voter and `voter` have told each other that they may vote in the same cluster."""
        sent = self._sent_states.get(voter)
        theirs, _ = self._received_states.get(voter, (None, 0.0))
        if sent is None or theirs is None or sent.recovering or state.recovering or theirs.recovering:
            return False
        return sent.cluster == state.cluster == theirs.cluster

    def on_link_up(self, peer: str, now: float) -> None:
        """Tell a voter which votes were regained, before any Raft message reaches it on its new link (rule 48)."""
        if self._votes.latest and peer in self._voters:
            self._send_state(peer, self._state(self._cluster, now))

    def on_link_lost(self, voter: str) -> None:
        """Forget the `State` frames exchanged with a voter whose link went down, because they may be outdated."""
        self._received_states.pop(voter, None)
        self._sent_states.pop(voter, None)
        self.settled = False  # both sides send their state again on the next link

    def on_found(self, voter: str, found: Found, cluster: int | None, now: float) -> None:
        """Answer a proposal for a new cluster: promise to join it, unless this voter has promised already (rule 52).

        Only a voter that started with empty Raft state and may not vote yet promises. Ignore a proposal that was meant
        for this voter's earlier Raft state, that names its current `cluster`, or that `Storage.accepts` rejects, for
        example because its data is older.
        """
        if not (self.recovering and self.pledge is None and found.life == self._life and found.cluster != cluster):
            return
        generation, position = generation_of(found.cluster), Position(*found.position)
        if (lineage := found.lineage) is not None and self._storage.accepts(generation, position, lineage):
            if position > NO_DATA:
                self._receiver = InitialDataReceiver(generation, lineage, self._storage.offer)
            self._pledge(found.cluster, voter, position, lineage, now)
            self._host.send(voter, self._state(cluster, now))

    def on_initial_data(self, voter: str, message: Piece | Taken, now: float) -> None:
        """Handle a message of the transfer that copies stored data to a new cluster's voters (protocol rule 65).

        A receiving voter adds the `Piece` and acknowledges it. The sending voter continues after a `Taken`.
        """
        if isinstance(message, Taken):
            if self._sender:
                self._sender.on_taken(voter, message, now)
        elif self._receiver:
            if message.number == self._receiver.pieces:
                self._storage.release()
                if data := self._receiver.add(message, self._clock.wall_ms()):
                    self._adopt(data)
            if message.number < self._receiver.pieces:  # the founder repeats all pieces after a stall or a lost link
                self._on_progress(now)
            self.send_raft(voter, self._receiver.acknowledgement(message))

    def send_raft(self, peer: str, body: RaftBody) -> bool:
        """Send a piece of a new cluster's initial data, or its acknowledgement. Return False if `peer` has no link."""
        return self._host.send(peer, Raft(self.pledge or 0, self._life, True, body))

    def on_go(self, go: Go, now: float) -> None:
        """Join the new cluster that this voter promised to join, now that a majority agrees (protocol rule 53)."""
        if self.recovering and self.pledge == go.cluster and go.life == self._life:
            self._join(now + min(max(0.0, go.hold), self._timing.stretched_lease_s))

    def wants_open(self, now: float) -> bool:
        """Return True if this voter, which has lost its Raft state, should ask the leader for its right to vote.

        It must not have promised to join a new cluster, and any vote from before the loss must have expired (protocol
        rule 42).
        """
        return self.recovering and self.pledge is None and now - self._started_at > self._timing.embargo_s

    def on_vote_restored(self, cluster: int, time: VoteTime, now: float) -> None:
        """End the recovery, because the leader allows this voter to vote again (protocol rules 44, 48)."""
        self._votes.record_own(time)
        for state, _ in self._received_states.values():
            if state.cluster == cluster and not state.recovering:
                self._learn_origin(cluster, state)
                self._votes.merge(state.regained)
        self._cluster = cluster
        self.recovering = False
        self._on_votes_changed(now)

    def _on_votes_changed(self, now: float) -> None:
        """Give up this voter's vote if another process has taken it. Otherwise tell all voters the news (rule 48)."""
        self.is_replaced = self._votes.is_replaced
        if self.is_replaced:
            self._host.on_replaced()
            return
        state = self._state(self._cluster, now)
        for voter in self._voters:
            if voter != self._name:
                self._send_state(voter, state)

    def _send_state(self, voter: str, state: State) -> None:
        if self._host.send(voter, state):
            self._sent_states[voter] = state

    def voter_states(self, now: float) -> dict[str, State]:
        """Return the `State` frame of this voter, and of each voter that has sent one recently, by voter name."""
        return {**self._fresh_states(now), self._name: self._state(self._cluster, now)}

    def waiting_reason(self, now: float) -> str | None:
        """Return a message for the operator if no cluster can serve yet although a majority runs, or else None.

        Stored data is still being loaded or copied, votes arrive too late, or the voters wait for another voter or for
        the operator.
        """
        if self.is_replaced:
            return _REPLACED
        if self._electing_s > _SLOW_ELECTIONS * self._timing.election_max_s:
            return _SLOW.format(timeout_s=self._timing.election_min_s)
        return self._founding_reason(now)

    def _founding_reason(self, now: float) -> str | None:
        if self.recovering and self.pledge is not None and self._needs_data and self.origin:
            share = f"; this node has {self._receiver.percent} % of it" if self._receiver else ""
            return f"the voters are founding a cluster with the stored data of {self.origin[0]}{share}"
        if self._storage.restored_ms and self._name not in self._voters:
            return data_reports.RESTORED_TOO_EARLY.format(voters=", ".join(self._voters))
        if reason := self._storage.loading_reason() or data_reports.waiting_reason(self._name, self._states(now)):
            return reason
        free = self._free_voters(now)
        if self._name not in free or not self._is_majority(free):
            return None
        choice = self._choice(free)
        return self._refusal(choice) or (None if choice.is_final else choice.waiting_reason(LONG_WAIT_S))

    def problems(self, now: float) -> Iterator[Problem]:
        """Yield the problems with the other voters' stored data, while this voter may vote."""
        if not self.recovering:
            yield from data_reports.problems(self._name, self._states(now))

    def lineage_of(self, cluster: int) -> Lineage | None:
        """Return the lineage that the voters of `cluster` report, if any does."""
        states = (state for state, _ in self._received_states.values())
        return next(
            (each.lineage for each in states if each.cluster == cluster and not each.recovering and each.lineage), None
        )

    # ---- who founds a cluster, and when

    def _may_propose(self, leaderless_s: float, now: float) -> bool:
        """Return True if this voter should propose a new cluster (protocol rules 51, 63).

        It must have the best stored data among the voters that may not vote yet and have not promised to join a
        cluster. Those must be either all voters, or a majority that has waited the whole grace period for a leader and
        for the other voters.
        """
        deciders = self._deciders(now)
        if self._name not in deciders or (choice := self._choice(deciders)).founder != self._name:
            return False
        self._min_uptime = self._timing.grace_s if choice.missing else 0.0
        others = [state for voter, state in self._fresh_states(now).items() if voter not in deciders]
        return not choice.missing or (
            leaderless_s > self._timing.grace_s
            and choice.is_final
            and not self._refusal(choice)
            and not any(state.recovering and state.pledge is not None for state in others)
            and (self._has_waited(now) or not any(map(self._may_have_newer_data, others)))
        )

    def _refusal(self, choice: DataChoice) -> str | None:
        """Return a message for the operator if the founding must wait for a voter whose link is refused (rule 63 d).

        A majority with confirmed data does not wait, because it continues the cluster and leaves the others no quorum.
        """
        if not choice.is_confirmed:
            for voter in choice.missing:
                if refusal := self._host.refusal_by(voter):
                    return _REFUSED.format(voter=voter, refusal=refusal)
        return None

    def _deciders(self, now: float) -> States:
        """Return the voters that may found a cluster: all if all are free, or else the free ones that have waited.

        Once those are a majority, a voter with data in memory joins them at once, so that its data costs no time.
        """
        free = self._free_voters(now)
        if free.keys() >= set(self._voters):
            return free
        deciders = {voter: state for voter, state in free.items() if state.uptime > self._timing.grace_s}
        if self._is_majority(deciders):
            deciders.update((voter, state) for voter, state in free.items() if state.in_memory)
        return deciders

    def _may_decide(self, pledged: States) -> bool:
        """Return True if these voters alone would choose this voter's data, without waiting for others (rule 65)."""
        choice = self._choice(pledged)
        return choice.is_final and choice.agrees_with(self._name)

    def _choice(self, states: States) -> DataChoice:
        return DataChoice(states, self._voters)

    def _may_have_newer_data(self, state: State) -> bool:
        """Return True if the voter that sent `state` may have newer stored data than this voter.

        It reports newer or restored data, or it stores data and still has its vote, so its report may be outdated.
        """
        is_newer = position_of(state) > self._storage.offer.position or state.restored_ms > 0
        return state.position is not None and (not state.recovering or is_newer)

    def _gives_way(self, now: float) -> bool:
        """Return True if this voter should leave its cluster, so that another voter's restored backup is used."""
        if not any(state.restored_ms for state, _ in self._received_states.values()):
            return False
        if not gives_way(self._name, self._states(now), self._clock.wall_ms(), has_events=self._host.has_events()):
            return False
        self._log.warn("another voter has a restored backup, so this cluster ends, and a new one starts with that data")
        return True

    def _has_waited(self, now: float) -> bool:
        return now - self.leader_at > LONG_WAIT_S

    def _quorum_is_lost(self, cluster: int | None, now: float) -> bool:
        """Return True if so many voters lost their state or changed cluster that no majority is left (rule 56)."""
        states = self._fresh_states(now).items()
        gone = {voter for voter, state in states if state.recovering or state.cluster != cluster}
        return not self._is_majority(set(self._voters) - gone)

    def _majority_is_free(self, now: float) -> bool:
        """Return True if a majority will found a new cluster, so that this voter must offer its data now (rule 56).

        Each of them must have been free for as long as a report is valid. So they were all free at the same time.
        """
        valid_s = FRESH_PINGS * self._timing.ping_s
        states = self._fresh_states(now).items()
        return self._is_majority([voter for voter, state in states if _is_unpledged(state) and state.uptime > valid_s])

    def _count_leaderless_time(self, leaderless_s: float, now: float) -> None:
        """Add the time since the last tick to `_electing_s` or to `_stuck_s` (protocol rule 67).

        Time without links to a majority of the voters does not count, because an election after a partition needs time.
        """
        passed_s = min(now - self._ticked_at, FRESH_PINGS * self._timing.ping_s)
        self._ticked_at = now
        if self._is_majority([self._name, *self._voting_in(self._cluster)]):
            self._electing_s = min(leaderless_s, self._electing_s + passed_s)
            self._stuck_s = 0.0
            return
        self._electing_s = 0.0
        if self._is_majority([self._name, *self._received_states]):
            self._stuck_s += passed_s
        self._stuck_s = min(leaderless_s, self._stuck_s)

    def _may_undo_deletions(self, now: float) -> bool:
        """Return True if a majority has lost its data, and may have served without this voter before (rule 66).

        A voter that has been recovering since about this voter's last lease cannot have helped to commit anything.
        """
        recovering = {voter: state for voter, state in self._fresh_states(now).items() if state.recovering}
        if not self._is_majority([voter for voter, state in recovering.items() if position_of(state) == NO_DATA]):
            return False
        unknown_s = now - self._storage.current_until - self._timing.grace_s
        idle = [voter for voter, state in recovering.items() if state.uptime > unknown_s]
        return self._is_majority(set(self._voters) - {self._name, *idle})

    # ---- the founding

    def _become_founder(self, now: float) -> None:
        free = self._free_voters(now)
        generation = next_generation(max(each.highest_generation for each in free.values()), self._clock.wall_ms())
        cluster = cluster_id(generation, self._rng.getrandbits(63))
        choice = self._choice({**self._deciders(now), self._name: free[self._name]})
        self._founder, self._keeps_cookies = True, choice.keeps_cookies or self._storage.standalone
        self._pledge(cluster, self._name, self._storage.offer.position, choice.next_lineage(cluster), now)

    def _pledge(self, cluster: int, founder: str, position: Position, lineage: Lineage, now: float) -> None:
        self.pledge, self._pledged_at, self.origin, self.lineage = cluster, now, (founder, *position), lineage
        self._storage.pledge(generation_of(cluster))

    def _propose(self, now: float) -> None:
        """Take the next step toward the cluster that this voter has proposed (protocol rules 53, 65).

        The steps are: collect the other voters' promises to join, send them the initial data, and start the cluster.
        """
        assert self.pledge is not None
        states = self.voter_states(now)
        pledged = {voter: state for voter, state in states.items() if self._shares_pledge(state)}
        if self._name not in pledged:
            return  # this voter's own pledge is not on its disk yet
        if self._needs_data and self._data is None and self._may_decide(pledged):
            self._make_initial_data(self.pledge, states)
        self._send_initial_data(now)
        ready = {voter: state for voter, state in pledged.items() if self._is_ready(state)}
        # Routes change in place, so a standalone node's tables must have reached everybody before the cluster starts.
        sending_routes = self._storage.growth is not None and len(ready) < len(pledged)
        if self._name in ready and self._is_majority(ready) and not sending_routes:
            self._start_cluster(ready, now)
            return
        assert self.origin is not None
        for voter, state in states.items():
            if _is_unpledged(state) and state.uptime >= self._min_uptime:
                self._host.send(voter, Found(self.pledge, state.life, self.origin[1:], self.lineage))

    def _make_initial_data(self, cluster: int, states: States) -> None:
        now_ms = self._clock.wall_ms()
        offer = self._storage.founding_offer(now_ms, cluster, (state.sealed for state in states.values()))
        data = initial_data(offer, generation_of(cluster), self.lineage, now_ms)
        if len(data.tables.cookies) and not self._keeps_cookies:
            self._log.warn("forgetting all login cookies: too few voters have this data, so it may lack a logout")
            drop_cookies(data.tables)
        self._sender = InitialDataSender(self, data)
        self._adopt(data)

    def _send_initial_data(self, now: float) -> None:
        if self._sender:
            states = self._fresh_states(now).items()
            receivers = [voter for voter, state in states if self._shares_pledge(state) and not state.ready]
            self._sender.send(receivers, now)
            if not (receivers or self.recovering):
                self._sender = None

    def _adopt(self, data: StoredData) -> None:
        self._data = data
        self._storage.adopt(data)

    def _on_progress(self, now: float) -> None:
        self._pledged_at = now
        self._progress += 1

    def _start_cluster(self, ready: dict[str, State], now: float) -> None:
        assert self.pledge is not None
        # Rule 54: an observer may still hold a lease from the previous cluster. Grant none until it has expired.
        hold = max(0.0, self._timing.stretched_lease_s - min(state.uptime for state in ready.values()))
        self._grants_from = now + hold
        for voter, state in ready.items():
            if voter != self._name:
                self._host.send(voter, Go(self.pledge, state.life, hold))
        self._join(self._grants_from)

    def _join(self, grants_from: float) -> None:
        assert self.pledge is not None
        data = self._data
        self._data = None
        self._receiver = None
        self._cluster = self.pledge
        self.recovering = False
        if self._storage.growth:
            self._sender = None
        if data and self.origin:
            self._log.info(
                "the new cluster starts with the stored data of {founder}: {content}",
                founder=self.origin[0],
                content=describe_content(data.tables),
                topics=retained_topics(data.tables),
            )
        self._host.on_founded(self.pledge, grants_from, data)

    def _learn_origin(self, cluster: int, state: State) -> None:
        """Learn from another voter's `state` which stored data this voter's cluster has started with (rule 73)."""
        if self.pledge not in (None, cluster):
            return
        if self.origin is None:
            self.origin = state.origin
            origin = Position(*state.origin[1:]) if state.origin else NO_DATA
            if self.lineage.id == UNKNOWN:
                self.lineage = lineage_of(generation_of(cluster), origin, self._storage.offer.version)
        if state.lineage and state.lineage.id != UNKNOWN and (self.recovering or self.lineage.id == UNKNOWN):
            self.lineage = state.lineage

    # ---- helpers

    @property
    def _needs_data(self) -> bool:
        """True if the new cluster that this voter promised to join starts with stored data, and not empty."""
        return self.origin is not None and self.origin[1:] > NO_DATA

    def _is_ready(self, state: State) -> bool:
        return state.ready or not self._needs_data

    def _shares_pledge(self, state: State) -> bool:
        return state.recovering and self.pledge is not None and state.pledge == self.pledge

    def _is_majority(self, names: Collection[str]) -> bool:
        return is_majority(names, self._voters)

    def _states(self, now: float) -> States:
        """Return `voter_states`, and the last report of each connected voter that no longer repeats it (rule 50)."""
        voting = {voter: state for voter, (state, _) in self._received_states.items() if not state.recovering}
        return {**voting, **self.voter_states(now)}

    def _voting_in(self, cluster: int | None) -> list[str]:
        """Return the connected voters that have their vote in this cluster."""
        states = self._received_states.items()
        return [voter for voter, (state, _) in states if not state.recovering and state.cluster == cluster]

    def _is_other_cluster_alive(self, cluster: int | None) -> bool:
        return cluster != self._cluster and self._is_majority(self._voting_in(cluster))

    def _free_voters(self, now: float) -> dict[str, State]:
        states = self.voter_states(now).items()
        return {voter: state for voter, state in states if _is_unpledged(state) and voter in self._voters}

    def _fresh_states(self, now: float) -> dict[str, State]:
        """Return the `State` frames that other voters have sent recently, by voter name."""
        oldest = now - FRESH_PINGS * self._timing.ping_s
        return {voter: state for voter, (state, at) in self._received_states.items() if at >= oldest}

    def _state(self, cluster: int | None, now: float) -> State:
        """Build the `State` frame that this voter sends to the other voters.

        It reports a promise to join a cluster, and the receipt of that cluster's initial data, only once they are on
        disk (rule 64). Without a working disk, it reports them at once.
        """
        storage = self._storage
        pledge = None if storage.writing and self._data is None else self.pledge
        return State(
            life=self._life,
            recovering=self.recovering,
            cluster=cluster,
            uptime=now - self._started_at,
            pledge=LOADING if storage.loading and self.recovering and self.pledge is None else pledge,
            position=storage.position,
            intact=storage.intact,
            highest_generation=storage.highest_generation,
            waited=self._has_waited(now),
            progress=self._progress,
            ready=self._data is not None and not storage.writing,
            origin=None if self.recovering else self.origin,
            lineage=storage.lineage if self.recovering else self.lineage,
            has_events=self.recovering and storage.has_events and not storage.in_memory,
            emptied=storage.emptied,
            restored_ms=storage.restored_ms,
            sealed=storage.seal.end if storage.seal else None,
            in_memory=storage.in_memory,
            regained=dict(self._votes.latest),
        )


def _is_unpledged(state: State) -> bool:
    return state.recovering and state.pledge is None
