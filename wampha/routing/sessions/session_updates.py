"""Updates of this node's sessions on their way into the log: many in one entry, each once, in their order.

Facts that somebody waits for are reported at once.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import msgspec

from wampha.messages.relayed import SessionsReported
from wampha.routing.log_writer import LogWriter
from wampha.routing.ports import Ports
from wampha.state.changes import SessionsMatched
from wampha.state.commands import Command, Owner, Report
from wampha.state.session_updates import AnyFact, Detach, End, Join, Kill, Modify, Revive

INTERVAL_S: Final = 0.02  # from one report to the next: in a storm of logins each has some hundred facts
_FACTS_MAX: Final = 500  # of a report: applying it takes 2 ms
_BYTES_MAX: Final = 128 * 1024  # of the facts in a report; the largest one alone has less

_encode: Final = msgspec.msgpack.Encoder().encode

Told = Callable[[tuple[int, ...] | None], None]  # the sessions that were met, or None if it is not known


class _Entry:
    """One fact on its way."""

    __slots__ = ("deadline", "fact", "index", "met", "told")

    def __init__(self, fact: AnyFact, told: Told | None, deadline: float) -> None:
        self.fact: Final = fact
        self.told = told
        self.deadline: Final = deadline
        self.index = 0  # of the log entry that has it, once it was applied
        self.met: tuple[int, ...] | None = None if isinstance(fact, Kill | Modify | Revive) else ()

    def tell(self, met: tuple[int, ...] | None) -> None:
        told, self.told = self.told, None
        if told is not None:
            told(met)


class SessionUpdates(LogWriter[_Entry]):
    """Those of one node."""

    def __init__(self, ports: Ports) -> None:
        super().__init__(ports, repeats="reports_repeated", bytes_max=_BYTES_MAX, facts_max=_FACTS_MAX)
        self._last: tuple[Owner, int, Sequence[_Entry]] | None = None  # whose report was applied, its number and facts
        self._landed: Final[deque[_Entry]] = deque()  # applied, and somebody waits until that is safe
        self._awaited: Final[deque[_Entry]] = deque()  # that somebody waits for, by deadline
        self._afterwards: Final[deque[tuple[int, Callable[[], None]]]] = deque()  # (facts stated before, what to do)
        self._facts_stated = 0  # of this incarnation
        self._facts_applied = 0  # of them
        self._hurried = 0  # of them, those for which somebody waits
        self._reported_at = ports.clock.now() - INTERVAL_S
        self._withheld = False
        # Completes a Kill of this node that matched sessions of dead nodes (`resume/recovery.py`).
        self.kill_lost: Callable[[SessionsMatched, Told], None] = lambda change, told: told(change.sessions)

    # ---- what is to be reported

    def report(self, *facts: AnyFact) -> None:
        """Report these facts, with all others of this turn; nobody waits for them."""
        if not self._waiting and not self._batch and self._clock.now() >= self._reported_at + INTERVAL_S:
            self._clock.call_later(0, self._report)  # else the next tick will
        for fact in facts:
            self._enter(_Entry(fact, None, 0.0))

    def report_now(self, fact: AnyFact, told: Told) -> None:
        """State a fact at once; `told` is called when every node that may be serving knows it (rules 20-24).

        It gets the sessions that a Kill or Modify met; None if that is not known, at the latest after
        `decide_timeout_s`: the fact may take effect all the same.
        """
        entry = _Entry(fact, told, self._clock.now() + self._limits.decide_timeout_s)
        self._enter(entry)
        self._awaited.append(entry)
        self._report()

    def after(self, do: Callable[[], None], *, soon: bool = False) -> None:
        """Call `do` once everything that was stated until now has been applied; never if this incarnation ends.

        `soon`: what does not fit into the present report does not wait for the next tick.
        """
        self._afterwards.append((self._facts_stated, do))
        if soon:
            self._hurried = self._facts_stated
        self._report()
        self._go_on()

    def joining(self) -> Iterator[Join]:
        """The sessions that the tables do not show yet, some of which may be over."""
        return (entry.fact for entry in (*self._batch, *self._waiting) if isinstance(entry.fact, Join))

    @contextmanager
    def withheld(self) -> Iterator[None]:
        """While changes are looked at: what follows from them is reported later, and so told in its order."""
        self._withheld = True
        try:
            yield
        finally:
            self._withheld = False

    def _enter(self, entry: _Entry) -> None:
        self._facts_stated += 1
        self._waiting.append(entry)

    def _go_on(self) -> None:
        while self._afterwards and self._afterwards[0][0] <= self._facts_applied:
            self._afterwards.popleft()[1]()

    # ---- what the ledger tells

    def met(self, change: SessionsMatched) -> None:
        """A Kill or Modify has met these sessions; it may be one of this node's."""
        last = self._last
        if last is not None and (change.owner, change.report) == last[:2]:
            entry = last[2][change.place]
            entry.met = change.sessions
            if change.lost:  # also if the caller has stopped waiting
                told, entry.told = entry.told, None
                self.kill_lost(change, told or (lambda met: None))

    def installed(self) -> None:
        """A snapshot replaced the tables; what became of Kill and Modify that it has is not known."""
        self.settle()
        for entry in self._landed:
            if entry.met is None:
                entry.tell(None)
                entry.met = ()

    def notify_safe(self) -> None:
        """Tell those who wait for what is safe by now."""
        ledger = self._ledger
        while self._landed and self._landed[0].met is not None:
            entry = self._landed[0]
            if entry.index > ledger.safe or not ledger.serving():
                break
            self._landed.popleft()
            entry.tell(entry.met)

    def on_tick(self) -> None:
        """Propose again what was not decided; give up waiting for what takes too long."""
        if self._batch or self._waiting:
            self._report()
        while self._awaited and (self._awaited[0].told is None or self._awaited[0].deadline <= self._clock.now()):
            entry = self._awaited.popleft()
            if entry.told is not None:
                self._counters.add("wants_timed_out")
                entry.tell(None)
        if self._landed:
            self.notify_safe()
        if self._afterwards:
            self._go_on()

    def reset(self) -> None:
        """The incarnation is dead (rules 4, 28); reports begin anew."""
        waiting = [*self._landed, *self._batch, *self._waiting]
        super().reset()
        self._last = None
        self._facts_stated = self._facts_applied = self._hurried = 0
        for each in (self._landed, self._awaited, self._afterwards):
            each.clear()
        for entry in waiting:
            entry.tell(None)

    def stop(self) -> None:
        """Report nothing any more: the incarnation leaves (rules 5, 28)."""
        super().stop()
        self.reset()

    # ---- one report

    def _report(self) -> None:
        """Propose what is to be reported, unless a proposal is under way, or changes are being looked at."""
        if not self._withheld and self._write():
            self._counters.add("reports")
            self._reported_at = self._clock.now()

    def _next(self) -> list[_Entry]:
        batch = super()._next()
        if self._waiting:
            last, following = batch[-1].fact, self._waiting[0].fact
            # Details that come with a session are announced with it, so they need to be in the same entry of the log.
            if isinstance(last, Join) and isinstance(following, Modify) and following.session == last.session:
                batch.append(self._waiting.popleft())
        return batch

    def _size(self, fact: _Entry) -> int:
        return len(_encode(fact.fact))

    def _command_of(self, batch: Sequence[_Entry]) -> Command:
        if any(isinstance(entry.fact, End | Detach) for entry in batch):
            self._mark(self._number)
        return Report(self._ledger.owner, self._number, tuple(entry.fact for entry in batch))

    def _mark(self, number: int) -> None:
        """Tell every node where those events end that belong before what this report tells (`meta/event_fence.py`)."""
        for owner in self._ledger.tables.up:
            if owner != self._ledger.owner:
                self._outbox.forward(owner, SessionsReported(number))

    def _applied_number(self) -> int:
        return self._ledger.tables.session_table.reported(self._ledger.owner).number

    def _took_effect(self, batch: Sequence[_Entry]) -> None:
        owner = self._ledger.owner
        index = self._ledger.tables.session_table.reported(owner).index
        self._facts_applied += len(batch)
        self._last = (owner, self._number, batch)
        for entry in batch:
            if entry.told is not None:
                entry.index = index
                self._landed.append(entry)

    def _answered(self) -> None:
        if not self._batch:
            self.notify_safe()
        if len(self._waiting) >= _FACTS_MAX or self._hurried > self._facts_applied:
            self._clock.call_later(0, self._report)
        self._go_on()
