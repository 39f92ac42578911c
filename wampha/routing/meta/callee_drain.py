"""`wampha.session.drain`: a callee gives up its procedures without failing a call (protocol rule 122)."""

from __future__ import annotations

from typing import Final

from wampha.base.clock import Clock
from wampha.errors import Unavailable
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.rpc.retirement import CalleeDrainState
from wampha.routing.rules.auth_procedures import COMPONENT

_POLL_S: Final = 0.05
_ANNOUNCE_S: Final = 1.0  # the wait for a silent node
_TIMEOUT_S: Final = 20.0  # the default of `timeout_s`, as in the client libraries
_LEAVE_S: Final = 30.0  # after the answer; calls then stop waiting for a callee that stays connected
_DRAIN_MAX_S: Final = 300.0  # calls must not wait forever for a callee that never finishes


def drain_callee(clock: Clock, realm: Realm, call: MetaCall) -> None:
    """Remove the caller's registrations for good, and answer once it has answered its last invocation.

    The keyword `timeout_s` says when the client will leave anyway. With `busy`, the session keeps its procedures as if
    it were running a call, until it calls again.
    """
    session = call.caller
    if session in realm.registrations.busy:
        realm.registrations.busy.remove(session)
        call.answer()
        return
    if session in realm.registrations.drained:
        raise Unavailable("This session has already begun to drain. Wait for the first call's result.")
    if session.departure is not None and session.grant.authmethod == COMPONENT:
        call.answer()  # its stopping node has already waited for its calls
    else:
        realm.registrations.drained.add(session)
        if call.kwargs.get("busy") is True:
            realm.registrations.busy.add(session)
        call.let_pass()
        leaves_at = clock.now() + _timeout_s(call)
        retirement = CalleeDrainState(
            clock, session, registrations=realm.registrations, callees=realm.dealer.callees.drains, deadline=leaves_at
        )
        _advance(clock, realm, call, retirement, clock.now() + _DRAIN_MAX_S)


def _timeout_s(call: MetaCall) -> float:
    """Return the call's `timeout_s`. Ignore an invalid one, because a refused drain would fail the running calls."""
    given = call.kwargs.get("timeout_s")
    return min(given, _DRAIN_MAX_S) if isinstance(given, int | float) and given >= 0 else _TIMEOUT_S


def _advance(clock: Clock, realm: Realm, call: MetaCall, retirement: CalleeDrainState, deadline: float) -> None:
    session = call.caller
    if not session.open or clock.now() >= deadline:
        call.refuse(Unavailable(f"The session's calls did not finish within {_DRAIN_MAX_S:g} s."))
        return
    is_callee = realm.retire(session, _ANNOUNCE_S, retirement.keep())
    if not (session.pending_requests or session.removals):
        realm.registrations.finish_single(session, realm.dealer.waits)
        if not (session.registrations or session.invocations):
            realm.registrations.finish_retiring(session)
            call.answer()
            deadline = min(deadline, clock.now() + _LEAVE_S)
    if is_callee or not call.ended:
        clock.call_later(_POLL_S, _advance, clock, realm, call, retirement, deadline)
