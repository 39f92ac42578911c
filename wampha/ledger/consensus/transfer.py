"""Send and receive the pieces of a snapshot, for a leader or for a founder (protocol rule 253).

* Only a few pieces may be unacknowledged, because a slow link's queue would otherwise overflow.
* An open link loses nothing, so each piece is sent once. Repetitions would queue behind the originals on a slow link,
  and cause further repetitions.
* After a lost link or a new term, the sender asks how many pieces have arrived, and continues from there.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, Protocol

import attrs

from wampha.ledger.context import RaftSender
from wampha.ledger.frames import Entry, Piece
from wampha.system.logger import Logger

UNDER_WAY_MAX: Final = 4  # pieces per receiver and event-loop iteration; so many may be unacknowledged
_UNDER_WAY_BYTES_MAX: Final = 6 << 20  # unless they have this size already, because one event can fill a link's frame
WINDOW_BYTES: Final = 3 << 19  # more pieces may be, up to this size
RESEND_S: Final = 1.0  # the first piece, or a query, is sent again after this time
STALL_MAX_S: Final = 120.0  # between two acknowledgements; the largest piece needs 89 s at 200 kB/s
QUERY: Final = 1 << 31  # the number of an empty piece that is never the next one, so a receiver only answers it
_PATIENCE_MIN_S: Final = 3.0
_PATIENCE_MAX_S: Final = 30.0


class Source(Protocol):
    """Encodes the tables, as they were when the snapshot started, in pieces."""

    def recipe(self) -> Callable[[], bytes] | None:
        """Return a function that encodes the next piece, or None after the last one."""

    def stop(self) -> None:
        """Abandon the snapshot."""


class Sink(Protocol):
    """Builds new tables from the pieces of a snapshot."""

    def add(self, piece: bytes) -> int:
        """Add the next piece, and return the progress in percent. Raises ValueError if it is unreadable."""

    def install(self) -> None:
        """Replace the current tables with the new ones. Raises ValueError if pieces are missing."""


@attrs.define(eq=False, repr=False)
class Snapshot:
    """A snapshot whose pieces are encoded for each receiver. Keeping their bytes would double the node's memory."""

    source: Source
    ends: tuple[Entry, Entry]  # the last two log entries that the snapshot covers
    index: int  # of the last one
    _pieces: list[Callable[[], bytes]] = attrs.field(init=False, factory=list)

    def __del__(self) -> None:
        self.source.stop()

    def piece(self, number: int) -> bytes | None:
        """Return a piece by its number, or None after the last one. Pieces must first be requested in order."""
        if number == len(self._pieces) and (recipe := self.source.recipe()):
            self._pieces.append(recipe)
        return self._pieces[number]() if number < len(self._pieces) else None


def patience_s(ran_s: float) -> float:
    """Return how long an interrupted copy is kept. A longer wait would cost more than the copy's repetition."""
    return min(max(ran_s, _PATIENCE_MIN_S), _PATIENCE_MAX_S)


def describe_share(percent: int, received_bytes: int) -> str:
    """Describe a copy's progress. The percentage counts rows, so only the size rises steadily with large events."""
    return f"{percent} % of its data ({received_bytes / 10**6:.1f} MB)"


@dataclass
class _Progress:
    snapshot: Snapshot
    began_at: float
    is_flowing: bool = False  # the receiver has answered since the last interruption
    asks_at: float = -math.inf  # unless an acknowledgement arrives before
    kept_until: float = -math.inf  # after an interruption, even if the receiver is not listed
    sent: int = 0
    taken: int = 0
    offsets: list[int] = field(default_factory=lambda: [0])  # piece number -> the bytes before that piece

    def interrupt(self, now: float) -> None:
        if self.is_flowing:
            self.kept_until = now + patience_s(now - self.began_at)
        self.is_flowing = False
        self.asks_at = -math.inf


class SnapshotSender:
    """The transfers of snapshots to other nodes."""

    _log = Logger(namespace="wampha.ledger.engine")

    def __init__(self, sender: RaftSender, begin: Callable[[], Snapshot]) -> None:
        self._to: Final[dict[str, _Progress]] = {}  # receiver -> its transfer
        self._began: Final[dict[str, float]] = {}  # receiver -> start of its transfer; at most one starts per RESEND_S
        self._send: Final = sender.send_raft
        self._begin: Final = begin
        self._term = 0
        self.snapshot: Snapshot | None = None

    def send_pieces(self, receivers: Iterable[str], *, first: int, term: int, commit: int, now: float) -> None:
        """Start or continue the transfers to `receivers`. Cancel all others, unless they are interrupted.

        `first` is the log's first index.
        """
        if term != self._term:  # the receivers may have ignored the pieces of the former term
            self._term = term
            for progress in self._to.values():
                progress.interrupt(now)
        wanted = list(receivers)
        for name in [name for name, each in self._to.items() if name not in wanted and now > each.kept_until]:
            del self._to[name]
        if not (wanted or self._to):
            self.stop()
        for name in wanted:
            if name not in self._to and now - self._began.get(name, now - RESEND_S) >= RESEND_S:
                self._began[name] = now
                self._to[name] = _Progress(self._current_snapshot(first), now)
            if name in self._to:
                self._continue(name, self._to[name], commit, now)

    def on_taken(self, name: str, index: int, count: int, now: float) -> int:
        """Record that a receiver has `count` pieces of the snapshot at `index`, and return their size, or else 0."""
        progress = self._to.get(name)
        if not progress or progress.snapshot.index != index:
            return 0
        if count == 0:
            if progress.taken:  # it has lost all pieces
                del self._to[name]
            return 0
        count = min(count, len(progress.offsets) - 1)  # it may have more from a canceled transfer
        if progress.is_flowing:
            progress.taken = max(progress.taken, count)
            progress.sent = max(progress.sent, count)
        else:
            progress.taken = count
            progress.sent = count
        progress.is_flowing = True
        progress.asks_at = now + STALL_MAX_S
        progress.kept_until = -math.inf
        return progress.offsets[progress.taken]

    def needed(self) -> int | None:
        """Return the log index at which the oldest snapshot being sent ends, or None if none is being sent.

        The log must keep its entries from that index on, because the receiver needs them next.
        """
        return min((progress.snapshot.index for progress in self._to.values()), default=None)

    def taken_bytes(self) -> dict[str, int]:
        """Return the size of the acknowledged pieces, by receiver."""
        return {name: progress.offsets[progress.taken] for name, progress in self._to.items()}

    def on_link_lost(self, name: str, now: float) -> None:
        """Interrupt the transfer to a disconnected receiver. It continues if that reconnects within `patience_s`."""
        self._began.pop(name, None)
        if progress := self._to.get(name):
            progress.interrupt(now)

    def stop(self) -> None:
        self._to.clear()
        self.snapshot = None

    def _current_snapshot(self, first: int) -> Snapshot:
        """Return the cached snapshot, or start a new one if it ends before `first`, the log's first index."""
        if self.snapshot is None or self.snapshot.index < first:
            self.snapshot = self._begin()
        return self.snapshot

    def _continue(self, name: str, progress: _Progress, commit: int, now: float) -> None:
        if now >= progress.asks_at:
            self._ask(name, progress, commit, now)
        elif progress.is_flowing:
            self._fill_window(name, progress, commit)

    def _ask(self, name: str, progress: _Progress, commit: int, now: float) -> None:
        """Send a small piece, whose acknowledgement shows that the receiver listens, and where to continue."""
        if progress.is_flowing:
            self._log.warn(
                "{peer} has acknowledged no piece of its copy for {seconds:g} s; check its load and its link",
                peer=name,
                seconds=STALL_MAX_S,
            )
        progress.is_flowing = False
        progress.asks_at = now + RESEND_S
        if progress.taken:
            self._send(name, Piece(self._term, commit, progress.snapshot.index, QUERY, b"", None))
        else:
            self._send_piece(name, progress, 0, commit)

    def _fill_window(self, name: str, progress: _Progress, commit: int) -> None:
        offsets = progress.offsets
        taken = progress.taken
        for number in range(progress.sent, progress.sent + UNDER_WAY_MAX):
            window_bytes = _UNDER_WAY_BYTES_MAX if number < taken + UNDER_WAY_MAX else WINDOW_BYTES
            is_full = offsets[number] - offsets[taken] >= window_bytes
            if is_full or offsets[number] == offsets[number - 1]:  # only the final piece is empty
                break
            self._send_piece(name, progress, number, commit)

    def _send_piece(self, name: str, progress: _Progress, number: int, commit: int) -> None:
        snapshot = progress.snapshot
        offsets = progress.offsets
        data = snapshot.piece(number) or b""
        if number + 1 == len(offsets):
            offsets.append(offsets[-1] + len(data))
        self._send(name, Piece(self._term, commit, snapshot.index, number, data, None if data else snapshot.ends))
        progress.sent = number + 1


class SnapshotReceiver:
    """A leader's snapshot that this node is receiving."""

    def __init__(self, leader: str, piece: Piece, sink: Sink, now: float) -> None:
        self.leader = leader
        self.index: Final = piece.snapshot
        self.sink: Final = sink
        self.taken = self.percent = 0
        self._received_bytes = 0
        self._began_at: Final = now
        self.kept_until = math.inf  # finite from the loss of the link until the next piece

    @property
    def is_interrupted(self) -> bool:
        return self.kept_until < math.inf

    def matches(self, leader: str, piece: Piece) -> bool:
        """Return True if the piece belongs to this snapshot. Its term may differ, because all its data is committed."""
        return (self.leader, self.index) == (leader, piece.snapshot)

    def add(self, piece: Piece) -> None:
        """Add a piece if it is the next in order, and ignore it otherwise. Raises ValueError if it is unreadable."""
        self.kept_until = math.inf
        if piece.number == self.taken:
            self.percent = self.sink.add(piece.data) if piece.data else 100
            self.taken += 1
            self._received_bytes += len(piece.data)

    def on_link_lost(self, now: float) -> None:
        self.kept_until = min(self.kept_until, now + patience_s(now - self._began_at))

    def waiting_reason(self) -> str:
        share = describe_share(self.percent, self._received_bytes)
        interruption = "; a lost link has interrupted the copy" if self.is_interrupted else ""
        return f"it is catching up with the leader {self.leader}, and has {share}{interruption}"
