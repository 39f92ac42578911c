"""Calls with a payload that no callee can be given: they end by an ERROR, and both sessions go on."""

from __future__ import annotations

from typing import Final

from wampha.messages.model import NO_OPTIONS, Call, Error, Uncarried, Yield
from wampha.routing.replies import CALL, INVOCATION, error_payload, refusal
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.dealer import Dealer
from wampha.routing.sessions.session import Session


class UncarriedCalls:
    """Of one realm."""

    def __init__(self, *, dealer: Dealer, calls: Calls) -> None:
        self._dealer: Final = dealer
        self._calls: Final = calls

    def end(self, session: Session, uncarried: Uncarried) -> bool:
        """End the call that the message answers, or goes on with; False if there is none.

        Raises ProtocolViolation for what would be one with any payload.
        """
        message, error = uncarried.message, uncarried.error
        if isinstance(message, Yield):
            work = session.invocations.get(message.request)
            if work is not None and message.options.get("progress") is True:
                self._calls.interrupt(work, error.uri)
            self._dealer.callees.failed(session, refusal(INVOCATION, message.request, error))
            return True
        if isinstance(message, Error):
            answer = Error(INVOCATION, message.request, NO_OPTIONS, message.error, error_payload(error))
            self._dealer.callees.failed(session, answer)
            return True
        return isinstance(message, Call) and self._end_part(session, message, refusal(CALL, message.request, error))

    def _end_part(self, caller: Session, call: Call, answer: Error) -> bool:
        pending = caller.calls.get(call.request)
        if pending is not None and pending.more:
            pending.more = call.options.get("progress") is True
            self._dealer.undelivered(caller, answer)
        elif pending is not None or call.request in caller.unfinished:
            self._dealer.call(caller, call)  # which says that it is a violation, or too late
        else:
            return False
        return True
