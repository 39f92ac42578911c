"""Leases: who may serve for how long, and what everybody who may serve has applied (rules 11-21).

Pure: every instant is given by the caller, from the leader's own clock.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from wampha.ledger.timing import K, Timing
from wampha.ledger.voter_recovery import VoterRecoveries
from wampha.state.commands import Owner
from wampha.state.tables import Tables


@dataclass
class LeaseRecord:
    """What is known of one incarnation (rule 14)."""

    end: float  # on the leader's clock, stretched by k: the lease is over then on every clock
    applied: int
    seen: float  # the last ping; later by the time in which the leader stood still since
    out_of_contact: bool = False  # it had not heard this leader for long when it sent that


class LeaseBook:
    """One term of one leader; thrown away with it (rule 12)."""

    def __init__(
        self, *, timing: Timing, name: str, voters: tuple[str, ...], term: int, now: float, held_until: float
    ) -> None:
        """`held_until`: nothing is granted or claimed before (rule 54)."""
        self._timing: Final = timing
        self._held_until: Final = held_until
        # Each other voter -> the latest stamp that it echoed in this term, and that of a majority; see `quorum_time`.
        self._echoes: Final = {voter: -math.inf for voter in voters if voter != name}
        self._echoed_by_majority = self._majority_of_echoes()
        self.records: Final[dict[Owner, LeaseRecord]] = {}
        self.dying: Final[set[Owner]] = set()
        self.voter_recoveries: Final = VoterRecoveries()
        self.term: Final = term
        self.since: Final = now
        self._silent_since = now  # who has never pinged this leader
        self._applied_history: Final[deque[tuple[float, int]]] = deque()  # (when, own applied index), of the last lease
        self.start: int | None = None  # index where this leader's first command was applied, at the latest
        self.claim = 0

    # ---- quorum

    def record_echo(self, voter: str, stamp: float, now: float) -> None:
        """Rule 11: in this term the voter has heard what this leader sent at `stamp`. Not for recovering voters."""
        if voter in self._echoes and stamp <= now:
            self._echoes[voter] = max(stamp, self._echoes[voter])
            self._echoed_by_majority = self._majority_of_echoes()

    def echo(self, voter: str) -> float:
        """The latest stamp that the voter echoed in this term; minus infinity if none."""
        return self._echoes.get(voter, -math.inf)

    def quorum_time(self, now: float) -> float:
        """Tq: a majority of the voters followed this leader at that time or later."""
        return min(now, self._echoed_by_majority)

    def _majority_of_echoes(self) -> float:
        """The latest stamp that a majority echoed, which this node counts to; infinity if it is one alone."""
        return sorted([math.inf, *self._echoes.values()], reverse=True)[(len(self._echoes) + 1) // 2]

    def quorate(self, now: float) -> bool:
        return self.quorum_time(now) + self._timing.lease_s > now

    def must_step_down(self, now: float) -> bool:
        """Rule 17."""
        return now - max(self.quorum_time(now), self.since) > self._timing.lease_s

    # ---- leases

    def may_grant(self, now: float) -> bool:
        """Whether leases may be granted and indices claimed at all (rules 12, 54)."""
        return self.start is not None and now >= self._held_until

    def own_lease_end(self, now: float) -> float:
        """Rule 16; the leader holds no lease before it could grant one."""
        return self.quorum_time(now) + self._timing.leader_lease_s if self.may_grant(now) else -math.inf

    def record_ping(self, owner: Owner, applied: int, now: float, heard: float = math.inf) -> None:
        """Rule 14, for every ping; `heard`: the latest stamp of this term that the incarnation has heard."""
        record = self.records.setdefault(owner, LeaseRecord(-math.inf, 0, now))
        record.applied = max(record.applied, applied)
        record.seen = now
        record.out_of_contact = now - heard > self._timing.election_max_s

    def has_ample_lease(self, owner: Owner, now: float) -> bool:
        """Whether the incarnation's lease has more than half of its time left."""
        record = self.records.get(owner)
        return record is not None and record.end - now > self._timing.granted_s / 2

    def grant(self, owner: Owner, applied: int, tables: Tables, now: float, asked: float) -> float:
        """Rules 13, 14: the seconds for which the incarnation may serve; 0 if it may not. `note` comes first.

        They count from when it has asked, which this node heard at `asked`.

        One that lags behind the claim gets nothing, so nobody waits for it longer than k F (rule 24).
        """
        if not self.may_grant(now) or owner not in tables.up or owner in self.dying:
            return 0.0
        if applied < max(self.start or 0, self.claim, self._required_index(now)):
            return 0.0
        left = min(self.quorum_time(now) + self._timing.lease_s - asked, self._timing.granted_s)
        if left <= 0:
            return 0.0
        record = self.records[owner]
        record.end = max(record.end, asked + K * left)
        return left

    def next_end(self, now: float) -> float:
        """When the next booked lease will be over; infinity if none runs."""
        return min((record.end for record in self.records.values() if record.end > now), default=math.inf)

    # ---- barrier

    def advance(self, own: Owner, applied: int, tables: Tables, now: float) -> bool:
        """Rules 20, 21: raise `claim` as far as every possible holder of a lease allows; True if it moved."""
        if not self.may_grant(now):
            return False
        self._record_applied(applied, now)
        if self.claim == applied:
            return False
        reported = [self._reported(owner) for owner in tables.up if owner != own and self._may_hold(owner, tables, now)]
        claim = min([applied, *reported])
        if claim <= self.claim:
            return False
        self.claim = claim
        return True

    def _record_applied(self, applied: int, now: float) -> None:
        history = self._applied_history
        if not history or now - history[-1][0] >= self._timing.ping_s:
            history.append((now, applied))
        while len(history) > 1 and history[1][0] <= now - self._timing.lease_s:
            history.popleft()

    def _required_index(self, now: float) -> int:
        """Rule 24: what the leader had applied a lease ago. Whoever has less gets nothing.

        Else it would hold up the claim for ever: what it reports bounds the claim, and it would never miss the claim.
        """
        at, applied = self._applied_history[0] if self._applied_history else (now, 0)
        return applied if at <= now - self._timing.lease_s else 0

    def _reported(self, owner: Owner) -> int:
        record = self.records.get(owner)
        return record.applied if record else 0

    def _may_hold(self, owner: Owner, tables: Tables, now: float) -> bool:
        """Whether the incarnation may hold a lease. One that is not in `up` any more holds none: it left, was proven
        dead, or was declared dead after its lease (rules 5, 26-28)."""
        if owner in self.dying:
            return False
        record = self.records.get(owner)
        if record and record.end > now:
            return True
        age = now - self.since
        if record is None and owner.name == tables.previous_leader:
            return age < K * self._timing.leader_lease_s
        return age < self._timing.stretched_lease_s

    # ---- death

    def discount_pause(self, seconds: float, now: float) -> None:
        """Rule 26: nobody was silent while this process could not hear. A ping may have been read since it woke."""
        if seconds > 0:
            self._silent_since = min(now, self._silent_since + seconds)
            for record in self.records.values():
                record.seen = min(now, record.seen + seconds)

    def mark_dying(self, own: Owner, tables: Tables, now: float, hung_up: Mapping[str, float]) -> list[Owner]:
        """Rule 26: the incarnations to be declared dead now; they get no lease any more in this term.

        `hung_up`: the peers that have ended their link, and since when they have not come back.
        """
        if self.start is None or now - self.since <= self._timing.stretched_lease_s:
            return []
        newest = _newest(tables.up)
        dead = [
            owner
            for owner in tables.up
            if owner != own and (owner in self.dying or self._is_dead(owner, newest[owner.name], now, hung_up))
        ]
        self.dying.update(dead)
        return dead

    def _is_dead(self, owner: Owner, newest: Owner, now: float, hung_up: Mapping[str, float]) -> bool:
        record = self.records.get(owner)
        if record and record.end > now:
            return False
        silent_since = record.seen if record else self._silent_since
        if owner != newest or now - silent_since >= self._timing.silence_s:
            return True
        since = hung_up.get(owner.name, now)
        return now - since >= self._timing.lease_s and not (record and self._was_partitioned(record, since))

    def _was_partitioned(self, record: LeaseRecord, since: float) -> bool:
        """Whether there was no contact already when the link ended: it ended for that, and the process may live.

        Its clients are sent away first then (rule 4); until that they are sent what others publish.
        """
        return record.out_of_contact or since - record.seen > self._timing.election_min_s


def _newest(up: Mapping[Owner, int]) -> dict[str, Owner]:
    """By name, the incarnation that came up last."""
    return {owner.name: owner for owner, _ in sorted(up.items(), key=lambda item: item[1])}
