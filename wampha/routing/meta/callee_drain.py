"""`wampha.session.drain`: a callee gives up its procedures without failing a call (protocol rule 122)."""

from __future__ import annotations

from typing import Final

from wampha.errors import Unavailable
from wampha.routing.ports import Clock
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.rules.auth_procedures import COMPONENT

_POLL_S: Final = 0.05
_ANNOUNCE_S: Final = 1.0  # the wait for a silent node
_DRAIN_MAX_S: Final = 300.0  # calls must not wait forever for a callee that never leaves


def drain_callee(clock: Clock, realm: Realm, call: MetaCall) -> None:
    """Remove the caller's registrations for good, and answer once it has answered its last invocation."""
    session, deadline = call.caller, clock.now() + _DRAIN_MAX_S
    if session in realm.offers.drained:
        raise Unavailable("This session has already begun to drain. Wait for the first call's result.")

    def advance() -> None:
        if not session.open or clock.now() >= deadline:
            call.refuse(Unavailable(f"The session's calls did not finish within {_DRAIN_MAX_S:g} s."))
            return
        is_callee = realm.retire(session, _ANNOUNCE_S)
        if not (session.registrations or session.pending_requests or session.removals or session.invocations):
            realm.offers.finish_retiring(session)
            call.answer()
        if is_callee or not call.ended:
            clock.call_later(_POLL_S, advance)

    if session.departure is not None and session.grant.authmethod == COMPONENT:
        call.answer()  # its stopping node has already waited for its calls
    else:
        realm.offers.drained.add(session)
        call.let_pass()
        advance()
