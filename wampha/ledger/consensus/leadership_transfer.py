"""Transfer leadership to another voter before a shutdown (Raft thesis section 3.10; protocol rules 5, 11-17, 20, 45).

The leader stops appending commands, waits until a voter has its whole log, and asks that voter to start an election.
Voters never refuse a vote to protect the old leader, and safety does not depend on such a refusal:

    * The old leader's grants end at most one lease time after a majority last confirmed it, which was before the vote
      (rule 11). Every new leader waits for their holders, however it was elected (rule 20 b).
    * The old leader's own lease also counts from that last confirmation (rules 16, 20 c).
    * Like any vote, these votes count only within the longest election timeout of the election's start (rule 45).
    * A recovering voter is never chosen, because its acknowledgements do not count (rule 41).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container
from typing import Final

from wampha.ledger.consensus.engine import Engine
from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.frames import TimeoutNow
from wampha.ledger.lease import LeaseBook


class LeadershipTransfer:
    """An attempt to transfer leadership. It ends when this node stops leading, or after `Timing.hand_over_s`."""

    def __init__(
        self, context: LedgerContext, sender: RaftSender, engine: Engine, now: float, preferred: Container[str] = ()
    ) -> None:
        self._preferred: Final = preferred
        self._engine: Final = engine
        self._timing: Final = context.timing
        self._send: Final = sender.send_raft
        self._term: Final = engine.term
        self._deadline: Final = now + (context.timing.hand_over_s if len(context.voters) > 1 else 0.0)
        self._asked: Final[Counter[str]] = Counter()
        self._next_request_at = now
        engine.hold_commands(True)

    def advance(self, book: LeaseBook | None, now: float) -> bool:
        """Ask a voter with the whole log to start an election. Return False once the transfer is done or timed out.

        At most one request goes out per `hand_over_step_s`. Voters are asked in rotation, starting with the
        `preferred` one that the leader has heard from most recently.
        """
        engine = self._engine
        if book is None or not engine.is_leader or engine.term != self._term or now >= self._deadline:
            engine.hold_commands(False)
            return False
        ready = engine.caught_up_voters()
        if ready and now >= self._next_request_at:
            *_, voter = min((self._asked[name], name not in self._preferred, -book.echo(name), name) for name in ready)
            self._asked[voter] += 1
            self._next_request_at = now + self._timing.hand_over_step_s
            self._send(voter, TimeoutNow(self._term))
        return True


class LeadershipTransfers:
    """Runs at most one leadership transfer at a time, and collects the callbacks that wait for its end."""

    def __init__(self) -> None:
        self._attempt: LeadershipTransfer | None = None
        self.waiting: list[Callable[[], None]] = []  # never empty while a transfer runs

    def request(self, done: Callable[[], None], begin: Callable[[], LeadershipTransfer] | None) -> None:
        """Start a leadership transfer by calling `begin`, unless one is running.

        When the transfer has ended, `advance` returns `done` for its caller to call. Pass None as `begin` if this node
        is not the leader.
        """
        self.waiting.append(done)
        if self._attempt is None and begin is not None:
            self._attempt = begin()

    @property
    def pending(self) -> bool:
        return self._attempt is not None

    def abandon(self) -> None:
        """Drop the running transfer, as this node left its cluster. The next `advance` returns the callbacks."""
        self._attempt = None

    def advance(self, book: LeaseBook | None, now: float) -> list[Callable[[], None]]:
        """Continue the running transfer. If it has ended, or there is none, return the waiting callbacks."""
        if self._attempt is not None and self._attempt.advance(book, now):
            return []
        self._attempt = None
        callbacks = self.waiting
        self.waiting = []
        return callbacks
