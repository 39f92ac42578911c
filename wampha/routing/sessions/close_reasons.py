"""Gives each unplanned end of a session's connection a reason for the status (`wampha/base/disruptions.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha.auth.anonymous import METHOD as ANONYMOUS
from wampha.base.disruptions import Identity, Reason, User
from wampha.base.problems import Problems
from wampha.routing.sessions.end_reasons import LOGIN_EXPIRED, REPLACED, SESSIONS_REPLACED, SILENT, Ending, EndReason
from wampha.routing.sessions.session import Session

_DISCONNECTED: Final = Reason(
    "clients_disconnected",
    "the node disconnected clients because of a limit or a temporary failure",
    "remove the cause, which the audit log gives for each client",
)
_VIOLATED: Final = Reason(
    "protocol_violated",
    "clients were disconnected for a message that breaks the protocol or a limit",
    "correct the client that sends it; the audit log gives each cause under `violation`",
)
_EXPELLED: Final = Reason(
    "sessions_expelled",
    "a kill or a changed configuration ended several sessions of one user",
    "if that is not intended, find the cause in the audit log under `expelled`",
    per_user=True,
)
_EXPIRED_WHILE_THROTTLED: Final = Reason(
    "throttled_logins_expired",
    "the token or login of throttled clients expired, so they were disconnected and lost their waiting messages",
    "raise `session_messages_per_s` for their role, or give tokens a longer life; a renewal waits like any message",
    repeats=1,
)
_BACKENDS_LOST: Final = Reason(
    "backends_disconnecting",
    "backends lost their connection without GOODBYE, while they had procedures",
    "look for a note on oversized or invalid messages; otherwise read the backend's log for a crash",
    per_user=True,
)

_BY_CAUSE: Final[Mapping[EndReason, Reason | None]] = {
    EndReason.CUT: _DISCONNECTED,
    EndReason.VIOLATION: _VIOLATED,
    EndReason.REFUSED: _DISCONNECTED,
    EndReason.EXPELLED: _EXPELLED,
    EndReason.SENT_AWAY: _DISCONNECTED,
    EndReason.UNAVAILABLE: _DISCONNECTED,
    # The client, or its network, has ended these.
    EndReason.LEFT: None,
    EndReason.ABORTED: None,
    EndReason.LOST: None,
}


def count_close(problems: Problems, session: Session, ending: Ending) -> None:
    """Count the end of a session or of its connection. Call this while the session still has its calls."""
    is_drained = session.departure is not None
    # The end of a protocol client's connection was counted before.
    is_offline = session.client.peer.endpoint == "offline"
    if ending.is_routine or is_drained or is_offline:
        return
    cause = _cause_of(ending)
    reason = _reason_of(session, ending)
    if reason is not None:
        problems.count(reason, _user_of(session), _running_procedure(session), cause, client_id=ending.client_id)
    if session.registrations and (ending.cause.is_abrupt or ending is SILENT):
        problems.count(_BACKENDS_LOST, _user_of(session), _running_procedure(session), cause)


def is_closed_by_router(ending: Ending) -> bool:
    """Return True unless the client or its network has ended the session."""
    return _BY_CAUSE[ending.cause] is not None


def _cause_of(ending: Ending) -> str:
    """Omit the message of a kill or of a client's ABORT. The application wrote it, so it is only for the audit log."""
    if ending.cause in (EndReason.EXPELLED, EndReason.ABORTED):
        return ending.reason
    return ending.message or ending.reason


def _reason_of(session: Session, ending: Ending) -> Reason | None:
    if ending is LOGIN_EXPIRED and session.rate_limiter is not None and session.rate_limiter.is_throttling():
        return _EXPIRED_WHILE_THROTTLED
    if ending.cause is EndReason.EXPELLED and ending.reason == REPLACED:
        return SESSIONS_REPLACED
    return ending.disruption or _BY_CAUSE[ending.cause]


def _user_of(session: Session) -> Identity:
    """Identify an anonymous client by its address, because it gets a new authid on each connection."""
    if session.grant.authmethod == ANONYMOUS and session.client.peer.host:
        return User(session.realm, f"anonymous at {session.client.peer.host}")
    return session


def _running_procedure(session: Session) -> str:
    """Return the procedure of the session's newest unanswered call, which is the likeliest cause, or ""."""
    if not session.invocations:
        return ""
    newest = next(reversed(session.invocations.values()))
    return session.registrations.get(newest.registration, "")
