"""Snapshots of the tables, and how a leader sends one to a follower that is too far behind."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.frames import Answer, Entry, Piece, Taken
from wampha.ledger.replica import Replica
from wampha.logger import Logger
from wampha.state.commands import UnsupportedError

UNDER_WAY_MAX: Final = 4  # pieces under way to one receiver; bounds what it has to read in one turn
RESEND_S: Final = 1.0  # unacknowledged pieces are sent again after this time
UNKNOWN_OUTCOME: Final = 7  # a result code of pysyncobj
LOG_TIMES_MAX: Final = 4  # at this multiple of its limit, the log is cut even if a peer still needs the entries


class Source(Protocol):
    """A snapshot of a table as it was when it began."""

    def piece(self) -> bytes | None:
        """The next piece, or None after the last."""

    def stop(self) -> None:
        """No more pieces are wanted."""


class Sink(Protocol):
    """A table that is made from pieces."""

    def add(self, piece: bytes) -> None:
        """Take the next piece; raises ValueError if it cannot be read."""

    def install(self) -> None:
        """Replace the present table by what the pieces made; raises ValueError if some are missing."""


class StateMachine(Protocol):
    """The replicated tables, as the engine uses them."""

    def apply(self, index: int, data: bytes, /) -> Any:
        """Apply a command. Called once for each command, in log order."""

    def begin_snapshot(self) -> Source: ...

    def begin_restore(self) -> Sink: ...


class Snapshot:
    """Pieces, made when they are asked for and kept for others."""

    def __init__(self, source: Source, ends: tuple[Entry, Entry]) -> None:
        """`ends`: the last two entries that the table has applied."""
        self._source: Final = source
        self._pieces: Final[list[bytes]] = []
        self._complete = False
        self.ends: Final = ends
        self.index: Final = ends[1][1]

    def piece(self, number: int) -> bytes | None:
        """The piece of that number, at most the next one to be made; None after the last."""
        if number == len(self._pieces) and not self._complete:
            piece = self._source.piece()
            if piece is None:
                self._complete = True
            else:
                self._pieces.append(piece)
        return self._pieces[number] if number < len(self._pieces) else None

    def stop(self) -> None:
        self._source.stop()


@dataclass
class _Progress:
    snapshot: Snapshot
    progressed_at: float  # when the receiver took something last
    sent: int = 0
    taken: int = 0
    last: int | None = None  # number of the last piece, once it was sent


class SnapshotSender:
    """What one leader sends."""

    def __init__(self, sender: RaftSender, begin: Callable[[], Snapshot]) -> None:
        self._send: Final = sender.send_raft
        self._begin: Final = begin
        self._snapshot: Snapshot | None = None
        self._to: Final[dict[str, _Progress]] = {}
        self._began: Final[dict[str, float]] = {}  # receiver -> when its transfer began; it has at most one a second

    def send_pieces(self, receivers: Iterable[str], *, first: int, term: int, commit: int, now: float) -> None:
        """Send what can be sent to those, and to nobody else; `first` is the index where the log begins."""
        wanted = list(receivers)
        for name in [name for name in self._to if name not in wanted]:
            del self._to[name]
        if not wanted:
            self.stop()
            return
        for name in wanted:
            if name not in self._to and now - self._began.get(name, now - RESEND_S) >= RESEND_S:
                self._began[name] = now
                self._to[name] = _Progress(self._current_snapshot(first), now)
        for name, progress in self._to.items():
            self._send_to(name, progress, term, commit, now)

    def on_taken(self, name: str, index: int, count: int, now: float) -> None:
        """The receiver has taken so many pieces of the snapshot up to `index`; fewer than before if it lost them."""
        progress = self._to.get(name)
        if progress and progress.snapshot.index == index and count <= progress.sent:
            if count < progress.taken:
                progress.sent = count
            progress.taken, progress.progressed_at = count, now

    def needed(self) -> int | None:
        """The first index of the log that must stay for those who receive."""
        return min((progress.snapshot.index for progress in self._to.values()), default=None)

    def on_link_lost(self, name: str) -> None:
        """The link to the receiver is down: it begins anew."""
        self._to.pop(name, None)
        self._began.pop(name, None)

    def stop(self) -> None:
        """Nobody receives anything any more."""
        self._to.clear()
        if self._snapshot:
            self._snapshot.stop()
            self._snapshot = None

    def _current_snapshot(self, first: int) -> Snapshot:
        """The present snapshot, if the log goes on where it ends."""
        if self._snapshot is None or self._snapshot.index < first:
            if self._snapshot:
                self._snapshot.stop()
            self._snapshot = self._begin()
        return self._snapshot

    def _send_to(self, name: str, progress: _Progress, term: int, commit: int, now: float) -> None:
        if now - progress.progressed_at > RESEND_S:
            progress.sent, progress.progressed_at = progress.taken, now
        snapshot = progress.snapshot
        while progress.sent < progress.taken + UNDER_WAY_MAX and (
            progress.last is None or progress.sent <= progress.last
        ):
            data = snapshot.piece(progress.sent)
            if data is None:
                progress.last = progress.sent
            ends = snapshot.ends if data is None else None
            self._send(name, Piece(term, commit, snapshot.index, progress.sent, data or b"", ends))
            progress.sent += 1


class SnapshotReceiver:
    """What one follower receives of one snapshot from one leader."""

    def __init__(self, leader: str, piece: Piece, sink: Sink) -> None:
        self._from: Final = (leader, piece.term, piece.snapshot)
        self._sink: Final = sink
        self.taken = 0

    def matches(self, leader: str, piece: Piece) -> bool:
        """Whether the piece belongs to this snapshot."""
        return self._from == (leader, piece.term, piece.snapshot)

    def add(self, piece: Piece) -> None:
        """Take it, if it is the next one; raises ValueError if it cannot be read."""
        if piece.number == self.taken:
            if piece.data:
                self._sink.add(piece.data)
            self.taken += 1

    def install(self) -> None:
        """Replace the table; raises ValueError if pieces are missing."""
        self._sink.install()


class Snapshots:
    """What is sent, what is received, and how long the log is."""

    _log = Logger(namespace="wampha.ledger.engine")

    def __init__(self, context: LedgerContext, sender: RaftSender, replica: Replica, machine: StateMachine) -> None:
        self._replica: Final = replica
        self._machine: Final = machine
        self._send: Final = sender.send_raft
        self._now: Final = context.clock.now
        self._counters: Final = context.counters
        self._options: Final = context.options
        self._sending: Final = SnapshotSender(sender, self._begin)
        self._receiving: SnapshotReceiver | None = None
        self.installed = 0
        self._log_bytes = 0  # of what the log had when it was cut last, and of what has been applied since
        self._cut_at_bytes = context.options.log_bytes_max

    def on_applied(self, size: int) -> None:
        """Entries of so many bytes have been applied."""
        self._log_bytes += size

    def on_link_lost(self, name: str) -> None:
        """The link to the peer is down: what was under way begins anew."""
        self._sending.on_link_lost(name)
        self._receiving = None

    def trim(self) -> None:
        """Cut the older half of a log that has grown too long, but for what connected peers still need.

        It grows no longer than LOG_TIMES_MAX times its bound for their sake.
        """
        replica, entries_max, bytes_max = self._replica, self._options.log_entries_max, self._options.log_bytes_max
        length = len(replica.log)
        if length <= entries_max and self._log_bytes <= self._cut_at_bytes:
            return
        keep = min(replica.applied - 1, max(replica.log_end[1] - entries_max // 2, self._index_for_half(bytes_max)))
        needed = min(replica.first_needed_index(), self._sending.needed() or replica.applied)
        overgrown = length > LOG_TIMES_MAX * entries_max or self._log_bytes > LOG_TIMES_MAX * bytes_max
        if needed < keep and overgrown:
            self._counters.add("log_cuts_forced")
            self._sending.stop()
        else:
            keep = min(keep, needed)
        replica.discard_before(keep)
        self._log_bytes = sum(len(entry[0]) for entry in replica.log[:])
        self._cut_at_bytes = max(bytes_max, self._log_bytes + bytes_max // 8)  # others may need it

    def _index_for_half(self, bytes_max: int) -> int:
        """The first index from which on the log has half of so many bytes."""
        room = bytes_max // 2
        log: list[Entry] = list(self._replica.log[:])
        for command, index, _ in reversed(log):
            room -= len(command)
            if room < 0:
                return index
        return 0

    # ---- out

    def send_pieces(self) -> None:
        """Send what can be sent to those who need it."""
        replica = self._replica
        self._sending.send_pieces(
            [peer.name for peer in replica.lagging_peers()],
            first=replica.log_begin,
            term=replica.term,
            commit=replica.committed,
            now=self._now(),
        )

    def _begin(self) -> Snapshot:
        log = self._replica.log
        offset = self._replica.applied - log[0][1]
        assert offset > 0, "the log always has the last two entries that were applied"
        return Snapshot(self._machine.begin_snapshot(), (log[offset - 1], log[offset]))

    def on_taken(self, name: str, taken: Taken) -> None:
        """A receiver says how far it is."""
        if taken.term == self._replica.term:
            self._sending.on_taken(name, taken.snapshot, taken.pieces, self._now())

    # ---- in

    def receive(self, leader: str, piece: Piece) -> None:
        """Take a piece of the leader's snapshot, and say how far we are."""
        if piece.snapshot <= self._replica.applied:
            self._receiving = None
            self._answer(leader, reset=True)
            return
        if piece.number == 0 and not (self._receiving and self._receiving.matches(leader, piece)):
            self._receiving = SnapshotReceiver(leader, piece, self._machine.begin_restore())
        receiving = self._receiving
        if receiving is None or not receiving.matches(leader, piece):
            self._send(leader, Taken(self._replica.term, piece.snapshot, 0))
            return
        try:
            receiving.add(piece)
            if piece.ends and receiving.taken > piece.number:
                self._receiving = None
                self._install(receiving, piece.ends)
                self._answer(leader, reset=False)
            else:
                self._send(leader, Taken(self._replica.term, piece.snapshot, receiving.taken))
        except UnsupportedError:
            self._receiving = None  # whoever drives this engine sees the reason at the machine
            self._counters.add("snapshots_refused")
        except Exception:
            # The answer says what is true all the same: everything applied is in the leader's log (D18).
            self._receiving = None
            self._counters.add("snapshots_refused")
            self._log.failure("a snapshot could not be installed")
            self._answer(leader, reset=True)

    def _answer(self, leader: str, *, reset: bool) -> None:
        self._send(leader, Answer(self._replica.term, self._replica.applied + 1, reset, True))

    def _install(self, receiving: SnapshotReceiver, ends: tuple[Entry, Entry]) -> None:
        """Replace table and log by a snapshot that is complete."""
        previous, last = ends
        if last[1] != previous[1] + 1 or last[1] <= self._replica.applied:
            raise ValueError("the entries at the end of the snapshot do not fit")
        tail = self._verified_tail(last[1], last[2])
        receiving.install()
        self._replica.replace((previous, last, *tail), last[1])
        self.installed += 1
        # Nobody will ever say what became of proposals that the snapshot jumped over (D7).
        self._replica.fail_pending_up_to(last[1], UNKNOWN_OUTCOME)

    def _verified_tail(self, index: int, term: int) -> list[Entry]:
        """The entries behind a snapshot that ends at (index, term), if the log has that entry (Raft section 7).

        They may have been acknowledged: the leader may count on them.
        """
        log: list[Entry] = list(self._replica.log[:])
        offset = index - log[0][1]
        return log[offset + 1 :] if 0 <= offset < len(log) and log[offset][2] == term else []
