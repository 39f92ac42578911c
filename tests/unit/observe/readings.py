"""Sample statuses and readings, and the monitor and metrics that show them."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from tests.support.core import Node
from wampha.admin import monitor
from wampha.base.metrics import Counters, Distribution
from wampha.observe.prometheus import Exposition, Reading
from wampha.observe.status.health import cluster_problems
from wampha.observe.status.reactor_lag import ReactorLag

READY: dict[str, Any] = {"stage": "serving", "serving": True, "waits_for": None, "recovering": False, "listening": True}


def node(name: str, **changes: Any) -> dict[str, Any]:
    return {
        "name": name,
        "version": "1",
        "uptime_s": 7200.0,
        "started_s": 5.0,
        "role": "voter",
        "stage": "serving",
        "ready": True,
        "reasons": [],
        "lag": 0,
        "links": {peer: {"up": True, "behind": False} for peer in "abc" if peer != name},
        "sessions": 3,
        "routes": 4,
        "registrations": 5,
        "resident_bytes": 2**26,
        "slow": {"clients": 0, "bytes": 0},
        "counters": {"events_delivered": 100, "events_dropped_newest": 6, "clients_cut_slow": 7},
        "received": {"PUBLISH": 50},
        **changes,
    }


def cluster(*nodes: dict[str, Any], **changes: Any) -> dict[str, Any]:
    given = list(nodes) or [node(name) for name in "abc"]
    about = {"node": "a", "cluster": "test", "voters": ["a", "b", "c"], "leader": "b", "term": 2, "missing": []}
    report = {**about, "nodes": given, **changes}
    return {"problems": cluster_problems(report), **report}


def status(**changes: Any) -> dict[str, Any]:
    return {
        "version": "0.1",
        "role": "voter",
        "stage": "serving",
        "ready": True,
        "serving": True,
        "uptime_s": 12.5,
        "started_s": 1.7e9,
        "connections": 7,
        "sessions": 6,
        "arrivals": {"bytes": 70_000, "budget_bytes": 2**27, "waiting": 1},
        "call_bytes": 5000,
        "moves": {"moved": 1},
        "detached": {"sessions": 1, "bytes": 20},
        "slow": {"clients": 1, "bytes": 100, "largest_bytes": [100]},
        "routes": 3,
        "registrations": 2,
        "nodes": 3,
        "has_leader": True,
        "leading": False,
        "term": 4,
        "recovering": False,
        "applied": 100,
        "log_entries": 50,
        "lag": 7,
        "barrier_lag": 2,
        "lease_left_s": 1.1,
        "log_lines_lost": 9,
        "late": True,
        "slow_data_links": {"node": "c", "ends": ["a", "c"], "delay_s": 3.5},
        "slow_nodes": [{"node": "c", "cause": "cpu", "delay_s": 0.2}],
        "links": {
            "b": {"up": True, "queue_bytes": 10, "behind": False, "round_trip_s": 0.001},
            "c": {"up": False, "queue_bytes": 0, "behind": False, "round_trip_s": None},
        },
        "config": {"digest": "0123", "differing": {"c": ["realms"]}},
        "certificates": {"listeners": 1.8e9, "links": None},
        "resident_bytes": 1 << 26,
        "file_descriptors": 30,
        "descriptors_max": 20000,
        **changes,
    }


def reading(counters: Counters | None = None, **changes: Any) -> Reading:
    counters = counters or Counters()
    round_trip = Distribution((0.001, 0.01))
    round_trip.add(0.002)
    return Reading(
        status=status(**changes),
        counters=counters,
        reactor_lag=ReactorLag(counters).distribution(),
        round_trips={"b": round_trip},
        sessions={("realm1", "websocket", "json"): 5, ("realm1", "", ""): 1},
        figures={"received": {"PUBLISH": 8, "CALL": 2}, "failures": {"ticket": 1}},
        cpu_s=3.5,
    )


def text(of: Reading) -> str:
    body, kind = Exposition(of).encode("")
    assert kind.startswith("text/plain; version=0.0.4")
    return body.decode()


def monitor_of(node: Node, status: Any, *, show_clients: bool = False, needs_login: bool = False) -> monitor.Monitor:
    return monitor.Monitor(
        node=cast(Any, SimpleNamespace(status=status)),
        static_fields={},
        page=None,
        show_clients=show_clients,
        needs_login=needs_login,
        router=node.router,
        ledger=node.ledger,
        links=None,
        counters=node.counters,
        reactor_lag=cast(Any, SimpleNamespace(distribution=dict)),
        recent_events=cast(Any, SimpleNamespace(events=list)),
        clock=node.clock,
    )
