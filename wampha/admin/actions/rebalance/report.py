"""The progress and the result of a run, as the routes and `wampha rebalance --json` show them."""

from __future__ import annotations

from typing import Final

import msgspec

HOSTS_MAX: Final = 100  # in a request or a list; clients choose their Host header freely

# The values of `Report.outcome`.
SURVEY: Final = "survey"
RUNNING: Final = "running"
EVEN: Final = "even"
UNEVEN: Final = "uneven"
ABORTED: Final = "aborted"
CANCELED: Final = "canceled"

OBSTACLES: Final = {  # why a process takes no sessions
    "nearly_full": "it is near its limit of connections, open files or memory",
    "slow": "it is slow; see `wampha status`",
    "not_ready": "it is not ready; see `wampha status`",
    "drained": "it is drained",
    "unreached": "no further session arrived; check that the named hosts lead to it",
    "timeouts": "most offers timed out; check the load of the clients and the load balancer, and the network",
}
REASONS: Final = {  # why a session stays
    "cannot_move": "MQTT, a component, a client with moves off, or another library; Autobahn needs Wampha's layer",
    "other_host": "their host was not named",
    "busy": "a job, a running call or another unfinished request",
    "heavy_traffic": "they get too much data for a pause",
    "no_place": "they reached no emptier process through a named host",
    "timeout": "their clients did not follow the offer in time",
    "refused": "the new process refused their login, or failed",
}


class HostUse(msgspec.Struct):
    host: str
    sessions: int
    nodes: list[str]


class ProcessReport(msgspec.Struct):
    name: str
    node: str
    before: int
    after: int | None  # None if it has stopped answering
    obstacle: str | None = None
    stayed: dict[str, int] = {}


class Report(msgspec.Struct):
    run: str
    outcome: str = RUNNING
    message: str = ""
    planned: int = 0  # moves, including the finished ones
    offers: int = 0  # finished ones
    moved: int = 0
    duration_s: float = 0.0
    hosts: list[HostUse] = []
    unnamed_hosts: list[str] = []
    processes: list[ProcessReport] = []
