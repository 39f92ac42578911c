"""Record how the instances of a backend have handled this node's calls (protocol rules 240, 242).

`callee_choice.py` chooses a shared procedure's callee by these records. Each node records only its own calls, so they
cost no message. The code calls an instance, which is one callee's session, a *copy*.

* Fewer than `MANY` errors in a row don't mark an instance as failing, because they may come from bad arguments.
* The record tells crashes from other errors, because a healthy callee may answer "already exists" just as quickly.
* A call that timed out or was canceled still counts as load for a while, because its handler may still hang.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Container
from typing import Final

import attrs
import msgspec

from wampha.routing.rpc.outcomes import CRASHES

MANY: Final = 5  # fewer errors in a row, or the errors of fewer users, may come from bad arguments
DOUBT_S: Final = 10.0  # a guess about a copy holds this long without new evidence
MEMORY_S: Final = 60.0  # the longest time for which one call or silence counts against a copy
_SLOW_FACTOR: Final = 30  # a call counts against its copy for this multiple of its duration
_FADING: Final = 0.3  # the weight that a call keeps in a pace after a second


@attrs.define(eq=False)
class ProcedureNorm:
    """The usual behavior of one registration's calls, at all copies."""

    results: int = 0
    duration_s: float = DOUBT_S  # the mean of the calls that returned a result
    errors: int = 0  # in a row at one copy, before the latest result


@attrs.define(eq=False, repr=False)
class ErrorRun:
    """The errors that a copy has returned in a row."""

    registration: int | None  # the id that all of their calls have in common, if any
    length: int = 0
    latest: deque[str] = attrs.Factory(lambda: deque(maxlen=MANY))  # the URIs at its end
    crashes: int = 0  # uncaught exceptions at its end
    users: set[str] = attrs.Factory(set)  # the first authids whose calls were among those
    out_until: float = 0.0
    is_reported: bool = True  # the operator knows that the copy was taken out

    def add(self, error: str, registration: int, authid: str, now: float) -> None:
        self.length += 1
        self.latest.append(error)
        if registration != self.registration:
            self.registration = None
        if error in CRASHES:
            self._add_crash(authid, now)
        else:
            self.crashes = 0
            self.users.clear()
            self.out_until = 0.0

    def _add_crash(self, authid: str, now: float) -> None:
        self.crashes += 1
        if len(self.users) < MANY:
            self.users.add(authid)
        if self.crashes >= MANY and now >= self.out_until:
            self.out_until = now + DOUBT_S
            self.is_reported = False


@attrs.define(eq=False)
class CalleeLoad:
    """The number of one registration's running calls at one copy, and their recent speed for `balance: local`."""

    running: int = 0
    call_s: float = 0.0  # the time that each running call adds to the duration of a new one
    ended_at: float = -math.inf  # its last call
    awaited_since: float = 0.0  # no call has ended since then, although one was running
    first_s: float = 0.0  # the duration of the last call that was sent while none was running
    lag_s: float = 0.0  # the duration of its last call, if others have been running ever since
    _took_s: float = 0.0  # the fading sum of the calls' durations
    _places: float = 0.0  # and of their places among the running calls

    def end(self, place: int, took_s: float, now: float) -> None:
        weight = _FADING ** (now - self.ended_at)
        self._took_s = weight * self._took_s + took_s
        self._places = weight * self._places + place
        self.call_s = self._took_s / self._places
        self.ended_at = now
        self.awaited_since = now
        self.lag_s = took_s
        if place == 1:
            self.first_s = took_s


@attrs.define(eq=False, repr=False)
class CalleeRecord:
    """The running calls and latest answers of one copy: a session, with all its procedures."""

    runs: dict[int, ErrorRun] = attrs.Factory(dict)  # registration id -> errors since that procedure's last result
    sent_at: dict[int, float] = attrs.Factory(dict)  # registration id -> time of its last call
    paces: dict[int, CalleeLoad] = attrs.Factory(lambda: defaultdict(CalleeLoad))  # by registration id
    running: int = 0  # of all registrations
    owed: int = 0  # calls that it has got since its last result
    _run: ErrorRun | None = None  # errors since its last result of any procedure
    _given_up: int = 0  # calls that timed out or were canceled since its last answer; their handlers may still hang
    _took_s: float = 0.0  # its last call
    _ended_at: float = 0.0

    def error_run(self, registration: int) -> ErrorRun | None:
        """Return the errors that count against calls of a registration. Those of a single other one do not."""
        own = self.runs.get(registration)
        if self._run is None or self._run.registration is not None:
            return own
        return own if own and own.length > self._run.length else self._run

    def errors(self, registration: int) -> int:
        run = self.error_run(registration)
        return 0 if run is None else run.length

    def failures(self, registration: int) -> int:
        """Count the latest calls that have failed or timed out."""
        return self.errors(registration) + self._given_up

    def has_missed_call(self) -> bool:
        """Return True if a call has timed out or was canceled since this copy's last answer."""
        return self._given_up > 0

    def without_result(self, registration: int) -> int:
        """Count the latest calls that have failed or have no answer yet."""
        return max(self.owed, self.errors(registration))

    def slow_for_s(self, now: float) -> float:
        """Return how much longer the duration of the last call counts against this copy."""
        return max(0.0, self._ended_at + min(_SLOW_FACTOR * self._took_s, MEMORY_S) - now)

    def load(self, pace: CalleeLoad, now: float) -> int:
        """Count the running calls in one of this copy's paces, and all calls whose handlers may hang."""
        if self._given_up and self.slow_for_s(now):
            return pace.running + self._given_up
        return pace.running

    def begin(self, registration: int, norm: ProcedureNorm, now: float, is_timed: bool) -> CountedCall:
        """Count a new call as running. With `is_timed`, its duration will count in its pace."""
        pace = self.paces[registration]
        pace.running += 1
        self.running += 1
        self.owed += 1
        self.sent_at[registration] = now
        place = pace.running if is_timed else 0
        if place == 1:
            pace.awaited_since = now
            pace.lag_s = 0.0
        return CountedCall(self, pace, registration, norm, now, place)

    def withdraw(self) -> None:
        """Stop counting a call that the copy did not take."""
        self.running -= 1
        self.owed = max(0, self.owed - 1)

    def end(self, call: CountedCall, answer: str | None, authid: str, now: float) -> None:
        """Record a call's end. `answer` is the copy's error URI, empty for a result, and None if it gave none."""
        self.running -= 1
        self._took_s = now - call.sent_at
        self._ended_at = now
        self._given_up = self._given_up + 1 if answer is None else 0
        if answer:
            self._add_error(answer, call.registration, authid, now)
        elif answer is not None:
            self._add_result(call.registration, call.norm)

    def _add_error(self, error: str, registration: int, authid: str, now: float) -> None:
        if self._run is None:
            self._run = ErrorRun(registration)
        if registration not in self.runs:
            self.runs[registration] = ErrorRun(registration)
        self._run.add(error, registration, authid, now)
        self.runs[registration].add(error, registration, authid, now)

    def _add_result(self, registration: int, norm: ProcedureNorm) -> None:
        self.owed = 0
        self._run = None
        norm.errors = self.runs.pop(registration).length if registration in self.runs else 0
        norm.results += 1
        norm.duration_s += (self._took_s - norm.duration_s) / norm.results

    def keep(self, registrations: Container[int]) -> None:
        """Forget all registrations except those with these ids."""
        self.runs = {key: run for key, run in self.runs.items() if key in registrations}
        self.sent_at = {key: time for key, time in self.sent_at.items() if key in registrations}
        paces = {key: pace for key, pace in self.paces.items() if key in registrations or pace.running}
        self.paces = defaultdict(CalleeLoad, paces)


class CountedCall(msgspec.Struct):
    """A call's entry in a copy's record. It is the call's `CalleeRecordEntry`."""

    record: CalleeRecord
    pace: CalleeLoad
    registration: int
    norm: ProcedureNorm
    sent_at: float
    place: int  # among the running calls of its registration, from 1; 0 if it is not timed

    def withdraw(self) -> None:
        self.pace.running -= 1
        self.record.withdraw()

    def end(self, answer: str | None, authid: str, now: float) -> None:
        self.pace.running -= 1
        if self.place:
            self.pace.end(self.place, now - self.sent_at, now)
        self.record.end(self, answer, authid, now)
