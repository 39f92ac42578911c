"""The ledger of a node alone: every command is applied at once, and a journal keeps what is to outlive the process."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from wampha.ledger.journal import Journal
from wampha.logger import Logger
from wampha.routing.ports import Cancellable, Clock, LedgerEvents
from wampha.state.commands import (
    AddRegistration,
    AddRoute,
    Command,
    Leave,
    Outcome,
    Owner,
    RemoveRegistration,
    RemoveRoute,
    Up,
)
from wampha.state.machine import Machine

RECONCILE_S: Final = 0.05  # as often as the ledger of a cluster
_BATCHED_COMMANDS: Final = frozenset((AddRoute, RemoveRoute, AddRegistration, RemoveRegistration))


class LocalLedger:
    """Applies commands to the machine it is given, in the order in which they are proposed."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(
        self,
        *,
        machine: Machine,
        owner: Owner,
        clock: Clock,
        events: LedgerEvents,
        version: str = "",
        flush_follows: Callable[[], bool] = lambda: False,
        journal: Journal | None = None,
    ) -> None:
        """`flush_follows`: whether `flush` will be called behind what is being done now. `journal`: the machine's."""
        self.machine: Final = machine
        self.owner: Final = owner
        self.tables: Final = machine.tables  # no snapshot will ever replace them
        self._clock: Final = clock
        self._events: Final = events
        self._version: Final = version
        self._journal: Final = journal
        self.applied = journal.index if journal else 0
        self.safe = self.applied  # all that has been applied: nobody else serves
        self._serving = False
        self._timer: Cancellable | None = None
        self._unreported = False  # rows have changed
        self._report_timer: Cancellable | None = None  # of that, in the next turn
        self._flush_follows: Final = flush_follows

    def __repr__(self) -> str:
        return f"<LocalLedger {self.owner.name} serving={self._serving} applied={self.applied}>"

    @property
    def recovering(self) -> bool:
        return False

    def serving(self) -> bool:
        return self._serving

    def propose(self, command: Command, outcome: Callable[[Outcome], None]) -> None:
        """Apply the command; `outcome` is called before this returns, and so is `LedgerEvents.applied`.

        But many routes and registrations may change in one turn: that is told together by `flush`, or before any other
        change.
        """
        self.applied = self.safe = index = self.applied + 1
        result = self.machine.execute(index, command)
        if type(command) not in _BATCHED_COMMANDS:
            if self._journal and result is Outcome.OK:
                self._journal.add(command)
            self._report_changes()
        else:
            self._unreported = True
            if self._report_timer is None and not self._flush_follows():
                self._report_timer = self._clock.call_later(0, self._on_report_timer)
        outcome(result)

    def flush(self) -> None:
        """Tell which rows have changed; at the latest done in the next turn. Raises nothing: whoever calls it is not
        to blame."""
        if self._unreported:
            try:
                self._report_changes()
            except Exception:
                self._log.failure("changes could not be told")

    def _report_changes(self) -> None:
        self._unreported = False
        changes = self.machine.take_changes()
        if changes:
            self._events.applied(changes)

    def _on_report_timer(self) -> None:
        self._report_timer = None
        self.flush()

    def start(self) -> None:
        """Come up and serve."""
        self.propose(Up(self.owner, (), "", self._version, self.machine.reads), _assert_ok)
        self._serving = True
        self._events.serving_changed(True)
        self._tick()

    def transfer_leadership(self, done: Callable[[], None]) -> None:
        """There is nobody to lead instead: call `done()` at once."""
        done()

    def leave(self, done: Callable[[], None]) -> None:
        """Serve no longer, leave, call `done()`; all at once."""
        if self._serving:
            self._serving = False
            self.propose(Leave(self.owner), _assert_ok)
        done()

    def stop(self) -> None:
        """Serve no longer; the next tick is cancelled."""
        self._serving = False
        for timer in (self._timer, self._report_timer):
            if timer:
                timer.cancel()
        if self._journal:
            self._journal.close(self.applied)

    def status(self) -> dict[str, Any]:
        """What an operator or a test asks."""
        return {
            "name": self.owner.name,
            "role": "single",
            "has_leader": True,
            "leading": True,
            "applied": self.applied,
            "committed": self.applied,
            "safe": self.applied,
            "serving": self._serving,
        }

    def _tick(self) -> None:
        self._timer = self._clock.call_later(RECONCILE_S, self._tick)
        self._events.ticked()
        if self._journal:
            self._journal.ticked(self._clock.now(), self.applied)


def _assert_ok(outcome: Outcome) -> None:
    assert outcome is Outcome.OK, f"a node alone was refused by its own table: {outcome}"
