"""Decide which calls of a realm wait for a failover, and which are repeated (protocol rules 120-129).

* A call that no callee has received can safely wait for the next one (rule 120).
* A call whose callee was lost may have run. It is repeated only if the configuration or that callee declares this safe.
  The repeats have a limit, because the call itself may be what kills its callees (rule 125).
* A returned call is *stranded* if the other callees have later calls of its caller, or are full. It waits for its own
  callee or a new one, because another one would get it out of order, or refuse it (rule 127).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from wampha.errors import NotAuthorized, Unavailable, WampError
from wampha.names.workers import node_of
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_history import NotTaken, callee_lost
from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.rpc.waiting.failover import Failovers
from wampha.routing.rules.procedure_rules import ProcedureRule, ProcedureRules
from wampha.state.tables import Callee, Registration

REPEATS_MAX: Final = 2  # a call that loses more callees than this may be what kills them


class WaitPolicy:
    """Decides for a realm which calls wait for a failover, and which are repeated."""

    def __init__(self, ports: Ports, *, realm: str, failovers: Failovers, rules: Iterable[ProcedureRule]) -> None:
        self._realm: Final = realm
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._failovers: Final = failovers
        self.rules = ProcedureRules(rules, ports.limits)

    def adapt(self, rules: Iterable[ProcedureRule]) -> None:
        self.rules = ProcedureRules(rules, self._limits)

    def is_failing_over(self, procedure: str, registration: Registration | None) -> bool:
        """Return True if calls of this URI must wait for a callee now. `registration` is its best match."""
        since = None if registration is None else self._failovers.outage_since(registration)
        if since is None:
            since = self._failovers.vacant_since(self._realm, procedure, registration)
        if since is not None and self._clock.now() < since + self.rules.wait_s(procedure):
            return True
        is_confirmed = registration is not None and registration.callees[0].index <= self._ledger.safe
        return not is_confirmed and self.is_restarting(procedure, registration)

    def is_restarting(self, procedure: str, registration: Registration | None = None) -> bool:
        """Return True if `procedures` names this URI, and its backend may have left recently (rule 129).

        That is not so if `registration` has had a callee since before that time. An UNREGISTER needs `wait_s`.
        """
        if not (rules := self.rules.of(procedure)):
            return False
        restart = self._failovers.restarts.latest(self._realm, procedure)
        if restart.callee_index in self._failovers.restarts.unregistered and all(each.wait_s is None for each in rules):
            return False
        if registration is not None and registration.callees[0].index <= restart.last_index:
            return False
        return self._clock.now() < restart.since + self.rules.wait_s(procedure)

    def is_killed_component(self, session: int) -> bool:
        """Return True for a local callee whose removal waits for its announcement (rule 128)."""
        return session in self._failovers.restarting

    def has_failed_over(self, procedure: str, registration: Registration) -> bool:
        """Return True if the called URI has recently lost its last callee, although it has `registration` now."""
        return self._failovers.has_vacancy(self._realm, procedure) or self.is_restarting(procedure, registration)

    def awaits_restart(self, pending: PendingCall) -> bool:
        """Return True if the call will wait once the log shows that its last callee has left."""
        return bool(self.rules.of(pending.call.procedure)) and self.may_wait(pending)

    def must_wait(self, pending: PendingCall, registration: Registration | None) -> bool:
        """Return True if the call must wait now, because its procedure is failing over."""
        if not (self._failovers.outages or self._ledger.tables.vacancies.by_realm or registration is None):
            return False
        return self.is_failing_over(pending.call.procedure, registration) and self.may_wait(pending)

    def is_on(self, pending: PendingCall) -> bool:
        """Return True unless the configuration turns the wait off for this call's procedure."""
        return self.rules.wait_s(pending.call.procedure) > 0

    def may_wait(self, pending: PendingCall) -> bool:
        """Return True if the call is of a kind that waits for a failover.

        The router's calls of authenticators and authorizers have their own queue (`access/auth_calls.py`). And no
        callee can return while the cluster's last node stops.
        """
        caller = pending.caller
        if caller.is_internal or pending.has_begun() or not self.is_on(pending):
            return False
        return caller.departure is None or len({node_of(member.name) for member in self._ledger.tables.up}) > 1

    def note_returned(self, pending: PendingCall, callee: Callee, reason: NotTaken) -> None:
        """Remember a callee that did not get the call because it fails over: it is drained, suspended or lost."""
        is_drained = reason is NotTaken.ABSENT and self._failovers.drained_at(callee.session) is not None
        if is_drained or reason in (NotTaken.SUSPENDED, NotTaken.UNREACHABLE):
            pending.ensure_history().note_returned(callee, self._clock, self._ledger.safe)
        if reason is NotTaken.SUSPENDED and self.may_wait(pending):
            self._failovers.suspended(callee.owner)

    def strands(self, pending: PendingCall) -> bool:
        """Let a returned call wait for its callee or a new one, and return True, if it may (rule 127)."""
        if not (pending.ensure_history().is_stranded and self.may_wait(pending) and self.has_time(pending)):
            return False
        self.begin(pending)
        return True

    def has_time(self, pending: PendingCall) -> bool:
        """Return True until a returned call's wait is over. A drained callee's time counts from its disconnection."""
        returned = pending.ensure_history().returned
        assert returned is not None, "only a returned call is stranded"
        since = max(returned.since, self._failovers.drained_at(returned.callee.session) or returned.since)
        return self._clock.now() < since + self.rules.wait_s(pending.call.procedure)

    def begin(self, pending: PendingCall, registration: Registration | None = None) -> None:
        """Count a call that begins to wait, and let it try all callees again afterwards."""
        history = pending.ensure_history()
        if not history.has_waited:
            self._counters.add("calls_waited")
        index = self._ledger.applied
        if pending.is_new:  # no later call exists yet, so it also waits for the callees that don't count yet
            outages = self._failovers.outages
            callees = registration.callees if registration else ()
            index = min([self._ledger.safe, *(outages[each.owner].index for each in callees if each.owner in outages)])
        history.start_waiting(index)

    def repeats(self, pending: PendingCall) -> bool:
        """Prepare to repeat a call whose callee was lost, and return True, if the configuration allows that."""
        history = pending.ensure_history()
        is_own = pending.caller.is_internal
        if is_own or pending.has_begun() or not self.rules.is_repeatable(pending.call.procedure):
            return False
        history.add_loss()
        if history.losses > REPEATS_MAX:
            self._counters.add("call_repeats_reached")
            return False
        self._counters.add("calls_repeated")
        return True

    def may_reroute(self, pending: PendingCall, lost: Callee) -> bool:
        """Return True if a lost callee's option `_repeatable` lets another callee get the call."""
        history = pending.ensure_history()
        if not lost.repeatable or history.losses:
            return False
        if history.abrupt_losses > REPEATS_MAX:
            self._counters.add("call_repeats_reached")
            return False
        return True

    @staticmethod
    def lost(pending: PendingCall) -> WampError:
        """Build the ERROR for a call whose callee was lost, and that is not repeated."""
        history = pending.ensure_history()
        losses = max(history.losses, history.abrupt_losses)
        if losses <= REPEATS_MAX:
            return history.lost_error()
        return history.lost_error(
            f" This happened {losses} times, so the router stopped repeating the call. Check if the call crashes its "
            "callees, or if a deployment ends them without a drain."
        )

    def refusal(self, pending: PendingCall, registration: Registration | None) -> WampError | None:
        """Return the ERROR for a delayed call whose caller has lost its permission, or that has waited in vain."""
        procedure = pending.call.procedure
        permissions = pending.caller.permissions.fixed
        history = pending.history
        try:
            if permissions is not None:  # an authorizer is asked once for each call
                permissions.require("call", procedure, pending.call.options)
        except NotAuthorized as denied:
            return callee_lost() if history is not None and history.losses else denied.without_frames()
        if history is None or not history.is_waiting:
            return None
        if registration is not None:
            if self._failovers.reachable(registration.callees):
                return None
            callee = registration.callees[0]
            history.add(
                callee, NotTaken.UNREACHABLE if callee.owner in self._failovers.unlinked else NotTaken.SUSPENDED
            )
        return self.error(pending, has_waited=True)

    def error(self, pending: PendingCall, *, has_waited: bool = False) -> WampError:
        """Build the ERROR for a call that no callee took, and count it if it has waited in vain."""
        procedure = pending.call.procedure
        history = pending.ensure_history()
        if not (has_waited or (history.has_waited and history.is_stranded)):
            return history.error(procedure)
        self._counters.add("calls_waited_in_vain")
        error = history.error(procedure)
        return type(error)(
            f"{error.message} The call waited for a failover, but no callee returned in time. Start the backend, or "
            f"raise `limits.call_wait_s` or the procedure's `wait_s` (now {self.rules.wait_s(procedure):g} s).",
            error.kwargs,
        )

    def overflow(self, pending: PendingCall) -> WampError:
        """Build the ERROR for a call that would exceed the limits on waiting calls, and count it."""
        self._counters.add("calls_crowded_out")
        history = pending.ensure_history()
        if history.invoked:
            return history.lost_error(" It was not repeated, because too many calls wait for a failover.")
        return Unavailable(
            f"Too many calls wait for a failover, so this call of {pending.call.procedure!r} was not delivered. Try "
            "again later, or raise `limits.calls_waiting_max` and `limits.calls_waiting_bytes_max`."
        )
