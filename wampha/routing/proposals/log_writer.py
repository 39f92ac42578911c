"""Write items, such as session updates or stored events, to the replicated log: batched, in order and exactly once.

    queue -> one numbered batch at a time -> the tables show its number -> `_took_effect`
                  ^             |
                  `-------------'  proposed again if the outcome is unknown

The tables accept only an incarnation's next batch number (`state/apply_sessions.py`, `state/apply_events.py`). So
proposing an applied batch again is harmless.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Command, Outcome


class LogWriter[Fact](Part, ABC):
    """The base class for batched writes to the replicated log. Each subclass writes one kind of item (*fact*)."""

    def __init__(self, ports: Ports, *, repeats: str, bytes_max: int, facts_max: float = math.inf) -> None:
        """Create a writer whose batches hold at most `facts_max` items and `bytes_max` bytes.

        A larger item gets its own batch. `repeats` names the metric that counts repeated proposals.
        """
        self._repeats: Final = repeats
        self._bytes_max: Final = bytes_max
        self._facts_max: Final = facts_max
        self._ledger: Final = ports.ledger
        self._limits: Final = ports.limits
        self._store_limits: Final = ports.stores.limits
        self._counters: Final = ports.counters
        self._outbox: Final = ports.outbox
        self._clock: Final = ports.clock
        self._waiting: Final[deque[Fact]] = deque()
        self._batch: Sequence[Fact] = ()  # the batch that is not yet known to be applied
        self._command: Command | None = None  # carries the last batch
        self._number = 0  # this incarnation's last batch number
        self._proposed = False  # a proposal is in flight
        self._stopped = False

    @abstractmethod
    def _size(self, fact: Fact) -> int:
        """Return the size in bytes of one queued item."""

    @abstractmethod
    def _command_of(self, batch: Sequence[Fact]) -> Command:
        """Return the command that carries `batch` under the current batch number."""

    @abstractmethod
    def _applied_number(self) -> int:
        """Return the number of this node's last batch that the replicated tables have applied."""

    @abstractmethod
    def _took_effect(self, batch: Sequence[Fact]) -> None:
        """Let the subclass finish a batch that this node's tables have now applied. Other nodes may still lack it."""

    @abstractmethod
    def _answered(self) -> None:
        """Let the subclass react to a proposal's outcome, even an unknown one, for example with the next batch."""

    def _write(self) -> bool:
        """Propose the next batch to the log, or repeat one that was not applied. Return True if this proposed one.

        Nothing is proposed if there are no items, the writer is stopped, or a proposal still awaits its outcome.
        """
        self.settle()
        command = self._command
        if self._stopped or self._proposed:
            return False
        if self._batch and command is not None:
            self._counters.add(self._repeats)
            command = self._command = self._repeated(command)
        elif self._waiting:
            self._batch = self._next()
            self._number += 1
            command = self._command = self._command_of(self._batch)
        else:
            return False
        self._proposed = True
        self._ledger.propose(command, partial(self._decided, command))
        return True

    def _repeated(self, command: Command) -> Command:
        """Return the command with which to propose the pending batch again."""
        return command

    def _next(self) -> list[Fact]:
        """Remove the items of the next batch from the queue and return them."""
        batch = [self._waiting.popleft()]
        bytes_left = self._bytes_max - self._size(batch[0])
        while self._waiting and len(batch) < self._facts_max:
            bytes_left -= self._size(self._waiting[0])
            if bytes_left < 0:
                break
            batch.append(self._waiting.popleft())
        return batch

    def settle(self) -> None:
        """If the tables show that the pending batch was applied, pass it to `_took_effect` and allow the next one."""
        if self._batch and self._applied_number() >= self._number:
            batch = self._batch
            self._batch = ()
            self._proposed = False
            self._took_effect(batch)

    def _decided(self, command: Command, _: Outcome) -> None:
        if command is self._command:  # otherwise it belongs to an earlier batch or a dead incarnation
            self._proposed = False
            self.settle()
        self._answered()

    def reset(self) -> None:
        """Drop all unwritten items and restart the batch numbers.

        Called when the cluster has declared this node dead (protocol rules 4, 28).
        """
        self._waiting.clear()
        self._batch = ()
        self._command = None
        self._proposed = False
        self._number = 0

    def stop(self) -> None:
        """Make this writer propose no more batches, since this node is leaving the cluster (protocol rules 5, 28)."""
        self._stopped = True
