"""Raft by pysyncobj, driven from outside and repaired.

The library is a passive object here: `tick()` and `received()` are its only sources of activity, it has no thread, no
socket and no clock of its own. What is put right around it (README.md has the defects, D1 to D20):

    known        entries that a follower has already are not cut off and added again (D1, D2)
    next         an answer never moves the leader's nextIndex back without need, nor beyond its log (D1)
    answer-term  an answer counts only in the term that it answers (D3)
    tail         pieces of a snapshot never commit the follower's own, unverified log (D20)
    recovering   a voter without memory does not vote and its answers do not count (rules 40, 41)
    steps        a log that differs is found in one step, at once (D19)
    compaction   who needs a snapshot is not left to the library, which would spin until it has one (D16)
    elections    candidacies begin only by `campaign()`: see election.py (D14)

Also: apply and callbacks never raise into the library (D5, D6); a command whose fate it forgets is reported as unknown
(D7); log entries hold our bytes, not the library's calls, so that no method exists which could be called from remote;
its check-quorum by arrival of answers is off, since answers may be old: rule 17 takes its place; its snapshots, which
are made, sent and read in one go, are not used: snapshots.py takes their place.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import pysyncobj.syncobj

from wampha.ledger import pysyncobj_adapter
from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.frames import Answer, Append, Forwarded, Piece, Placed, RaftBody, RequestVote, Taken, Vote
from wampha.ledger.pysyncobj_adapter import NEVER_S, QUEUED_MAX, Library, check_library, settings
from wampha.ledger.pysyncobj_transport import LinkTransport, Peer
from wampha.ledger.replica import GroupedOrigin, Origin, Replica, ResultCallback
from wampha.ledger.replication import Follower, Leader
from wampha.ledger.snapshots import Snapshots, StateMachine
from wampha.logger import Logger

COMMAND: Final = b"\x00"  # first byte of an entry that holds a command; the only kind that peers may send
NO_OP: Final = b"\x01"  # first byte of the entry with which a leader begins
COMMAND_BYTES_MAX: Final = 1 << 18
SUCCESS: Final = 0  # result code of the library


class Engine:
    """One member of one Raft cluster."""

    _log = Logger(namespace="wampha.ledger.engine")

    def __init__(self, context: LedgerContext, sender: RaftSender, machine: StateMachine, *, recovering: bool) -> None:
        check_library()
        name, voters, options = context.name, context.voters, context.options
        self._timing: Final = context.timing
        self._now: Final = context.clock.now
        self._rng: Final = context.rng
        self._send: Final = sender.send_raft
        self._apply: Final = machine.apply
        self._counters: Final = context.counters
        self._apply_times: Final = context.counters.distributions["raft_apply_seconds"]
        self._repairs: Final = options.repairs
        self.seconds: Final = context.counters.seconds
        self.election_timeout: Final = context.election_timeout
        self.recovering = recovering
        self.campaigning = False  # during `campaign`
        self.holding = False  # commands wait in the library's queue
        self.batching_term = -1  # the term whose leader takes several commands in one message
        self._candidate_since = -NEVER_S
        self._handlers: Final[dict[type[RaftBody], Callable[[Peer, Any, bool], None]]] = {
            Append: self._on_append,
            Piece: self._on_piece,
            Answer: self._on_answer,
            RequestVote: self._on_request_vote,
            Vote: self._on_vote,
            Forwarded: self._on_forwarded,
            Placed: self._on_placed,
            Taken: self._on_taken,
        }
        self._me: Final = Peer(name) if name in voters else None
        self._others: Final = {voter: Peer(voter) for voter in voters if voter != name}
        self._transport: Final = LinkTransport(self._me, self._others.values(), self._outgoing)
        self._install_clock()
        self._lib: Final = Library(
            self, settings(self._timing, options), self._me, self._others.values(), self._transport
        )
        self._replica: Final = Replica(self._lib)
        self._snapshots: Final = Snapshots(context, sender, self._replica, machine)
        self._leader: Final = Leader(context, sender, self._replica, self._transport)
        self._follower: Final = Follower(context, sender, self._replica, self._transport, self._snapshots)

    def __repr__(self) -> str:
        return f"<Engine term={self.term} leader={self.leader} applied={self.applied} committed={self.committed}>"

    # ---- state

    @property
    def is_leader(self) -> bool:
        return self._replica.is_leader

    @property
    def leader(self) -> str | None:
        """Name of the leader of the present term, if known; it may be gone (see `heard`)."""
        peer = self._replica.leader
        return peer.name if peer else None

    @property
    def term(self) -> int:
        return self._replica.term

    @property
    def applied(self) -> int:
        return self._replica.applied

    @property
    def committed(self) -> int:
        return self._replica.committed

    @property
    def log_end(self) -> tuple[int, int]:
        """(term, index) of the last entry: the greater one is the more up to date (Raft section 5.4.1)."""
        return self._replica.log_end

    @property
    def installed(self) -> int:
        """How many snapshots have replaced the table."""
        return self._snapshots.installed

    @property
    def may_vote(self) -> bool:
        """Whether this node may vote and be elected (rule 40)."""
        return self._me is not None and not (self.recovering and self.has_repair("recovering"))

    @property
    def last_append_at(self) -> float:
        """When the last append_entries of a leader came."""
        return self._follower.last_append_at

    @property
    def contradiction(self) -> str | None:
        """What a leader said last that contradicts invariant 1."""
        return self._follower.contradiction

    def heard_leader(self, within_s: float) -> bool:
        """Whether append_entries came lately (rules 10, 56). Who the library calls its leader may be long gone (H9)."""
        return self.is_leader or self._now() - self.last_append_at < within_s

    def has_live_leader(self, within_s: float) -> bool:
        """Whether there is a leader that is connected and was heard lately, or this node is it."""
        if self.is_leader:
            return True
        leader = self._replica.leader
        return (
            leader is not None and self._transport.is_connected(leader) and self._now() - self.last_append_at < within_s
        )

    def is_fully_applied(self, term: int, index: int) -> bool:
        """Whether this is the present term, and the whole log, up to `index`, has been applied."""
        return self._replica.is_fully_applied(term, index)

    def entries(self) -> list[tuple[bytes, int, int]]:
        """A copy of the log in memory, for checks: (command, index, term)."""
        return list(self._replica.log[:])

    def log_length(self) -> int:
        """How many entries the log in memory has."""
        return len(self._replica.log)

    # ---- what drives it

    def tick(self) -> None:
        """Let the library do what is due, then send at once what has become sendable."""
        self._install_clock()
        self._replica.commit()
        self._lib.doTick(0.0)
        if not self._others and self.committed < self.log_end[1]:
            self._lib.doTick(0.0)  # alone: what was just appended is committed already
        self._leader.flush()
        self._snapshots.send_pieces()

    def send_idle_heartbeat(self) -> bool:
        """As a leader, send the heartbeat if nothing has changed since the last one. False: `tick` has to do it."""
        return self._leader.send_idle_heartbeat(self._now())

    @property
    def busy(self) -> bool:
        """Whether there is more to be applied or sent than one tick does."""
        return self.applied < self.committed or self._leader.has_unsent

    def propose(self, command: bytes, on_result: ResultCallback) -> None:
        """Append a command once a leader is known; `on_result` is called from a later `tick` or `received`, if ever."""
        assert len(command) < COMMAND_BYTES_MAX, "a command never fills a message"
        self._replica.append(COMMAND + command, on_result)

    def peer_up(self, name: str) -> None:
        peer = self._peer(name)
        if self._me is not None or name in self._others:  # an observer has nothing to say to an observer
            self._install_clock()
            self._transport.connected(peer)
            self._leader.force_next_flush()  # what was under way when the last link broke is missing over there

    def peer_down(self, name: str) -> None:
        """The link is gone: what was under way to the peer is lost, and so is it as our leader."""
        peer = self._peer(name)
        self._install_clock()
        self._transport.disconnected(peer)
        self._snapshots.on_link_lost(name)
        if self._replica.leader == peer:
            self._replica.lose_leader()
            self.postpone(*self._timing.failover_s, at_most=True)

    def reset_match_index(self, name: str) -> None:
        """The peer has a new life: what its former life acknowledged is gone (rule 40)."""
        self._leader.reset_match_index(self._peer(name))

    def restore_vote(self, leader: str) -> None:
        """Vote and count from now on; the vote of the present term is its leader's (rule 44)."""
        self._replica.enter_term(self.term, self._peer(leader).id)
        self.recovering = False

    def received(self, name: str, body: RaftBody, recovering: bool) -> None:
        """A message of a connected peer of the same cluster; `recovering` as the peer says of itself."""
        peer = self._peer(name)
        if not self._transport.is_connected(peer):
            return
        self._install_clock()
        self._handlers[type(body)](peer, body, recovering)

    def stop(self) -> None:
        self._lib.destroy()

    # ---- elections (the rules are in election.py)

    def election_due(self) -> bool:
        """Whether the time to wait for a leader is over."""
        return self.may_vote and not self.is_leader and self._replica.election_deadline < self._now()

    def postpone(self, min_s: float, max_s: float, *, at_most: bool = False) -> None:
        """Wait that long for a leader from now; `at_most`: not longer, else not shorter than so far decided."""
        deadline = self._now() + self._rng.uniform(min_s, max_s)
        current = self._replica.election_deadline
        self._replica.election_deadline = (min if at_most else max)(deadline, current)

    def campaign(self, term: int) -> None:
        """Become a candidate in a term above `term` and above the own one."""
        if not self.may_vote or self.is_leader:
            return
        self._install_clock()
        if term > self.term:
            self._replica.enter_term(term, None)
        self._candidate_since = self._now()
        self._replica.election_deadline = -NEVER_S
        self.campaigning = True
        self._lib.doTick(0.0)
        self.campaigning = False
        self._leader.flush()

    def hold_commands(self, holding: bool) -> None:
        """Append no commands, or do so again; those that come wait meanwhile."""
        self.holding = holding

    def caught_up_voters(self) -> list[str]:
        """The connected voters that hold the whole log; nobody unless this node leads."""
        if not self.is_leader:
            return []
        return [name for name, peer in self._others.items() if self._leader.is_caught_up(peer)]

    def step_down(self) -> None:
        """Stop being the leader (rule 17)."""
        self._install_clock()
        self._replica.become_follower()
        self._replica.election_deadline = self._now() + self.election_timeout()

    # ---- what the library asks

    @property
    def may_truncate(self) -> bool:
        """Whether a follower's log may lose what stands behind the entries that came."""
        return self._follower.may_truncate

    def has_repair(self, repair: str) -> bool:
        return repair in self._repairs

    def apply(self, index: int, entry: bytes) -> Any:
        """Apply one entry of the log; never raises (D6)."""
        if entry[:1] != COMMAND:
            return None
        try:
            return self._apply(index, entry[1:])
        except Exception:
            self._counters.add("apply_failures")
            self._log.failure("applying entry {index} failed", index=index)
            return None

    def on_batch_applied(self, count: int, size: int, began: float) -> None:
        """So many entries, of so many bytes together, have been applied since then."""
        self._snapshots.on_applied(size)
        self._apply_times.add_alike(self.seconds() - began, count)

    def send(self, peer: Peer, body: RaftBody) -> bool:
        """Send a message; False if the peer is not connected."""
        return self._transport.is_connected(peer) and self._send(peer.name, body)

    def trim(self) -> None:
        """Cut a log that has grown too long."""
        self._snapshots.trim()

    def lagging_peers(self) -> list[Peer]:
        """Who gets a snapshot, and no entries."""
        return self._replica.lagging_peers()

    def send_heartbeats(self, lagging: list[Peer]) -> None:
        """The heartbeat for those, after that of the others."""
        self._leader.send_heartbeats(lagging)

    # ---- messages in

    def _on_append(self, peer: Peer, append: Append, recovering: bool) -> None:
        self._follower.on_append(peer, append)

    def _on_piece(self, peer: Peer, piece: Piece, recovering: bool) -> None:
        self._follower.on_piece(peer, piece)

    def _on_answer(self, peer: Peer, answer: Answer, recovering: bool) -> None:
        self._leader.on_answer(peer, answer, recovering)

    def _on_request_vote(self, peer: Peer, request: RequestVote, recovering: bool) -> None:
        if self.may_vote and not recovering and peer.name in self._others:
            self._transport.receive(peer, request)

    def _on_vote(self, peer: Peer, vote: Vote, recovering: bool) -> None:
        # Rule 45: the voter's embargo after a loss of memory is reckoned from this.
        late = self._now() - self._candidate_since > self._timing.election_max_s and self.has_repair("elections")
        if self.may_vote and not recovering and not late and peer.name in self._others:
            self._transport.receive(peer, vote)

    def _on_forwarded(self, peer: Peer, forwarded: Forwarded, recovering: bool) -> None:
        request = forwarded.request
        if request is None or not forwarded.more:
            self._append(forwarded.command, None if request is None else Origin(peer, request))
            return
        if len(forwarded.more) >= QUEUED_MAX:  # nobody has so many, and the others of this turn would wait
            self._counters.add("control_frames_refused")
            return
        for number, command in enumerate((forwarded.command, *forwarded.more), request):
            self._append(command, GroupedOrigin(peer, number))

    def _append(self, command: bytes, origin: Origin | None) -> None:
        if command[:1] != COMMAND or len(command) > COMMAND_BYTES_MAX:
            self._counters.add("control_frames_refused")  # no kind of entry that changes the library itself (D9, D10)
            return
        self._replica.append(command, origin)

    def _on_placed(self, peer: Peer, placed: Placed, recovering: bool) -> None:
        self._replica.on_placed(placed)

    def _on_taken(self, peer: Peer, taken: Taken, recovering: bool) -> None:
        self._snapshots.on_taken(peer.name, taken)

    # ---- messages out

    def _outgoing(self, peer: Peer, body: RaftBody) -> bool:
        if isinstance(body, Answer):
            body = self._follower.correct_answer(body)
        return self._send(peer.name, body)

    # ---- inner

    def _peer(self, name: str) -> Peer:
        return self._others.get(name) or Peer(name)

    def _install_clock(self) -> None:
        """Give the library our clock. It reads one function of its module; each engine sets it before it calls in, so
        that several with different clocks can live in one process."""
        pysyncobj.syncobj.monotonicTime = self._now


assert pysyncobj_adapter.loads is pysyncobj.pickle.loads, "pickle is still in the library"
