"""Log the largest user of a full queue of calls (protocol rule 390). The status is public, so it names no user."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from wampha.routing.ports import Ports
from wampha.routing.runtime.fair_queue import FairQueue

_PERIOD_S: Final = 10.0  # a queue gets one log line in this time


class LargestUsers:
    """The log lines about this node's full queues of calls."""

    def __init__(self, ports: Ports) -> None:
        self._logged: Final[set[tuple[str, str]]] = set()  # (realm, URI) of the queues that have a line in this period
        self._period_end = 0.0
        self._clock: Final = ports.clock
        self._audit: Final = ports.audit

    def report_queue(self, realm: str, procedure: str, calls: FairQueue[Any]) -> None:
        """Name the user with the most calls in a procedure's full queue."""
        if calls and self._is_due(realm, procedure):
            self._log("call_queue_full", {"realm": realm, "procedure": procedure}, calls, None)

    def report_budget(self, calls: FairQueue[Any]) -> None:
        """Name the largest user of the largest realm among the calls that wait for a failover."""
        if calls and self._is_due(realm := calls.largest().key, ""):
            self._log("calls_waiting_full", {"realm": realm}, calls, realm)

    def _is_due(self, realm: str, procedure: str) -> bool:
        if (now := self._clock.now()) >= self._period_end:
            self._period_end = now + _PERIOD_S
            self._logged.clear()
        is_due = (realm, procedure) not in self._logged
        self._logged.add((realm, procedure))
        return is_due

    def _log(self, kind: str, fields: Mapping[str, str], calls: FairQueue[Any], realm: str | None) -> None:
        user = calls.largest(realm)
        percent = round(100 * user.size / calls.size_of())
        self._audit.record(kind, {**fields, "calls": len(calls), "caller": user.key, "caller_percent": percent})
