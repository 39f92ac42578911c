"""Reading a journal: the tables as they were when the process ended that wrote it."""

from __future__ import annotations

from typing import Final

import msgspec

from wampha.ledger.journal_file import COMMAND, END, INDEX_BYTES, PIECE, Frame
from wampha.state.commands import Command, EndPeriod, Keep, Leave, Owner, UnreadableError, Up, decode
from wampha.state.cookie_table import PERIOD_S
from wampha.state.machine import Machine, Restoring

_REPLAY_OWNER: Final = Owner("", 0)  # in whose name the commands of former processes are repeated


class Replay:
    """Brings a machine that is new to where another one was, frame by frame."""

    def __init__(self, machine: Machine) -> None:
        self._machine: Final = machine
        self._restoring: Restoring | None = None
        self.index = 0  # up to which the log went
        self.snapshot_ends = 0  # where in the file
        self._keep_count = 0  # commands about kept events that have been repeated
        self._time_ms = 0  # of the latest frame: a clock may have been wrong for a while
        self._owner_is_up = False  # whether _PAST is up

    def add(self, frame: Frame, end_offset: int) -> None:
        """The next frame, and where it ends; raises UnreadableError if this release does not know what it says."""
        self._time_ms = max(self._time_ms, frame.time_ms)
        if frame.kind == PIECE:
            self._restoring = self._restoring or Restoring(self._machine)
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
            raise UnreadableError(f"It has a frame of kind {frame.kind}.")

    @property
    def in_snapshot(self) -> bool:
        """Whether the end of a snapshot is missing: without it nothing of it is there."""
        return self._restoring is not None

    def end(self, now_ms: int) -> EndPeriod | None:
        """Forget what has run out since the last frame; returns what the next process has to know of that."""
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
        if isinstance(command, EndPeriod):  # the last one of several, if no process was there to end them
            cookies = self._machine.tables.cookies
            cookies.end_periods(max(0, command.period - cookies.period))
        if isinstance(command, Keep):
            self._keep_count += 1
            command = msgspec.structs.replace(command, number=self._keep_count)
        self._execute(msgspec.structs.replace(command, owner=_REPLAY_OWNER))

    def _execute(self, command: Command) -> None:
        self.index += 1
        self._machine.execute(self.index, command)
