"""Propose the commands by which nodes join the cluster, leave it, or are declared dead (protocol rules 5, 25, 26).

Membership changes only through the log, so all nodes agree on when a node's sessions and routes end.

* A process proposes its own `Up` until it is a member. That entry also declares its known predecessors dead, so a
  restart need not wait for their leases (rule 25).
* Only the leader proposes `Down`, for the members that `lease.py` or `exits.py` selects. The command names the term,
  because a deposed leader's command may still enter the log later (rule 26).
* A stopping node proposes `Leave`, so that the others need not wait for its silence (rule 5).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

import attrs

from wampha.base.clock import Cancellable, Clock
from wampha.routing.ports import Time
from wampha.state.commands import KEYS_SINCE, Command, Down, Incarnation, Leave, Outcome, SetTime, Up
from wampha.state.tables import Tables


class Proposer(Protocol):
    @property
    def tables(self) -> Tables: ...

    @property
    def time(self) -> Time: ...

    def propose(self, command: Command, outcome: Callable[[Outcome], None]) -> None: ...

    def up_refused(self, incarnation: Incarnation) -> None:
        """Rejoin under a new identity, because the cluster has refused to admit `incarnation`: it is dead."""


@attrs.define(eq=False, repr=False, kw_only=True)
class MembershipProposals:
    """Proposes the commands that add a node (`Up`), declare it dead (`Down`), or remove it at shutdown (`Leave`).

    At most one command of each kind is in flight for each incarnation (one run of a node).
    """

    _ledger: Proposer
    _clock: Clock
    _leave_s: float  # timeout for leaving
    _address: str
    _version: str
    _reads: int  # the highest command version that this release can read
    _leave_timer: Cancellable | None = attrs.field(init=False, default=None)
    _on_left: Callable[[], None] | None = attrs.field(init=False, default=None)
    _in_flight: set[tuple[type[Command], Incarnation]] = attrs.field(init=False, factory=set)

    def propose_up(self, incarnation: Incarnation, succeeds: Sequence[int], tables: Tables) -> None:
        """Propose that this node's `incarnation` joins the cluster, unless it is a member or that proposal is pending.

        `succeeds` lists its earlier member ids, which are dead. A voter joins even before it may vote (rule 25).
        """
        if incarnation not in tables.up:
            self._propose_once(Up(incarnation, tuple(succeeds), self._address, self._version, self._reads), incarnation)

    def propose_down(self, incarnations: Iterable[Incarnation], term: int) -> None:
        """Propose to declare these cluster members dead. Only the leader of `term` calls this (protocol rule 26)."""
        for incarnation in incarnations:
            self._propose_once(Down(incarnation, term), incarnation)

    def leave(self, incarnation: Incarnation, tables: Tables, done: Callable[[], None]) -> None:
        """Propose to remove this node's `incarnation` from the cluster. Retry while the outcome is unknown (rule 5).

        Call `done()` once the outcome is known, or after `leave_s`. If `incarnation` is not a member, propose nothing,
        and call `done()` in the next event-loop iteration.
        """
        self._on_left = done
        wait_s = self._leave_s if incarnation in tables.up else 0.0
        self._leave_timer = self._clock.call_later(wait_s, self._finish)
        if incarnation in tables.up:
            self._propose_leave(incarnation)

    def stop(self) -> None:
        if self._leave_timer:
            self._leave_timer.cancel()

    def _propose_leave(self, incarnation: Incarnation) -> None:
        def on_outcome(outcome: Outcome) -> None:
            if outcome is not Outcome.UNKNOWN:
                self._finish()
            elif self._on_left:
                self._propose_leave(incarnation)

        self._propose(Leave(incarnation), on_outcome)

    def _propose(self, command: Command, on_outcome: Callable[[Outcome], None]) -> None:
        """Propose a command that may remove a node, after the time for that node's testaments (protocol rule 152)."""
        if self._ledger.tables.newest >= KEYS_SINCE:
            self._ledger.propose(SetTime(self._ledger.time.now_ms()), lambda _: None)
        self._ledger.propose(command, on_outcome)

    def _finish(self) -> None:
        done = self._on_left
        self._on_left = None
        if done:
            done()

    def _propose_once(self, command: Command, incarnation: Incarnation) -> None:
        key = (type(command), incarnation)
        if key in self._in_flight:
            return
        self._in_flight.add(key)

        def on_outcome(outcome: Outcome) -> None:
            self._in_flight.discard(key)
            if outcome is Outcome.DEAD and isinstance(command, Up):
                self._ledger.up_refused(incarnation)

        self._propose(command, on_outcome)
