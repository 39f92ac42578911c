"""Rebuild the tables from the frames of a journal."""

from __future__ import annotations

from typing import Final

import msgspec

from wampha.ledger.journal_file import COMMAND, END, INDEX_BYTES, PIECE, Frame
from wampha.state.commands import Command, EndPeriod, Keep, Leave, Owner, UnreadableError, Up, decode
from wampha.state.cookie_table import PERIOD_S
from wampha.state.machine import Machine, SnapshotRestore

_REPLAY_OWNER: Final = Owner("", 0)  # replaces the original owners of replayed commands


class Replay:
    """Loads journal frames, one at a time, into an empty state machine."""

    def __init__(self, machine: Machine) -> None:
        self._machine: Final = machine
        self._restoring: SnapshotRestore | None = None
        self.index = 0  # the last log index applied
        self.snapshot_ends = 0  # file offset of the end of the snapshot
        self._keep_count = 0  # number of `Keep` commands replayed
        self._time_ms = 0  # the highest time of any frame, because the wall clock may have been wrong for a while
        self._owner_is_up = False

    def add(self, frame: Frame, end_offset: int) -> None:
        """Apply the next frame, which ends at `end_offset` in the file. Raises UnreadableError for unknown content."""
        self._time_ms = max(self._time_ms, frame.time_ms)
        if frame.kind == PIECE:
            self._restoring = self._restoring or SnapshotRestore(self._machine)
            self._restoring.add(frame.content)
        elif frame.kind == END and len(frame.content) == INDEX_BYTES:
            if self._restoring:
                self._restoring.install()
            self._restoring = None
            self.index = int.from_bytes(frame.content, "big")
            self.snapshot_ends = end_offset
        elif frame.kind == COMMAND:
            self._replay(decode(frame.content))
        else:
            raise UnreadableError(f"It has a frame of the unknown kind {frame.kind}.")

    @property
    def in_snapshot(self) -> bool:
        """True if a snapshot has started but not ended. Nothing of such a snapshot is in the tables."""
        return self._restoring is not None

    def end(self, now_ms: int) -> EndPeriod | None:
        """Finish the replay, and remove the cookies that have expired since the last frame was written.

        Return the command that records this expiry, for the caller to add to the journal, or None if none is needed.
        """
        if self._owner_is_up:
            self._execute(Leave(_REPLAY_OWNER))
        self._machine.take_changes()
        self._machine.tables.dead.clear()
        cookies = self._machine.tables.cookies
        periods = int((now_ms - self._time_ms) / 1000 / PERIOD_S)
        if periods <= 0 or not len(cookies):
            return None
        cookies.end_periods(periods)
        return EndPeriod(_REPLAY_OWNER, cookies.period - 1)

    def _replay(self, command: Command) -> None:
        if not self._owner_is_up:
            self._owner_is_up = True
            self._execute(Up(_REPLAY_OWNER, (), "", "", self._machine.reads))
        if isinstance(command, EndPeriod):  # it may stand for several periods that passed while no node ran
            cookies = self._machine.tables.cookies
            cookies.end_periods(max(0, command.period - cookies.period))
        if isinstance(command, Keep):
            self._keep_count += 1
            command = msgspec.structs.replace(command, number=self._keep_count)
        self._execute(msgspec.structs.replace(command, owner=_REPLAY_OWNER))

    def _execute(self, command: Command) -> None:
        self.index += 1
        self._machine.execute(self.index, command)
