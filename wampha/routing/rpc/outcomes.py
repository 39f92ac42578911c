"""Count the application's calls by outcome. The successes are the calls that remain, and cost nothing.

Calls of the router's own procedures never count. The router's calls of authenticators and authorizers count only if
they fail, since the application's backend is then broken.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Protocol

from wampha.errors import (
    AuthorizationFailed,
    Canceled,
    ConcurrencyReached,
    NoAvailableCallee,
    NoSuchProcedure,
    NotAuthorized,
    TimedOut,
    Unavailable,
    WampError,
)
from wampha.names.uri import HISTORY_POSITION
from wampha.routing.failures import CALLS, UNREGISTERED, FailureKey
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import PIN, PendingCall

CRASH: Final = "wamp.error.runtime_error"  # most client libraries send this for an uncaught exception
CRASHES: Final = (CRASH, "wamp.error.invocation_exception")  # wampy.js sends the second

SUCCESS: Final = "success"
CANCELED: Final = "canceled"  # by the caller, or because its session ended; this is no failure
ERROR: Final = "error"  # the callee answered with ERROR
INVALID: Final = "invalid"  # the router's errors that `_BY_URI` does not list
_BY_URI: Final[Mapping[str, str]] = {
    NoSuchProcedure.uri: "no_such_procedure",
    TimedOut.uri: "timeout",
    NotAuthorized.uri: "denied",
    **dict.fromkeys(  # the router sends `canceled` on its own if the callee was lost
        (Unavailable.uri, NoAvailableCallee.uri, ConcurrencyReached.uri, AuthorizationFailed.uri, Canceled.uri),
        "unavailable",
    ),
}
OUTCOMES: Final = (SUCCESS, ERROR, *dict.fromkeys(_BY_URI.values()), INVALID, CANCELED)


class CallWatcher(Protocol):
    """An object that measures or traces calls for a while (`TrafficMeter`, `Tracer`)."""

    def call_ended(self, pending: PendingCall, duration_s: float, answer: str | None) -> None: ...

    def call_failed(self, pending: PendingCall) -> None: ...


class CallOutcomes:
    """The outcomes of the calls that this node's sessions made."""

    def __init__(self, ports: Ports) -> None:
        self._counts: Final = dict.fromkeys(OUTCOMES, 0)  # outcome -> calls, except for the successes
        self._counters: Final = ports.counters
        self._failures: Final = ports.failures
        self._unopened = 0  # failed calls that `calls_ended` does not include

    def add_canceled(self, pending: PendingCall) -> None:
        if not pending.is_apart:
            self._counts[CANCELED] += 1

    def add_refused(self, error: WampError) -> None:
        """Count a CALL that the router refused before it became a pending call."""
        self._unopened += 1
        self._count(_BY_URI.get(error.uri, INVALID))

    def add_failed(self, pending: PendingCall, uri: str, error: WampError | None) -> bool:
        """Count a pending call that ended with the error `uri`. `error` is None if the callee sent it.

        Return True if the application has made the call. An authenticator or authorizer that uses the error to refuse a
        client has not failed.
        """
        caller = pending.caller
        is_apart = pending.is_apart
        is_routers = caller.is_internal
        is_heartbeat = is_apart and pending.call.procedure == HISTORY_POSITION
        is_unsent = PIN in pending.details and isinstance(error, Unavailable)  # its extension tries another callee
        if is_heartbeat or is_unsent or (error is None and is_routers and uri != CRASH):
            return False
        if is_routers or not is_apart:
            self._unopened += is_apart
            self._count(ERROR if error is None else _BY_URI.get(uri, INVALID))
        self._failures.add(
            UNREGISTERED if isinstance(error, NoSuchProcedure) else CALLS,
            FailureKey(caller.realm, "call", pending.call.procedure, uri),
            "The callee answered with this error." if error is None else error.cause,
            authid=caller.authid,
        )
        if error is not None and not is_routers:  # the parts that make those calls have their own notes
            self._failures.count_disruption(caller, pending.call.procedure, error)
        return not is_apart

    def _count(self, outcome: str) -> None:
        self._counts[outcome] += 1
        self._counters.add("calls_failed")

    def counts(self) -> dict[str, int]:
        """Return the number of calls for each of the `OUTCOMES`."""
        calls = self._counters["calls_ended"] + self._unopened
        return {**self._counts, SUCCESS: calls - sum(self._counts.values())}
