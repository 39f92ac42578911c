"""Send the founder's stored data to the voters that have pledged to its cluster (protocol rule 65).

The data travels like a leader's snapshot, but in term 0, which no leader has.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from wampha.ledger.context import RaftSender
from wampha.ledger.frames import Piece, Taken
from wampha.ledger.snapshots import Snapshot, SnapshotSender
from wampha.ledger.stored_data import Position, StoredData
from wampha.state.commands import VERSION
from wampha.state.snapshot import Decoder, Encoder

FOUNDING_TERM: Final = 0
_SKIPPED_ENTRIES: Final = 3  # a new log starts after these, so that a node with an empty log needs a snapshot


def initial_data(offer: StoredData, generation: int, now_ms: int) -> StoredData:
    """Turn the founder's offer into the first state of the cluster of `generation` (protocol rule 68)."""
    offer.expire_cookies(now_ms)
    index = offer.last_index + _SKIPPED_ENTRIES
    return StoredData(tables=offer.tables, position=Position(generation, index), last_index=index, time_ms=now_ms)


class InitialDataSender:
    """Sends the initial data as it was at the start, even after the founder's cluster has changed the tables."""

    def __init__(self, sender: RaftSender, data: StoredData) -> None:
        self._index: Final = data.last_index
        self.piece: Final = Encoder(data.tables).piece
        entry = (b"", self._index, FOUNDING_TERM)
        snapshot = Snapshot(self, (entry, entry), self._index)
        self._sender: Final = SnapshotSender(sender, lambda: snapshot)
        self._receivers: list[str] = []

    def stop(self) -> None:
        """Keep the encoder when the last receiver is done, because another voter may pledge later."""

    def send(self, receivers: Iterable[str], now: float) -> None:
        """Start or continue the transfers to `receivers`, and cancel all others."""
        self._receivers = list(receivers)
        self._sender.send_pieces(self._receivers, first=0, term=FOUNDING_TERM, commit=0, now=now)

    def on_taken(self, voter: str, taken: Taken, now: float) -> None:
        """Send the next pieces, because a voter has acknowledged earlier ones."""
        self._sender.on_taken(voter, taken.snapshot, taken.pieces, now)
        self.send(self._receivers, now)


class InitialDataReceiver:
    """Builds the initial data from the founder's pieces."""

    def __init__(self, generation: int) -> None:
        self._generation: Final = generation
        self._decoder: Final = Decoder(VERSION)
        self.pieces = 0  # the number of pieces added

    def add(self, piece: Piece, now_ms: int) -> StoredData | None:
        """Add a piece if it is the next in order. Return the data after the last one. Raises UnreadableError."""
        if piece.number != self.pieces:
            return None
        if not piece.ends:
            self._decoder.add(piece.data)
            self.pieces += 1
            return None
        tables, position = self._decoder.tables(), Position(self._generation, piece.snapshot)
        self.pieces += 1
        return StoredData(tables=tables, position=position, last_index=piece.snapshot, time_ms=now_ms)

    def acknowledgement(self, piece: Piece) -> Taken:
        """Build the answer to a piece. After a lost link, the founder starts over and accepts no higher count."""
        return Taken(FOUNDING_TERM, piece.snapshot, min(self.pieces, piece.number + 1))
