"""Gives each request that the router refuses a reason for the status (`wampha/base/disruptions.py`).

An error that this module does not list counts as `REQUESTS_REFUSED`, so a new one cannot stay unseen.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha import errors
from wampha.base.disruptions import Reason
from wampha.names.uri import SESSION_FLUSH, SESSION_MOVE, SESSION_STAY

REQUESTS_REFUSED: Final = Reason(
    "requests_refused",
    "messages were refused for a bad URI, option or payload, or for a limit",
    "correct the client that sends them; the dashboard's Failures lists each cause",
)
MESSAGES_TOO_LARGE: Final = Reason(
    "messages_too_large",
    "clients sent messages above a size limit, such as `limits.message_bytes_max`",
    "send the data in smaller parts, or raise the limit",
    repeats=1,
)
_DENIED: Final = Reason(
    "requests_denied",
    "requests were denied by a role's permissions or its authorizer",
    "if that is not intended, find the rule with `wampha may`",
)
_UNAVAILABLE: Final = Reason(
    "requests_unavailable",
    "requests were refused because a limit was reached, or the cluster was unavailable",
    "raise that limit, or let the client ask for less; the dashboard's Failures lists each cause",
)
_CALLEES_BUSY: Final = Reason(
    "callees_busy",
    "calls were refused because all callees had reached their `concurrency`, or declined them",
    "run more instances of the backend, or raise its `concurrency`",
)
_UNREGISTERED: Final = Reason(
    "procedures_missing",
    "calls failed because no backend has registered their procedure",
    "check the name with `wampha procedures`; restart a backend whose REGISTER has failed",
)
_TIMED_OUT: Final = Reason(
    "calls_timed_out",
    "calls got no result within their `timeout`",
    "find slow backends with `wampha procedures --sort time`",
)
_CALLS_LOST: Final = Reason(
    "calls_lost",
    "calls failed because their callee, or its node, was lost before it answered",
    "read the backend's log; another call may have crashed it",
)
_ENDS_CALLEES: Final = Reason(
    "call_ends_callees",
    "calls were given up because one callee after another was lost while running them",
    "read the backend's log; this call probably crashes it, or a deployment ends it without a drain",
    repeats=1,
)

_BY_ERROR: Final[Mapping[str, Reason | None]] = {
    errors.NotAuthorized.uri: _DENIED,
    errors.Unavailable.uri: _UNAVAILABLE,
    errors.ConcurrencyReached.uri: _CALLEES_BUSY,
    errors.NoAvailableCallee.uri: _CALLEES_BUSY,
    errors.NoSuchProcedure.uri: _UNREGISTERED,
    errors.TimedOut.uri: _TIMED_OUT,
    errors.Canceled.uri: _CALLS_LOST,
    errors.PayloadSizeExceeded.uri: MESSAGES_TOO_LARGE,
    errors.AuthorizationFailed.uri: None,  # `Authorization` has counted it, with the authorizer's error
    # A correct program gets these as answers: something has ended meanwhile, or a standby finds the active instance.
    errors.NoSuchSession.uri: None,
    errors.NoSuchSubscription.uri: None,
    errors.NoSuchRegistration.uri: None,
    errors.ProcedureAlreadyExists.uri: None,
}
_SUSPICIOUS_LOSSES: Final = 3  # fewer are usual for a call that only ran beside the one that crashed its callee
_STEPS_OF_A_MOVE: Final = (SESSION_MOVE, SESSION_STAY, SESSION_FLUSH)  # the application never sees their errors


def reason_for_refusal(uri: str, error: errors.WampError) -> Reason | None:
    """Return the reason for a refused request with the topic or procedure `uri`, or None if it needs no note."""
    if uri in _STEPS_OF_A_MOVE:
        return None
    if error.kwargs.get("lost_callees", 0) >= _SUSPICIOUS_LOSSES:
        return _ENDS_CALLEES
    return _BY_ERROR.get(error.uri, REQUESTS_REFUSED)
