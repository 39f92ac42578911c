"""How a leader makes another voter lead before it stops (Raft thesis section 3.10; protocol rules 5, 11-17, 20, 45).

It takes no further commands, waits until a voter holds its whole log, and tells that one to campaign at once. Whoever
hears of the higher term votes: nobody refuses for the old leader's sake, and nothing relies on that. A lease that the
old leader granted is over at Tq + F, and Tq lies before the vote of a majority (rule 11), so a new leader waits for its
holders however it was elected (rule 20 b); the old leader's own lease is over at Tq + LS (rules 16, 20 c). The vote is
used within raftMax of the candidacy, as any (rule 45). A voter without memory is never told to campaign: it has
acknowledged nothing (rule 41).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from wampha.ledger.context import LedgerContext, RaftSender
from wampha.ledger.engine import Engine
from wampha.ledger.frames import TimeoutNow
from wampha.ledger.lease import LeaseBook


class LeadershipTransfer:
    """One leader's attempt in one term; over when it leads no longer, or after `Timing.hand_over_s`."""

    def __init__(self, context: LedgerContext, sender: RaftSender, engine: Engine, now: float) -> None:
        self._engine: Final = engine
        self._timing: Final = context.timing
        self._send: Final = sender.send_raft
        self._term: Final = engine.term
        self._deadline: Final = now + (context.timing.hand_over_s if len(context.voters) > 1 else 0.0)
        self._asked: Final[Counter[str]] = Counter()
        self._next_request_at = now
        engine.hold_commands(True)

    def advance(self, book: LeaseBook | None, now: float) -> bool:
        """Ask whoever can lead, one after the other, the one heard last first; False when all is over."""
        engine = self._engine
        if book is None or not engine.is_leader or engine.term != self._term or now >= self._deadline:
            engine.hold_commands(False)
            return False
        ready = engine.caught_up_voters()
        if ready and now >= self._next_request_at:
            voter = min(ready, key=lambda name: (self._asked[name], -book.echo(name), name))
            self._asked[voter] += 1
            self._next_request_at = now + self._timing.hand_over_step_s
            self._send(voter, TimeoutNow(self._term))
        return True


class LeadershipTransfers:
    """Those of one node: one attempt at a time, and who wants to be told when it is over."""

    def __init__(self) -> None:
        self._attempt: LeadershipTransfer | None = None
        self._waiting: list[Callable[[], None]] = []

    def request(self, done: Callable[[], None], begin: Callable[[], LeadershipTransfer] | None) -> None:
        """`done` is among those that `advance` returns later; `begin` makes an attempt, if this node leads."""
        self._waiting.append(done)
        if self._attempt is None and begin is not None:
            self._attempt = begin()

    @property
    def pending(self) -> bool:
        """Whether there is an attempt."""
        return self._attempt is not None

    def abandon(self) -> None:
        """This node has left the cluster in which it led."""
        self._attempt = None

    def advance(self, book: LeaseBook | None, now: float) -> list[Callable[[], None]]:
        """Go on with the attempt; returns whom to tell that there is none, or none any more."""
        if self._attempt is not None and self._attempt.advance(book, now):
            return []
        self._attempt = None
        callbacks, self._waiting = self._waiting, []
        return callbacks
