"""Remember the latest failed calls and refused requests for the dashboard, and count the refusals for the status.

Only error paths use this module.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Protocol

import msgspec

from wampha.base.disruptions import Identity
from wampha.base.problems import Problems
from wampha.errors import WampError
from wampha.names.redaction import shown_peer, without_tokens
from wampha.routing.refusal_reasons import reason_for_refusal
from wampha.state.commands import EventToStore

# The groups of failures. Each has its own limit, so that a flood in one group displaces nothing in the others.
UNREGISTERED: Final = "unregistered"  # calls to a procedure that has no callee
CALLS: Final = "calls"  # other calls that the router accepted, and that ended with ERROR
LOGINS: Final = "logins"  # refused connections and logins
REQUESTS: Final = "requests"  # refused requests of open sessions
GROUPS: Final = (UNREGISTERED, CALLS, LOGINS, REQUESTS)

FAILURES_MAX: Final = 100  # per group; a new failure displaces the one that has not recurred for longest
_FAILURE_TEXT_MAX: Final = 200  # characters of a name or URI; a cause may have twice as many
_KEPT_MS: Final = 24 * 3600 * 1000


class FailureKey(msgspec.Struct, frozen=True, array_like=True):
    """The fields in which failures must agree to be counted together."""

    realm: str
    request: str  # such as "call", "subscribe" or "login"
    subject: str  # a procedure, topic, authid or HTTP path
    error: str  # a WAMP error URI, if there is one
    variant: str = ""  # tells the causes of one error apart


class Failure(msgspec.Struct, array_like=True):
    """A failure and its repetitions. `cause`, `authid` and `peer` describe the latest one."""

    key: FailureKey
    count: int
    first_ms: int
    last_ms: int
    cause: str = ""
    authid: str = ""
    peer: str = ""


class Requester(Identity, Protocol):
    """The session whose request failed."""

    @property
    def departure(self) -> object:
        """None until a drain of the node reaches the session."""


class FailureWatcher(Protocol):
    """An object that learns at once of each message that has no effect (`Tracer`)."""

    def failed(self, failure: Failure) -> None: ...

    def repeated(self, request: EventToStore, first: int) -> None:
        """Note that an event was dropped, because it has the key of the publication `first`. That is no failure."""


class RecentFailures:
    """The failures of this process's clients in the last 24 hours, in limited tables."""

    def __init__(self, wall_ms: Callable[[], int] = lambda: 0, problems: Problems | None = None) -> None:
        # group -> key -> failure; the one that recurred last is at the end
        self._groups: Final[dict[str, dict[FailureKey, Failure]]] = {group: {} for group in GROUPS}
        self._wall_ms: Final = wall_ms
        self._problems: Final = problems
        self.watcher: FailureWatcher | None = None

    def add(self, group: str, key: FailureKey, cause: str, *, authid: str = "", peer: str = "") -> None:
        """Count a failure. Operators see `cause`, so it must contain no payload or secret."""
        failures = self._groups[group]
        now_ms = self._wall_ms()
        failure = failures.pop(key, None)
        if failure is None:
            key = FailureKey(*map(shortened, msgspec.structs.astuple(key)))
            failure = failures.pop(key, None)
        if failure is None or now_ms - failure.last_ms > _KEPT_MS:
            failure = Failure(key, 0, now_ms, now_ms)
        failure.count += 1
        failure.last_ms = now_ms
        failure.cause = shortened(cause, 2 * _FAILURE_TEXT_MAX)
        failure.authid = shortened(authid)
        failure.peer = shortened(shown_peer(peer))
        failures[key] = failure
        if len(failures) > FAILURES_MAX:
            del failures[next(iter(failures))]
        if self.watcher is not None:
            self.watcher.failed(failure)

    def add_refusal(self, session: Requester, request: str, uri: str, error: WampError) -> None:
        """Count a request that the router refused. `uri` is its topic or procedure."""
        self.add(REQUESTS, FailureKey(session.realm, request, uri, error.uri), error.cause, authid=session.authid)
        self.count_disruption(session, uri, error)

    def count_disruption(self, session: Requester, uri: str, error: WampError) -> None:
        """Count one of the router's own errors for the notes of the status. A drain's refusals are planned."""
        if session.departure is not None:
            return
        reason = reason_for_refusal(uri, error)
        if reason is not None and self._problems is not None:
            self._problems.count(reason, session, uri, error.cause)

    def of(self, group: str) -> Iterable[Failure]:
        """Return a group's failures that last occurred within 24 hours, oldest first."""
        since_ms = self._wall_ms() - _KEPT_MS
        return [failure for failure in self._groups[group].values() if failure.last_ms >= since_ms]


def shortened(text: str, limit: int = _FAILURE_TEXT_MAX) -> str:
    """Shorten a client's string. Replace tokens, and unpaired surrogates, which no serializer can encode."""
    if len(text) > limit:
        text = f"{text[: limit - 1]}…"
    text = without_tokens(text)
    return text if text.isascii() else text.encode(errors="replace").decode()
