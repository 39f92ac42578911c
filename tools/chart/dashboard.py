"""The Grafana dashboard as a table of panels; `tools/chart/generate.py` writes it to the chart's files.

`$job` is the cluster and `$instance` the selected nodes.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

SELECTED: Final = '{job="$job",instance=~"$instance"}'
CLUSTER: Final = '{job="$job"}'
QUEUE: Final = "{{realm}} {{queue}}"  # a legend
UPLINK: Final = "{{realm}} {{uplink}}"
COLUMNS: Final = 24
HEIGHT: Final = 7


class Plot(NamedTuple):
    """A Grafana panel. `queries` maps each legend to a PromQL query."""

    title: str
    unit: str
    queries: dict[str, str]
    kind: str = "timeseries"
    width: int = 8
    text: str = ""


def _rate(name: str, by: str = "instance") -> str:
    return f"sum by ({by}) (rate({name}{SELECTED}[$__rate_interval]))"


def _quantile(name: str, share: float, by: str = "le") -> str:
    return f"histogram_quantile({share}, sum by ({by}) (rate({name}_bucket{SELECTED}[$__rate_interval])))"


def _lost(name: str) -> str:
    return f"sum(increase({name}{CLUSTER}[$__range]))"


def _sessions(selector: str) -> str:
    # A node without sessions has no such series, so show 0 for it.
    return f"(wampha_sessions{selector} or 0 * wampha_ready{selector})"


def _of_queues(operator: str, name: str) -> str:
    # Any node can dispatch a queue, so ignore the selection of nodes.
    return f"{operator} by (realm, queue) ({name}{CLUSTER})"


def _of_uplinks(name: str) -> str:
    # Any node can run an uplink.
    return f"max by (realm, uplink) ({name}{CLUSTER})"


def _state(name: str, text: str, query: str) -> Plot:
    return Plot(name, "none", {"": query}, "stat", 4, text)


ROWS: Final[dict[str, tuple[Plot, ...]]] = {
    "Health": (
        _state("nodes ready", "Nodes that are ready for new clients.", f"sum(wampha_ready{CLUSTER})"),
        _state(
            "nodes not serving",
            "Nodes without a lease. Should be 0.",
            f"count(wampha_serving{CLUSTER} == 0) or vector(0)",
        ),
        _state("leaders", "Should be 1.", f"sum(wampha_raft_is_leader{CLUSTER})"),
        _state("sessions", "Sessions on all nodes.", f"sum{_sessions(CLUSTER)}"),
        _state("events dropped", "Events dropped in the selected time range.", _lost("wampha_events_dropped_total")),
        _state(
            "link gaps", "Message losses between nodes in the selected time range.", _lost("wampha_link_gaps_total")
        ),
    ),
    "Traffic": (
        Plot("sessions", "short", {"{{instance}}": f"sum by (instance) {_sessions(SELECTED)}"}),
        Plot("messages received by type", "ops", {"{{type}}": _rate("wampha_messages_received_total", "type")}),
        Plot("events delivered", "ops", {"{{instance}}": _rate("wampha_events_delivered_total")}),
        Plot(
            "sessions opened and closed",
            "ops",
            {
                "opened": _rate("wampha_sessions_opened_total", "job"),
                "closed": _rate("wampha_sessions_closed_total", "job"),
            },
        ),
        Plot("calls", "ops", {"{{instance}}": _rate("wampha_calls_total")}),
        Plot(
            "calls by outcome",
            "ops",
            {"{{outcome}}": _rate("wampha_call_outcomes_total", "outcome")},
            text="The Failures view of a node's own dashboard names the procedures and errors.",
        ),
        Plot(
            "call duration",
            "s",
            {
                "median": _quantile("wampha_call_duration_seconds", 0.5),
                "p99": _quantile("wampha_call_duration_seconds", 0.99),
            },
        ),
        Plot(
            "share of calls that fail",
            "percentunit",
            {"failed": f"{_rate('wampha_calls_failed_total', 'job')} / {_rate('wampha_call_outcomes_total', 'job')}"},
        ),
        Plot(
            "subscribers per publication",
            "short",
            {
                "median": _quantile("wampha_publish_fanout", 0.5),
                "p99": _quantile("wampha_publish_fanout", 0.99),
            },
        ),
        Plot("requests refused", "ops", {"{{instance}}": _rate("wampha_requests_refused_total")}),
        Plot("failed authentications by method", "ops", {"{{method}}": _rate("wampha_auth_failures_total", "method")}),
    ),
    "Job queues": (
        Plot(
            "oldest due job",
            "s",
            {QUEUE: _of_queues("max", "wampha_queue_oldest_due_job_seconds")},
            text="It grows while a queue finishes too few jobs. A delayed job counts only once it is due.",
        ),
        Plot("unfinished jobs", "short", {QUEUE: _of_queues("max", "wampha_queue_waiting_jobs")}),
        Plot("failed jobs", "short", {QUEUE: _of_queues("max", "wampha_queue_failed_jobs")}),
        Plot(
            "attempts by outcome",
            "ops",
            {
                f"{QUEUE} {{{{outcome}}}}": "sum by (realm, queue, outcome) "
                f"(rate(wampha_queue_attempts_total{CLUSTER}[$__rate_interval]))"
            },
            width=12,
            text="The Jobs view of a node's own dashboard shows the errors.",
        ),
        Plot(
            "running, repeating and delayed jobs",
            "short",
            {
                f"{QUEUE} {state}": _of_queues("sum", f"wampha_queue_{state}_jobs")
                for state in ("running", "repeating", "delayed")
            },
            width=12,
        ),
    ),
    "Sites": (
        Plot(
            "connected and absent sites",
            "short",
            {
                "{{realm}}": f"max by (realm) (wampha_sites{CLUSTER})",
                "{{realm}} absent": f"min by (realm) (wampha_sites_absent{CLUSTER})",
            },
            width=6,
        ),
        Plot("uplinks that are up", "none", {UPLINK: _of_uplinks("wampha_uplink_up")}, width=6),
        Plot("oldest event that waits", "s", {UPLINK: _of_uplinks("wampha_uplink_backlog_age_seconds")}, width=6),
        Plot(
            "gaps and dropped events",
            "short",
            {
                f"{UPLINK} {{{{kind}}}}": "sum by (realm, uplink, kind) "
                f"(increase(wampha_uplink_losses_total{CLUSTER}[$__rate_interval]))"
            },
            width=6,
        ),
    ),
    "Slow clients": (
        Plot("events dropped by reason", "ops", {"{{reason}}": _rate("wampha_events_dropped_total", "reason")}),
        Plot("slow clients", "short", {"{{instance}}": f"wampha_slow_clients{SELECTED}"}),
        Plot("bytes queued for slow clients", "bytes", {"{{instance}}": f"wampha_slow_clients_bytes{SELECTED}"}),
    ),
    "Cluster": (
        Plot("leader", "none", {"{{instance}}": f"wampha_raft_is_leader{SELECTED}"}),
        Plot(
            "leader changes",
            "short",
            {"{{instance}}": f"increase(wampha_raft_leader_changes_total{SELECTED}[$__rate_interval])"},
        ),
        Plot("lease time left", "s", {"{{instance}}": f"wampha_lease_left_seconds{SELECTED}"}),
        Plot("log entries not applied", "short", {"{{instance}}": f"wampha_raft_commit_lag_entries{SELECTED}"}),
        Plot(
            "log entries not confirmed by all nodes",
            "short",
            {"{{instance}}": f"wampha_raft_barrier_lag_entries{SELECTED}"},
        ),
        Plot(
            "routes and registrations",
            "short",
            {
                "routes": f"max(wampha_routes{SELECTED})",
                "registrations": f"max(wampha_registrations{SELECTED})",
            },
        ),
    ),
    "Links between nodes": (
        Plot("round-trip time, p99", "s", {"to {{peer}}": _quantile("wampha_link_rtt_seconds", 0.99, "le, peer")}),
        Plot("bytes queued", "bytes", {"{{instance}} to {{peer}}": f"wampha_link_queue_bytes{SELECTED}"}),
        Plot(
            "link losses, resumes and gaps",
            "short",
            {
                "lost": _rate("wampha_link_losses_total", "job"),
                "resumed": _rate("wampha_link_resumes_total", "job"),
                "gaps": _rate("wampha_link_gaps_total", "job"),
            },
        ),
    ),
    "Processes": (
        Plot(
            "event-loop iteration time, p99",
            "s",
            {"{{instance}}": _quantile("wampha_reactor_lag_seconds", 0.99, "le, instance")},
        ),
        Plot("CPU", "percentunit", {"{{instance}}": f"rate(process_cpu_seconds_total{SELECTED}[$__rate_interval])"}),
        Plot("memory", "bytes", {"{{instance}}": f"process_resident_memory_bytes{SELECTED}"}),
        Plot("open files", "short", {"{{instance}}": f"process_open_fds{SELECTED}"}),
        Plot("event-loop iterations over 100 ms", "ops", {"{{instance}}": _rate("wampha_turns_long_total")}),
        Plot(
            "certificates expire in",
            "s",
            {"{{instance}} {{use}}": f"wampha_certificate_expiry_timestamp_seconds{SELECTED} - time()"},
        ),
        Plot(
            "nodes with a different configuration",
            "short",
            {"{{instance}}": f"wampha_config_differing_nodes{SELECTED}"},
        ),
        Plot("versions", "short", {"{{version}}": f"count by (version) (wampha_build_info{SELECTED})"}),
    ),
}


def dashboard() -> dict[str, Any]:
    """Return the dashboard in Grafana's import format."""
    panels: list[dict[str, Any]] = []
    x = y = 0
    for row, plots in ROWS.items():
        y, x = y + (HEIGHT if x else 0), 0
        panels.append({"id": len(panels) + 1, "type": "row", "title": row, "collapsed": False, "panels": [],
                       "gridPos": {"x": 0, "y": y, "w": COLUMNS, "h": 1}})  # fmt: skip
        y += 1
        for plot in plots:
            if x + plot.width > COLUMNS:
                x, y = 0, y + HEIGHT
            panels.append(_panel(len(panels) + 1, plot, x, y))
            x += plot.width
    return {
        "uid": "wampha",
        "title": "wampha",
        "description": "A cluster of WAMP routers. docs/reference/problem-kinds.md explains the alerts.",
        "tags": ["wamp"],
        "schemaVersion": 39,
        "editable": True,
        "graphTooltip": 1,
        "refresh": "15s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [_source(), _variable("job", "wampha_build_info", False), _instances()]},
        "panels": panels,
    }


def _panel(number: int, plot: Plot, x: int, y: int) -> dict[str, Any]:
    source = {"type": "prometheus", "uid": "${source}"}
    targets = [
        {"refId": chr(ord("A") + index), "datasource": source, "expr": query, "legendFormat": legend}
        for index, (legend, query) in enumerate(plot.queries.items())
    ]
    options: dict[str, Any] = {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi"}}
    if plot.kind == "stat":
        options = {"reduceOptions": {"calcs": ["lastNotNull"]}, "graphMode": "area", "colorMode": "value"}
    return {
        "id": number,
        "type": plot.kind,
        "title": plot.title,
        "description": plot.text,
        "datasource": source,
        "gridPos": {"x": x, "y": y, "w": plot.width, "h": HEIGHT},
        "fieldConfig": {"defaults": {"unit": plot.unit, "min": 0}, "overrides": []},
        "options": options,
        "targets": targets,
    }


def _source() -> dict[str, Any]:
    return {"name": "source", "label": "data source", "type": "datasource", "query": "prometheus"}


def _variable(name: str, of: str, multi: bool) -> dict[str, Any]:
    return {
        "name": name,
        "type": "query",
        "datasource": {"type": "prometheus", "uid": "${source}"},
        "query": {"query": f"label_values({of}, {name})", "refId": name},
        "refresh": 2,
        "sort": 1,
        "multi": multi,
        "includeAll": multi,
    }


def _instances() -> dict[str, Any]:
    nodes = _variable("instance", f"wampha_build_info{CLUSTER}", True)
    return {**nodes, "label": "node", "allValue": ".*", "current": {"text": "All", "value": "$__all"}}
