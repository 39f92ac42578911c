"""Slow down the callers whose calls take too many bytes (protocol rule 248).

The node stops reading from such a caller, as it does for a rate limit. The call itself is not pending yet.
"""

from __future__ import annotations

import enum
import math
from collections import Counter
from typing import Final, NoReturn

import attrs

from wampha.errors import RetryLater, Unavailable
from wampha.limits import KIB, MIB
from wampha.messages.model import NO_OPTIONS, Call, Interrupt
from wampha.routing.ports import Cancellable, Ports
from wampha.routing.rpc.call_bytes import LARGE_CALL_BYTES, CallBytes, CallingUser
from wampha.routing.rpc.full_connections import FULL, OVERFULL, FullConnections
from wampha.routing.runtime.parts import Part
from wampha.routing.sessions.session import Session, audit_fields
from wampha.state.tables import Callee

STALL_S: Final = 5.0  # without any room
_STALL_SHARE: Final = 0.25  # of the time after which a callee counts as not reading; a blocked sender reads nothing
_DEFAULT_BYTES: Final = 128 * MIB  # in place of `calls_bytes_max`, for the calls that would join a queue
_NO_INVOCATION: Final = Interrupt(2**53 - 1, NO_OPTIONS)  # a valid id that no session reaches, so it has no effect
_RESERVE: Final = 2  # the multiple of a limit for the calls that other calls may depend on
_ALLOWANCE_BYTES: Final = 16 * KIB  # each user may add this much to a full connection, so ordinary calls don't wait
_RENEWAL_S: Final = 2.0  # of the allowances, so that callers with a reserve cannot starve the others
_CALL_OVERHEAD_BYTES: Final = 100  # of a queued INVOCATION
_RETRY_S: Final = 0.05
_REST_S: Final = 0.0005  # between two retries, for each waiting caller; far more than the cost of its retry
_FORGET_S: Final = 1.0  # a caller that has not tried for so long after its turn starts a new wait
_PING_S: Final = 1.0  # a waiting caller's heartbeats get no answer, so it needs another sign of life
_REPORT_S: Final = 10.0  # between two reports of one cause


class Cause(enum.Enum):
    """A reason to slow a caller down. Its value is the setting."""

    SESSION = "session_calls_bytes_max"
    NODE = "calls_bytes_max"
    CALLEE = "client_queue_bytes_max"


_EXPLANATIONS: Final = {
    Cause.SESSION: "the session's pending calls have too many bytes",
    Cause.NODE: "the pending calls on this node have too many bytes",
    Cause.CALLEE: "the callee gets calls faster than it reads them",
}


@attrs.define
class _Wait:
    """A caller's wait for room. It also covers the calls that follow a refused one."""

    procedure: str
    since: float
    pinged_at: float
    retried_at: float | None = None  # set from the time that the caller may try again until it does


@attrs.define
class _Allowances:
    """The bytes that each user has added to one full connection."""

    since: float
    used: Counter[CallingUser] = attrs.Factory(Counter)


class CallerPacing(Part):
    """Decides which of this node's callers must wait before their next call, in all realms."""

    def __init__(self, ports: Ports, call_bytes: CallBytes, connections: FullConnections) -> None:
        self._waits: Final[dict[Session, _Wait]] = {}  # by caller, oldest first
        self._allowances: Final[dict[int, _Allowances]] = {}  # by the full callee's session id
        self._reported_at: Final[dict[Cause, float]] = {}
        self._bytes: Final = call_bytes
        self._connections: Final = connections
        self._limits: Final = ports.limits
        self._clock: Final = ports.clock
        self._outbox: Final = ports.outbox
        self._counters: Final = ports.counters
        self._audit: Final = ports.audit
        self._timer: Cancellable | None = None

    def admit(self, caller: Session, call: Call, callee: Callee | None, timeout_s: float) -> None:
        """Raise RetryLater if a new call must wait, or Unavailable if it has waited too long for room.

        `callee` is the one that may get the call, if any connection is full.
        """
        cause = self._cause(caller, call, callee)
        if cause is not None:
            self._slow_down(caller, call, cause, timeout_s)
        self._end_wait(caller, call)

    def admit_part(self, caller: Session, part: Call, callee: Callee) -> None:
        """Treat a later part of a progressive call like `admit` and `note_sent`. The node keeps no such payload."""
        if self._overfills(caller, callee):
            self._slow_down(caller, part, Cause.CALLEE, math.inf)
        self._end_wait(caller, part)
        self.note_sent(caller, part, callee)

    def note_sent(self, caller: Session, call: Call, callee: Callee) -> None:
        """Count an admitted call toward its user's allowance, if the callee's connection is full."""
        if self._connections.level(callee):
            allowances = self._allowances.setdefault(callee.session, _Allowances(self._clock.now()))
            allowances.used[CallingUser.of(caller)] += _CALL_OVERHEAD_BYTES + len(call.payload.data)
            self._schedule()

    # ---- the limits

    def _cause(self, caller: Session, call: Call, callee: Callee | None) -> Cause | None:
        if callee is not None and self._overfills(caller, callee):
            return Cause.CALLEE
        if len(call.payload.data) <= LARGE_CALL_BYTES:
            return None
        if self._exceeds_own_limit(caller):
            return Cause.SESSION
        if self._exceeds_node_limit(caller, call):
            return Cause.NODE
        return None

    def _overfills(self, caller: Session, callee: Callee) -> bool:
        """Return True if the callee's connection is full, and the caller's user has used its allowance there."""
        level_max = OVERFULL if caller.invocations else FULL
        if self._connections.level(callee) < level_max or callee.session not in self._allowances:
            return False
        return self._allowances[callee.session].used[CallingUser.of(caller)] >= _ALLOWANCE_BYTES

    def _exceeds_own_limit(self, caller: Session) -> bool:
        limit = caller.bounds.calls_bytes
        if caller.invocations:
            limit *= _RESERVE
        return 0 < limit <= self._bytes.pending_by_session[caller]

    def _exceeds_node_limit(self, caller: Session, call: Call) -> bool:
        """Return True if `calls_bytes_max` makes the call wait.

        Without a value, only a call that would wait anyway does. Running calls may depend on any other.
        """
        limit = self._limits.calls_bytes_max
        if limit is None:
            return not caller.invocations and self._exceeds_share(caller, _DEFAULT_BYTES) and _would_queue(caller, call)
        is_first_call = caller not in self._bytes.pending_by_session  # such as from a handler's second session
        if caller.invocations or is_first_call:
            limit *= _RESERVE
        return self._exceeds_share(caller, limit)

    def _exceeds_share(self, caller: Session, limit: int) -> bool:
        """Return True if the node keeps `limit` bytes, and the caller's user has at least an equal share of those."""
        if self._bytes.kept_bytes < limit:
            return False
        users = self._bytes.kept_by_user
        return users[CallingUser.of(caller)] >= limit / len(users)

    # ---- waiting

    def _slow_down(self, caller: Session, call: Call, cause: Cause, timeout_s: float) -> NoReturn:
        now = self._clock.now()
        wait = self._waits.get(caller)
        if wait is None:
            wait = _Wait(call.procedure, since=now, pinged_at=now)
            self._waits[caller] = wait
            self._counters.add("callers_slowed")
            self._schedule()
        wait.procedure = call.procedure
        wait.retried_at = None
        if now >= wait.pinged_at + _PING_S:
            wait.pinged_at = now
            _show_life(caller)
        self._report(caller, call, cause)
        waited_s = now - wait.since
        is_stalled = waited_s >= self._stall_s(cause) and _must_read_on(caller, cause)
        if waited_s < timeout_s and not is_stalled:
            raise RetryLater(caller)
        self._counters.add("calls_refused_for_bytes")
        raise Unavailable(
            f"The call was not delivered, because {_EXPLANATIONS[cause]}, and there was no room for {waited_s:.0f} s. "
            f"Send fewer large calls at once, or raise `limits.{cause.value}`."
        )

    def _stall_s(self, cause: Cause) -> float:
        if cause is Cause.CALLEE:
            return min(STALL_S, _STALL_SHARE * self._limits.ping_timeout_s)
        return STALL_S

    def _end_wait(self, caller: Session, call: Call) -> None:
        wait = self._waits.get(caller)
        if wait is not None and wait.procedure == call.procedure:
            del self._waits[caller]

    def _schedule(self) -> None:
        if self._timer is None and (self._waits or self._allowances):
            self._timer = self._clock.call_later(_RETRY_S + _REST_S * len(self._waits), self._retry)

    def _retry(self) -> None:
        """Let the waiting callers try again, oldest first."""
        self._timer = None
        now = self._clock.now()
        self._renew_allowances(now)
        for caller, wait in list(self._waits.items()):
            if wait.retried_at is None:
                wait.retried_at = now
            elif now >= wait.retried_at + _FORGET_S:
                del self._waits[caller]
            self._outbox.unblock(caller)
        self._schedule()

    def _renew_allowances(self, now: float) -> None:
        for session_id, allowances in list(self._allowances.items()):
            level = self._connections.levels.get(session_id, 0)
            is_due = level < OVERFULL and now >= allowances.since + _RENEWAL_S
            if is_due or not level:
                del self._allowances[session_id]

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # ---- the operator

    def _report(self, caller: Session, call: Call, cause: Cause) -> None:
        now = self._clock.now()
        if now < self._reported_at.get(cause, -math.inf) + _REPORT_S:
            return
        self._reported_at[cause] = now
        largest = CallingUser.of(caller)
        if cause is Cause.NODE:
            largest = self._bytes.kept_by_user.most_common(1)[0][0]
        fields = {
            "procedure": call.procedure,
            "limit": cause.value,
            "largest_user": largest.authid,
            "largest_realm": largest.realm,
        }
        self._audit.record("caller_slowed", {**audit_fields(caller), **fields})
        message = (  # the status is public, so it names nobody
            f"callers are slowed down, because {_EXPLANATIONS[cause]} (`limits.{cause.value}`); "
            "the log names them and the largest user in `caller_slowed`"
        )
        self._counters.problems.report("callers_slowed", message, cause.value, for_s=2 * _REPORT_S)


def _would_queue(caller: Session, call: Call) -> bool:
    """Return True if the caller's last pending call of the same procedure is queued on this node."""
    for pending in reversed(caller.calls.values()):
        if pending.call.procedure == call.procedure:
            return pending.queued_in is not None
    return False


def _show_life(caller: Session) -> None:
    """Keep a waiting caller from taking the node for dead."""
    if caller.features.overlooks_pings:
        caller.client.send(_NO_INVOCATION)
    else:
        caller.client.ping()


def _must_read_on(caller: Session, cause: Cause) -> bool:
    """Return True if a stalled caller's calls must be refused, so that the node gets to its later messages.

    Other callers keep waiting for the limits that are on by default, because a refusal would break a working program.
    """
    if caller.invocations or cause is Cause.SESSION:
        return True
    return caller.departure is not None or caller.client.has_left()
