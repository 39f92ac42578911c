"""Send and receive Raft's AppendEntries, as the leader and as a follower.

Both sides work around the defects of pysyncobj that engine.py lists. The leader also follows two protocol rules:

* A voter that has lost its Raft state gets the log, but its answers don't count until it may vote again. It may have
  forgotten a later term, and could otherwise give a deposed leader a majority (rule 41).
* Each message carries the commit index that holds once its receiver has accepted it. With three voters, a follower
  then applies an entry on arrival, which saves a round trip (rule 46).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from wampha.ledger.consensus.pysyncobj_adapter import NEVER_S
from wampha.ledger.consensus.pysyncobj_transport import LinkTransport, Peer
from wampha.ledger.consensus.replica import Replica
from wampha.ledger.consensus.snapshots import Snapshots
from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.frames import Answer, Append, Entry, Piece
from wampha.system.logger import Logger

SENDING_MAX_S: Final = 0.01  # time per tick for sending to a lagging peer; later ticks send the rest
BATCHES_MAX: Final = 8  # full, unanswered messages to a lagging peer; a whole log could overflow its link's queue


def contiguous(append: Append) -> bool:
    """Return True if the message's entries have consecutive indexes that follow its previous index."""
    previous = append.previous_index
    if previous is not None:
        for index, entry in enumerate(append.entries, previous + 1):
            if entry[1] != index:
                return False
    return True


def connects(append: Append, log: Sequence[Entry]) -> bool:
    """Return True if the non-empty `log` has the entry just before those of `append`, with the term it states."""
    previous = append.previous_index
    first = log[0][1]
    last = log[-1][1]
    return previous is not None and first <= previous <= last and log[previous - first][2] == append.previous_term


def first_conflicting_index(append: Append, log: Sequence[Entry], committed: int) -> int | None:
    """Return the index from which the leader should resend after a conflict, or None if `log` lacks the previous index.

    This is the first uncommitted entry of the conflicting term, because the leader has all committed entries. The
    library would go back one entry per round trip, for every command that a deposed leader had accepted (defect D19).
    """
    previous = append.previous_index
    first = log[0][1]
    if previous is None or not first <= previous <= log[-1][1]:
        return None
    index = previous
    while index > max(first, committed + 1) and log[index - 1 - first][2] == log[previous - first][2]:
        index -= 1
    return index


def without_known(append: Append, log: Sequence[Entry]) -> Append:
    """Return the message without the entries that `log` already has. `log` must have its previous entry.

    The library always truncates its log after the message's previous entry, and treats the resulting log as verified.
    So the last common entry becomes the previous entry. The commit index is capped at the end of the message, because
    nothing has verified the entries that remain after it.
    """
    known = 0
    while known < len(append.entries) and _holds(log, append.entries[known]):
        known += 1
    fresh = append.entries[known:]
    index, term = append.entries[known - 1][1:] if known else (append.previous_index, append.previous_term)
    verified = fresh[-1][1] if fresh else index or 0
    return msgspec.structs.replace(
        append, previous_index=index, previous_term=term, entries=fresh, commit=min(append.commit, verified)
    )


def _holds(log: Sequence[Entry], entry: Entry) -> bool:
    # Equal index and term mean equal commands, and equal logs before them (Raft section 5.3).
    offset = entry[1] - log[0][1]
    return offset < len(log) and log[offset][2] == entry[2]


def _batch(entries: list[Entry], bytes_max: int) -> tuple[Entry, ...]:
    """Return the first entries, up to the one that reaches `bytes_max`."""
    for count, entry in enumerate(entries, 1):
        bytes_max -= len(entry[0])
        if bytes_max <= 0:
            return tuple(entries[:count])
    return tuple(entries)


class Leader:
    """Sends log entries, and corrects how pysyncobj handles the followers' answers, while this node is the leader."""

    def __init__(self, context: LedgerContext, sender: RaftSender, replica: Replica, transport: LinkTransport) -> None:
        self._replica: Final = replica
        self._transport: Final = transport
        self._send: Final = sender.send_raft
        self._repairs: Final = context.options.repairs
        self._batch_bytes_max: Final = context.options.batch_bytes_max
        self._now: Final = context.clock.now
        self._told: Final[dict[str, int]] = {}  # peer -> the commit index in the last message to it
        self._batches: Final[dict[Peer, list[int]]] = {}  # lagging peer -> the last index of each such message
        self._flushed = 0  # the last log index at the previous flush
        self.has_unsent = False  # the last send ran out of time before a connected peer had all entries

    def flush(self) -> None:
        """Send new entries and a new commit index now, or else a heartbeat if it is due. Call this only on a leader."""
        replica = self._replica
        end = replica.log[-1][1]
        if end != self._flushed or self.has_unsent or self._now() > replica.append_due:
            self._flushed = end
            replica.send()
            return
        committed = replica.committed
        for peer in replica.receivers:
            if self._told.get(peer.name, 0) < committed:
                self._send_to(peer)

    def force_next_flush(self) -> None:
        """Make the next `flush` send even if the log is unchanged, because a peer has missed entries."""
        self._flushed = 0

    def resend_to(self, peer: Peer) -> None:
        """Send a peer with a new link all that it has not acknowledged. Its refusal would cost a further round trip."""
        replica = self._replica
        if replica.is_leader and replica.match_index.get(peer, 0) >= replica.log[0][1]:
            replica.next_index[peer] = replica.match_index[peer] + 1
        self.force_next_flush()

    def forget_observer(self, peer: Peer) -> None:
        """Forget a disconnected observer, whose name may never return."""
        self._told.pop(peer.name, None)
        self._batches.pop(peer, None)
        self._replica.forget_response(peer)

    def send_entries(self) -> None:
        """Send each connected peer the entries that it lacks, or a heartbeat. Note if the time ran out first."""
        replica = self._replica
        began = self._now()
        replica.append_due = began + replica.append_period_s
        self.has_unsent = False
        for peer in replica.receivers:
            while self._send_to(peer):
                if self._now() - began > SENDING_MAX_S:
                    self.has_unsent = True
                    break

    def _send_to(self, peer: Peer) -> bool:
        """Send a peer its next entries, if any, and the commit index. Return True if more entries remain for it."""
        replica = self._replica
        log = self._replica.log
        offset = replica.next_index[peer] - log[0][1]
        if offset <= 0:  # the peer needs a snapshot, so it only gets a heartbeat
            commit = self._told[peer.name] = replica.committed
            self._send(peer.name, Piece(replica.term, commit, 0, 0, b"", None))
            return False
        _, previous, previous_term = log[offset - 1]
        must_wait = self._batches and len(self._batches.get(peer, ())) >= BATCHES_MAX
        entries = () if must_wait else _batch(log[offset:], self._batch_bytes_max)
        last = previous + len(entries)
        replica.next_index[peer] = last + 1
        commit = self._told[peer.name] = self._commit_for(peer, last)
        self._send(peer.name, Append(replica.term, commit, previous, previous_term, entries))
        if has_more := last < log[-1][1] and not must_wait:
            self._batches.setdefault(peer, []).append(last)
        return has_more

    def _commit_for(self, peer: Peer, last: int) -> int:
        """Return the commit index that holds once `peer` has accepted the log up to `last` (protocol rule 46).

        Its copy counts only if its answers do. A match index above 0 proves that for this term (rules 40, 41).
        """
        replica = self._replica
        if last <= replica.committed or not replica.match_index[peer]:
            return replica.committed
        return replica.committed_with({**replica.match_index, peer: last})

    def on_answer(self, peer: Peer, answer: Answer, recovering: bool) -> None:
        """Update which entries a peer has, and which to send next, from its answer to AppendEntries or a snapshot."""
        replica = self._replica
        if not replica.is_leader or peer not in replica.match_index:
            return
        if "answer-term" in self._repairs and answer.term != replica.term:
            return
        next_index = replica.next_index
        before = next_index[peer]
        if self._batches and (batches := self._batches.pop(peer, None)) and not answer.reset:
            self._batches[peer] = [last for last in batches if answer.next_index <= last < before]
            self.has_unsent |= self._batches[peer] != batches
        usual = answer.success and not answer.reset and not recovering and "next" in self._repairs
        if usual and replica.log[0][1] < answer.next_index <= before:  # only the match index changes
            replica.match_index[peer] = max(replica.match_index[peer], answer.next_index - 1)
            return
        answer = msgspec.structs.replace(answer, next_index=min(answer.next_index, replica.log_end[1] + 1))
        # A recovering voter gets the log, but its answers must not count toward a majority (rule 41).
        if recovering and "recovering" in self._repairs:
            next_index[peer] = answer.next_index
        else:
            self._transport.receive(peer, answer)
        if (answer.reset and "steps" in self._repairs) or before <= replica.log_begin:
            self.force_next_flush()  # resend, or continue after a snapshot, without waiting for the next heartbeat
        if "next" in self._repairs:
            lowest = max(2, replica.match_index[peer] + 1)
            next_index[peer] = max(lowest, next_index[peer] if answer.reset else max(before, next_index[peer]))

    def send_idle_heartbeat(self, now: float) -> bool:
        """Send the heartbeat if it is due and all peers are caught up. Return False if nothing was sent."""
        replica = self._replica
        peers = replica.receivers
        if now <= replica.append_due or not all(map(replica.is_caught_up, peers)):
            return False
        replica.append_due = now + replica.append_period_s
        last_term, last_index = replica.log_end
        heartbeat = Append(replica.term, replica.committed, last_index, last_term, ())
        for peer in peers:
            self._send(peer.name, heartbeat)
        return True

    def reset_match_index(self, peer: Peer) -> None:
        match = self._replica.match_index
        if peer in match:
            match[peer] = 0

    def is_far_behind(self, peer: Peer) -> bool:
        """Return True if the peer needs a snapshot, or more entries than fit into one message."""
        log = self._replica.log
        offset = self._replica.next_index[peer] - log[0][1]
        if offset <= 0 or self._batches.get(peer):
            return True
        return offset < len(log) and offset + len(_batch(log[offset:], self._batch_bytes_max)) < len(log)

    def is_caught_up(self, peer: Peer) -> bool:
        """Return True if the voter is connected and has acknowledged the whole log."""
        return self._transport.is_connected(peer) and self._replica.match_index[peer] == self._replica.log_end[1]


class Follower:
    """Checks a leader's messages before pysyncobj sees them, and corrects pysyncobj's answers."""

    _log = Logger(namespace="wampha.ledger.engine")

    def __init__(
        self,
        context: LedgerContext,
        sender: RaftSender,
        replica: Replica,
        transport: LinkTransport,
        snapshots: Snapshots,
    ) -> None:
        self._voters: Final = context.voters  # the nodes that this one may follow
        self._replica: Final = replica
        self._snapshots: Final = snapshots
        self._transport: Final = transport
        self._send: Final = sender.send_raft
        self._now: Final = context.clock.now
        self._election_timeout: Final = context.election_timeout
        self._counters: Final = context.counters
        self._repairs: Final = context.options.repairs
        self.last_heartbeat: Append | None = None  # the last one that changed nothing
        self.last_append_at = -NEVER_S
        self.contradiction: str | None = None  # describes the last message that violated invariant 1
        self.may_truncate = "known" not in self._repairs
        self._answer_override: tuple[int, bool] | None = None  # (next index, reset)

    def on_append(self, peer: Peer, append: Append) -> None:
        replica = self._replica
        if append.term < replica.term or not self._accept(peer, append.term):
            return
        if not contiguous(append):
            self._counters.add("control_frames_refused")
            return
        _, last, last_term = replica.log[-1]
        continues = append.previous_index == last and append.previous_term == last_term
        if not (continues and append.term == replica.term and replica.leader is peer):
            self._adjust_to(peer, append)
            return
        if not append.entries and append.commit == replica.committed:
            self.last_heartbeat = append
        replica.log.extend(append.entries)
        replica.commit(min(append.commit, replica.log[-1][1]))
        self.acknowledge(peer.name, append)

    def _adjust_to(self, peer: Peer, append: Append) -> None:
        """Let pysyncobj handle a message from a new leader, or one that does not continue this node's log."""
        log = self._replica.log
        committed = self._replica.committed
        if "known" in self._repairs and connects(append, log):
            append = without_known(append, log)
            end = self._replica.log_end[1]
            first_new = append.entries[0][1] if append.entries else end + 1
            if first_new <= committed:
                self._report_conflict(
                    "entry {index} from {peer} conflicts with a committed entry", peer=peer.name, index=first_new
                )
                return
            self.may_truncate = first_new <= end
        elif "steps" in self._repairs and (index := first_conflicting_index(append, log, committed)):
            self._answer_override = (index, True)
        try:
            self._transport.receive(peer, append)
        finally:
            self.may_truncate = "known" not in self._repairs
            self._answer_override = None

    def acknowledge(self, leader: str, append: Append) -> None:
        """Restart the election timer, and tell `leader` that this node has its log up to the end of `append`.

        The caller must have checked that the message matches this node's leader, term and log.
        """
        assert append.previous_index is not None, "the message continues the log"
        self.last_append_at = now = self._now()
        self._replica.election_deadline = now + self._election_timeout()
        next_index = append.previous_index + len(append.entries) + 1
        self._send(leader, Answer(append.term, next_index, reset=False, success=True))

    def on_piece(self, peer: Peer, piece: Piece) -> None:
        """Handle a snapshot piece, or the heartbeat that a leader sends while this node waits for a snapshot."""
        if piece.term < self._replica.term or not self._accept(peer, piece.term):
            return
        capped = piece
        if "tail" in self._repairs:
            capped = msgspec.structs.replace(piece, commit=min(piece.commit, self._replica.committed))
        self._transport.receive(peer, capped)  # the library treats it as a heartbeat
        if piece.snapshot:
            self._snapshots.receive(peer.name, piece)

    def correct_answer(self, answer: Answer) -> Answer:
        """Add the term to pysyncobj's answer, and after a conflict the index to resend from (defects D3, D19)."""
        next_index, reset = self._answer_override or (answer.next_index, answer.reset)
        return Answer(self._replica.term, next_index, reset, answer.success)

    def _accept(self, peer: Peer, term: int) -> bool:
        if peer.name not in self._voters:
            return False
        if term == self._replica.term and self._replica.is_leader:
            self._report_conflict("both {peer} and this node claim to lead term {term}", peer=peer.name, term=term)
            return False
        self.last_append_at = self._now()
        return True

    def _report_conflict(self, message: str, **fields: Any) -> None:
        """Record and log a leader's message that contradicts this node's Raft state. The caller must ignore it."""
        self.contradiction = message.format(**fields)
        self._counters.add("log_conflicts")
        self._log.critical(message, **fields)
