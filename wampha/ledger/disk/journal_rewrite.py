"""Write the file that replaces the journal, in small steps (protocol rules 62, 259, 425).

The new file has a snapshot of the tables, and then the commands that were applied meanwhile. Writing it in one step
would block the event loop.

* The new file replaces the journal only when it is whole and synced, so a crash leaves the old one valid (rule 62).
* The new commands wait in memory, and a heavy load could keep the rewrite from ending. So a rewrite that *lags* behind
  them runs faster, and then asks for a pause of the publishers (rule 259).
* The rewrite measures its waits for the disk, to tell a slow disk from a heavy load (rule 425).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.ledger.disk.journal_file import COMMAND, HEADS, NUMBER_BYTES, PIECE, Frame, pack
from wampha.ledger.disk.journal_writer import JournalWriter
from wampha.ledger.disk.stored_data import persistent_part
from wampha.ledger.disk.testament_notes import snapshot_notes
from wampha.limits import MIB
from wampha.state.snapshot import Encoder
from wampha.state.tables import Tables

_SNAPSHOT_QUEUE_BYTES: Final = 4 * MIB  # pause a rewrite while more than this is queued for the disk
_PORTION_BYTES: Final = MIB  # of the newer commands in one step, because a full queue would cause another rewrite
_LEAD: Final = 16  # a rewrite must write this many bytes for each byte of new commands
_LAG_BYTES: Final = 2 * MIB  # of commands beyond that: the rewrite hurries; at three times as many, publishers pause
_URGENT_PIECES: Final = 10  # per tick while the old file is outdated; at most 20 ms of work
_SLOW_BYTES_PER_S: Final = 32 * MIB  # a faster disk counts as healthy, so the load is the cause of its lag


class Rewrite:
    """An attempt to replace the journal with a snapshot, and with the commands that are applied meanwhile.

    Discard it after any exception, because its file may then lack a piece.
    """

    def __init__(
        self, writer: JournalWriter, tables: Tables, *, generation: int | None, end: bytes, wall_ms: Callable[[], int]
    ) -> None:
        """Take a snapshot of `tables`, and begin the new file. `end` is the frame that closes the snapshot."""
        head = HEADS[1 if generation is None else 2]
        self._writer: Final = writer
        self._generation: Final = generation
        self._wall_ms: Final = wall_ms

        # The bytes given to the writer, the rest of `_encoder` and `_notes`, and `_tail` add up to the current tables.
        self._encoder: Final = Encoder(persistent_part(tables))
        self._notes: Final = snapshot_notes(tables)
        self._tail: Final = bytearray(end)  # it shrinks only after the last piece, so the file is whole if it is empty
        self._snapshot_bytes = len(head) + len(end)  # and the pieces so far
        self._erased: Final = tables.kept.erased  # the mark of the last deletion that the snapshot includes

        self.lag_bytes = 0  # the new commands, less one `_LEAD`th of the written bytes; negative if it is ahead
        self._excused_bytes = 0  # no publisher pauses for a lag up to this size
        self._disk_wait_s = 0.0  # the time in which the disk had a long queue
        self._written_before: Final = writer.written_bytes
        # A retry on a disk that is still nearly full will probably fail, so no publisher pauses for it.
        self._has_room: Final = not (writer.failure and writer.survey.is_nearly_full())

        writer.begin(head)  # last, because it clears `writer.failure`

    def add(self, frame: bytes) -> None:
        """Remember a command that was applied after the snapshot."""
        self._tail.extend(frame)
        self.lag_bytes += len(frame)

    def advance(self, *, is_urgent: bool) -> bool:
        """Queue the next parts of the new file. Return True once it is whole, and its renaming is queued too."""
        writer = self._writer
        pieces = _URGENT_PIECES if is_urgent else 1
        for _ in range(pieces):
            if writer.queued_bytes > _SNAPSHOT_QUEUE_BYTES:
                break
            data = self._take_next_part()
            writer.fill(data)
            self.lag_bytes -= len(data) // _LEAD
            if not self._tail:
                writer.replace(self._generation, self._erased, self._snapshot_bytes)
                return True
        return False

    def _take_next_part(self) -> bytes:
        if piece := self._encoder.piece():
            data = pack(Frame(PIECE, self._wall_ms(), piece))
            self._snapshot_bytes += len(data)
        elif note := next(self._notes, None):
            index = b"" if self._generation is None else bytes(NUMBER_BYTES)  # only `end` has the snapshot's index
            data = pack(Frame(COMMAND, self._wall_ms(), index + note))
            self._snapshot_bytes += len(data)
        else:
            data = bytes(self._tail[:_PORTION_BYTES])
            del self._tail[:_PORTION_BYTES]
        return data

    # ---- the lag

    @property
    def lags(self) -> bool:
        return self.lag_bytes > _LAG_BYTES

    @property
    def needs_pause(self) -> bool:
        """True if the lag is so large that the publishers of stored events must pause."""
        return self._has_room and self.lag_bytes > max(3 * _LAG_BYTES, self._excused_bytes)

    @property
    def is_disk_slow(self) -> bool:
        """True if this rewrite has waited longer than a healthy disk needs for the bytes written meanwhile."""
        return self._disk_wait_s > (self._writer.written_bytes - self._written_before) / _SLOW_BYTES_PER_S

    def excuse_lag(self) -> None:
        self._excused_bytes = self.lag_bytes

    def count_disk_wait(self, elapsed_s: float) -> None:
        """Blame the disk for the time since the last tick, if its queue is long."""
        if self._writer.queued_bytes > _SNAPSHOT_QUEUE_BYTES / 2:
            self._disk_wait_s += elapsed_s


def has_short_queue(writer: JournalWriter) -> bool:
    """Return True if a new rewrite could queue its first piece at once."""
    return writer.queued_bytes < _SNAPSHOT_QUEUE_BYTES
