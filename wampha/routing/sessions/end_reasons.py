"""Define the reasons why a session ends, and which of them are final.

After GOODBYE or ABORT, autobahn-js and wampy.js never reconnect. So the router sends these only if reconnecting is
useless or unwanted. For a temporary reason it normally just closes the connection, in a way that makes every library
reconnect (`Client.close_for_reconnect`; decision 34).
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Final, NamedTuple

from wampha.auth.cookie import LOGOUT
from wampha.base.disruptions import Reason
from wampha.errors import Unavailable
from wampha.state import session_updates

SYSTEM_SHUTDOWN: Final = "wamp.close.system_shutdown"
REPLACED: Final = session_updates.REPLACED
Notify = Callable[[], None]  # sends one client its last messages

# The reasons for the status that are more exact than those of `close_reasons.py`
CLIENTS_SILENT: Final = Reason(
    "clients_silent",
    "clients were disconnected because they answered no ping (`limits.ping_timeout_s`), or missed their keep-alive",
    "check their network, and that they don't block their event loop",
    per_user=True,
    normal_if="many MQTT devices share a login, and each seldom loses its network",
    suspect_repeats=3,
)
LOGINS_EXPIRED: Final = Reason(
    "logins_expired",
    "clients were disconnected because their token or login expired",
    "let them renew it earlier, or give it a longer life",
    per_user=True,
)
SESSIONS_REPLACED: Final = Reason(
    "sessions_replaced",
    "clients were disconnected because another one took their session key or MQTT client id",
    "give each client its own",
    per_user=True,
    normal_if="a client replaces its own stale connection",
    suspect_repeats=10,  # clients that share an id reach this soon, unless they wait long before they reconnect
)


class EndReason(enum.Enum):
    """The reason why a session or login ended. The value is its `audit` value in the log."""

    # Caused by the client; the router sends no reason.
    LEFT = "left"  # GOODBYE
    ABORTED = "aborted"  # ABORT
    LOST = "lost"  # the connection ended without GOODBYE, or the session was not resumed in time
    CUT = "cut"  # the router disconnected an unresponsive or slow client
    # Final: the router sends GOODBYE, or ABORT if there is no session or the client violated the protocol.
    VIOLATION = "violation"  # a protocol violation
    REFUSED = "refused"  # unknown realm or role, wrong credentials, or no HELLO
    EXPELLED = "expelled"  # killed or logged out, or its realm, role or principal was removed
    # Temporary: the client should reconnect.
    SENT_AWAY = "sent_away"  # this node stops, was fenced, or cannot keep the session
    UNAVAILABLE = "unavailable"  # no lease, quorum, authenticator or capacity here at the moment

    @property
    def is_temporary(self) -> bool:
        """True if the client should reconnect."""
        return self in _TEMPORARY

    @property
    def is_abrupt(self) -> bool:
        """True if the client has failed: neither it nor an operator has chosen the end."""
        return self in (EndReason.LOST, EndReason.CUT, EndReason.ABORTED, EndReason.VIOLATION)


_TEMPORARY: Final = frozenset((EndReason.SENT_AWAY, EndReason.UNAVAILABLE))


class Ending(NamedTuple):
    """The end of a session or login, with the reason that the client or the router gave."""

    cause: EndReason
    reason: str = ""  # the URI for GOODBYE, ABORT and the audit log
    message: str | None = None
    may_retry: bool = False  # a login is refused because its authenticator has crashed
    is_routine: bool = False  # the status does not count it
    disruption: Reason | None = None  # the status counts it under this reason, instead of the one for `cause`
    client_id: str = ""  # the status suspects this client, instead of its whole login

    def audit_fields(self) -> dict[str, str]:
        """Return the reason and message for the audit log, omitting empty ones."""
        return {name: value for name, value in (("reason", self.reason), ("message", self.message)) if value}


LOST: Final = Ending(EndReason.LOST)
LOGGED_OUT: Final = Ending(
    EndReason.EXPELLED,
    LOGOUT,
    "The user logged out in another session, or another user logged in with this browser.",
    is_routine=True,
)
STOPPING: Final = Ending(
    EndReason.SENT_AWAY, SYSTEM_SHUTDOWN, "This node is being stopped; connect to another one.", is_routine=True
)
DRAINED: Final = Ending(
    EndReason.SENT_AWAY, SYSTEM_SHUTDOWN, "This node is being drained; connect to another one.", is_routine=True
)
REBALANCED: Final = Ending(
    EndReason.SENT_AWAY, SYSTEM_SHUTDOWN, "The session has left for another node.", is_routine=True
)
SUSPENDED: Final = Ending(
    EndReason.UNAVAILABLE, Unavailable.uri, "This node cannot serve clients at the moment; connect to another one."
)
ID_TAKEN: Final = Ending(EndReason.SENT_AWAY, Unavailable.uri, "Another session has this id; connect again.")
EVENTS_MISSED: Final = Ending(
    EndReason.SENT_AWAY, "wampha.close.events_missed", "An ordered event could not be delivered; connect and resume."
)
LOGIN_EXPIRED: Final = Ending(
    EndReason.SENT_AWAY,
    "wampha.close.login_expired",
    "The login has expired; connect and log in again.",
    disruption=LOGINS_EXPIRED,
)
SILENT: Final = Ending(
    EndReason.SENT_AWAY, "wampha.close.callee_silent", "No response within the procedure's silence_s; connect again."
)
# Only for resumable sessions:
NOT_RESUMED: Final = Ending(
    EndReason.LOST, "wamp.error.timeout", "The session was not resumed in time.", is_routine=True
)
OVERFLOWED: Final = Ending(
    EndReason.SENT_AWAY, "wampha.close.buffer_full", "Too many undelivered messages were queued for the session."
)
LOST_IN_MIGRATION: Final = Ending(
    EndReason.SENT_AWAY, Unavailable.uri, "The session was lost while moving to another node."
)


def fenced(reason: str) -> Ending:
    """Build the `Ending` for the sessions of a node that the cluster has declared dead. `reason` says why."""
    return Ending(EndReason.SENT_AWAY, SYSTEM_SHUTDOWN, f"{reason[:1].upper()}{reason[1:]}; connect to another node.")
