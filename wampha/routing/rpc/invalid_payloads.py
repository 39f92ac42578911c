"""End calls whose payload the router cannot pass on. The caller gets an ERROR, and both sessions stay open."""

from __future__ import annotations

import attrs

from wampha.messages.model import NO_OPTIONS, Call, Cancel, Error, InvalidPayload, Yield
from wampha.routing.replies import CALL, INVOCATION, error_payload, refusal
from wampha.routing.rpc.call_states import PendingCall, Running
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.dealer import Dealer
from wampha.routing.sessions.session import Session


@attrs.define(eq=False, repr=False)
class InvalidPayloadCalls:
    _dealer: Dealer
    _calls: Calls

    def end(self, session: Session, invalid: InvalidPayload) -> bool:
        """End the call that a YIELD, ERROR, CANCEL or later CALL part with an unusable payload belongs to.

        Return False for other messages. Raises ProtocolViolation if the message would also violate the protocol with a
        valid payload.
        """
        message = invalid.message
        error = invalid.error
        if isinstance(message, Cancel):  # WAMP has no ERROR for CANCEL, so cancel in the default mode
            self._dealer.cancel(session, message)
            return True
        if isinstance(message, Yield):
            running: Running | None = session.invocations.get(message.request)
            if running is not None and message.options.get("progress") is True:
                self._calls.interrupt(running, error.uri)
            self._dealer.callees.answers.failed(session, refusal(INVOCATION, message.request, error))
            return True
        if isinstance(message, Error):
            answer = Error(INVOCATION, message.request, NO_OPTIONS, message.error, error_payload(error))
            self._dealer.callees.answers.failed(session, answer)
            return True
        return isinstance(message, Call) and self._end_part(session, message, refusal(CALL, message.request, error))

    def _end_part(self, caller: Session, call: Call, answer: Error) -> bool:
        pending: PendingCall | None = caller.calls.get(call.request)
        if pending is not None and pending.more:
            pending.add_part(more=call.options.get("progress") is True)
            self._dealer.undelivered(caller, answer)
        elif pending is not None or call.request in caller.unfinished:
            self._dealer.call(caller, call)  # raises ProtocolViolation, or drops the late part
        else:
            return False
        return True
