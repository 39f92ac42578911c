"""Decide which procedures a draining callee still serves (protocol rule 122).

A callee cannot reconnect or restart while it finishes its calls. So it *keeps* each procedure that no other callee
serves, until those calls have ended. It gives up a procedure with a long call early, because the end of the drain would
probably cut off the next calls too. A node's stop, an operator's drain and `wampha.session.drain` all use this rule.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from wampha.base.clock import Clock
from wampha.names.uri import EXACT
from wampha.routing.rpc.call_states import Running
from wampha.routing.rpc.draining_callees import DrainingCallees
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.sessions.session import Session

SHORT_S: Final = 2.0  # a call that runs longer is *long*; the last calls of a drain get this time


class RunningCalls:
    """The calls that a callee runs during its drain. A call is *new* if it began after the drain."""

    def __init__(self, clock: Clock, session: Session) -> None:
        self._seen_at = dict.fromkeys(session.invocations, clock.now())  # INVOCATION.Request -> when it was first seen
        self._clock: Final = clock
        self._session: Final = session
        self._last_old: Final = session.invoked

    def update(self, unsent: Collection[int] = ()) -> list[Running]:
        """Note and return the calls that run now. `unsent` has the INVOCATIONs that the callee has not got yet."""
        now = self._clock.now()
        calls: list[Running] = [call for request, call in self._session.invocations.items() if request not in unsent]
        self._seen_at = {call.request: self._seen_at.get(call.request, now) for call in calls}
        return calls

    def is_new(self, call: Running) -> bool:
        return call.request > self._last_old

    def is_long(self, call: Running) -> bool:
        """Return True if a call from the last `update` has run for `SHORT_S` during the drain."""
        return self._clock.now() >= self._seen_at[call.request] + SHORT_S


class CalleeDrainState:
    """The state of one callee's drain. The drain calls `keep` or `keeps_all` several times a second."""

    def __init__(
        self,
        clock: Clock,
        session: Session,
        *,
        registrations: LocalRegistrations,
        callees: DrainingCallees,
        deadline: float,
    ) -> None:
        """`deadline` is the time at which the drain stops waiting for the session's calls."""
        self._kept: set[int] = set()  # registration ids; new calls of these do not prolong the drain
        self._slow: Final[set[int]] = set()  # the ids of the registrations that have had a long call
        self._clock: Final = clock
        self._session: Final = session
        self._registrations: Final = registrations
        self._callees: Final = callees
        self._calls: Final = RunningCalls(clock, session)
        self._keeps_until = deadline - SHORT_S
        self._last_awaited: int | None = None  # the last INVOCATION.Request of the second round

    def is_waiting(self) -> bool:
        """Return True if the session runs a call that the drain waits for."""
        return self._is_waiting(self._calls.update())

    def keep(self, *, others_wait: bool = False) -> Collection[int]:
        """Return the ids of the registrations that still take new calls.

        `others_wait` means that the session leaves together with others, which are still waiting for their calls.
        """
        if not self._continues(self._calls.update(), is_whole=False, others_wait=others_wait):
            return ()
        self._kept = self._irreplaceable() - self._slow
        return self._kept

    def keeps_all(self, unsent: Collection[int]) -> bool:
        """Return True if a session that will migrate still takes new calls. `unsent` has its postponed INVOCATIONs.

        It takes the calls of all its procedures or of none, because they must stay in order.
        """
        if not self._continues(self._calls.update(unsent), is_whole=True):
            return False
        self._kept = set() if self._slow else self._irreplaceable()
        return bool(self._kept)

    def may_be_deadlocked(self) -> bool:
        """Return True if the last new calls have had their time, and the session still waits for a call of its own.

        That call may need a procedure that the session has given up, and then waits until the session reconnects.
        """
        is_overdue = self._clock.now() >= self._keeps_until + SHORT_S
        return is_overdue and bool(self._kept and self._session.calls)

    def _continues(self, running: list[Running], *, is_whole: bool, others_wait: bool = False) -> bool:
        """Note the long calls, and return True while the session may keep procedures. False is final."""
        now = self._clock.now()
        if now >= self._keeps_until:
            return False
        self._slow.update(call.registration for call in running if self._shows_slow_procedure(call, is_whole))
        if not (self._is_waiting(running) or others_wait):
            self._keeps_until = now
        return now < self._keeps_until

    def _is_waiting(self, running: list[Running]) -> bool:
        if self._last_awaited is None and not self._has_awaited(running):
            # Wait for a second round. A new call may be long too, such as the next one of a client that polls.
            self._last_awaited = self._session.invoked
        return self._has_awaited(running)

    def _has_awaited(self, running: list[Running]) -> bool:
        return self._session in self._registrations.busy or any(map(self._is_awaited, running))

    def _is_awaited(self, call: Running) -> bool:
        if call.registration not in self._kept or not self._calls.is_new(call):
            return True
        return self._last_awaited is not None and call.request <= self._last_awaited

    def _shows_slow_procedure(self, call: Running, is_whole: bool) -> bool:
        """Return True if the next calls of this call's registration should wait for the successor."""
        local = self._registrations.active.get((call.registration, self._session.id))
        if local is None or not self._calls.is_long(call) or self._registrations.is_auth_procedure(local):
            return False  # a login cannot wait for the end of a drain
        affects_others = is_whole or local.key.match != EXACT  # one old call says little about other procedures
        return self._calls.is_new(call) or _is_full(local) or not affects_others

    def _irreplaceable(self) -> set[int]:
        return {local.id for local in self._registrations.of(self._session) if not self._callees.has_substitute(local)}


def _is_full(local: LocalRegistration) -> bool:
    return local.slots is not None and local.slots.full
