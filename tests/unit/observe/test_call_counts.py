"""Each procedure's running and queued calls in the list, the status and the metrics."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.core import ALL
from tests.support.default_rules import rules_with
from tests.support.promlint import complaints, families
from tests.unit.observe.readings import READY, monitor_of, reading, text
from tests.unit.routing.backends import Shop
from wampha.admin.http.lifetime import Lifetime
from wampha.admin.http.server import HttpRequest
from wampha.base.status import NodeStatus, merged
from wampha.observe.status.health import cluster_notes, cluster_problems
from wampha.routing.rpc import call_counts
from wampha.routing.rules.permissions import Permissions
from wampha.routing.rules.realm_rules import RealmTemplate


class WatchedShop(Shop):
    def __init__(self, homes: str = "abc", *, monitored: str = "abc", **options: Any) -> None:
        super().__init__(homes, **options)
        self.monitors = {name: monitor_of(self.cluster[name], READY.copy) for name in monitored}
        self.run(0.05)

    def run(self, seconds: float) -> None:
        super().run(seconds)
        for node in self.cluster.nodes.values():
            node.counters.turn_began = node.clock.now()

    def calls(self, callers: str) -> None:
        for caller in callers:
            self.call(caller)

    def listed(self, **query: str) -> Any:
        responses: list[Any] = []
        request = HttpRequest(query, "", lifetime=Lifetime())
        self.monitors["a"].socket_routes()["/procedures"]["GET"](request, responses.append)
        self.run(0.2)
        return json.loads(responses[0].body)

    def series(self, name: str = "queued") -> dict[str, float]:
        """Return the sums of a gauge over all nodes."""
        calls: list[Any] = []
        for monitor in self.monitors.values():
            monitor.read(lambda found: calls.extend(found.calls))
        exposed = text(reading()._replace(calls=calls))
        assert complaints(exposed) == []
        samples = families(exposed)[f"wampha_procedure_{name}_calls"].samples
        return {"{realm} {procedure}".format(**each.labels): each.value for each in samples}

    def notes(self) -> list[str]:
        nodes = [{**each.report(), "name": name} for name, each in self.monitors.items()]
        status: Any = {"node": "a", "voters": [], "missing": [], "nodes": nodes}
        assert cluster_problems(status) == []
        return [each["subject"] for each in cluster_notes(status)]


@pytest.mark.slow
@pytest.mark.parametrize(("homes", "invoke"), [("bc", "roundrobin"), ("a", "single"), ("c", "single")])
def test_a_backlog_is_shown_until_it_ends(homes: str, invoke: str) -> None:
    shop = WatchedShop(homes, invoke=invoke, concurrency=1, queue=20)
    shop.callers["a"].register("idle")
    shop.calls("aaabbcc")
    assert shop.notes() == []
    shop.run(2)
    assert shop.notes() == ["p"]
    busy, idle = shop.listed(sort="queued")["procedures"]
    assert (busy["running"], busy["queued"]) == (len(homes), 7 - len(homes)) and 2 < busy["oldest_queued_s"] < 3
    assert (idle["running"], idle["queued"], idle["oldest_queued_s"]) == (0, 0, None)
    assert (shop.series("running"), shop.series()) == ({"realm1 p": busy["running"]}, {"realm1 p": busy["queued"]})
    for copy in shop.copies:
        shop.work(copy)
    assert shop.series("running") == shop.series() == {"realm1 p": 0} and shop.notes() == []


@pytest.mark.parametrize("invoke", ["roundrobin", "single"])
def test_the_list_names_the_largest_user_of_a_queue_but_the_status_does_not(invoke: str) -> None:
    shop = WatchedShop("b", invoke=invoke, concurrency=1, queue=3)
    shop.calls("accc")
    shop.calls("a")
    shop.run(2)
    (busy,) = shop.listed()["procedures"]
    authid = shop.callers["c"].authid
    assert busy["largest_user"] == {"authid": authid, "percent": 75 if invoke == "roundrobin" else 100}
    assert not any(authid in str(monitor.report()) for monitor in shop.monitors.values())


def test_an_unresponsive_callee_is_named_also_beyond_the_first_ten() -> None:
    shop = WatchedShop("a" * 10 + "b")
    shop.freeze(10)
    shop.calls("a" * 11)
    shop.run(3)
    (row,) = shop.listed()["procedures"]
    assert [(each["session"], each["node"]) for each in row["unresponsive"]] == [(shop.copies[10].session, "b")]
    assert (row["unresponsive_count"], row["running"]) == (1, 11)
    assert shop.series("running") == {}, "it cannot queue"


def test_calls_that_wait_for_a_missing_backend_are_queued() -> None:
    shop = WatchedShop("c", monitored="ab", wait_s=30)
    shop.cluster.die("c")
    shop.run(0.1)
    assert shop.series() == {"realm1 p": 0} and shop.listed(search="p")["count"] == 0
    shop.calls("aab")
    shop.listed(rates="1")
    shop.run(3)
    (row,) = shop.listed(rates="1")["procedures"]
    assert (row["uri"], row["id"], row["count"], row["queued"], row["per_s"]) == ("p", 0, 0, 3, None)
    assert shop.series() == {"realm1 p": 3} and shop.listed(realm="other")["count"] == 0


def test_a_node_that_cannot_answer_only_leaves_out_its_calls() -> None:
    shop = WatchedShop(monitored="ab")
    shop.calls("aaa")
    found = shop.listed()
    assert found["missing"] == ["c"] and [(row["count"], row["running"]) for row in found["procedures"]] == [(3, 2)]


@pytest.mark.limit("_COUNTED_MAX")
def test_only_the_longest_queues_have_series(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_counts, "_COUNTED_MAX", 2)
    monkeypatch.setattr(call_counts, "_STEP", 2)
    shop = WatchedShop("", queue=20)
    for uri, calls in {"idle": 0, "x" * 300: 4, "short": 2, "other": 0, 'q"}\\': 5}.items():
        shop.callers["b"].register(uri, concurrency=1)
        shop.run(0.05)
        for _ in range(calls):
            shop.callers["a"].call(uri)
    shop.run(0.05)
    assert shop.series() == {'realm1 q"}\\': 4, f"realm1 {'x' * 199}…": 3}


def test_the_metrics_name_no_dynamic_realm() -> None:
    shop = WatchedShop("")
    rules = rules_with("tenants", {"user": Permissions((ALL,))}, linger_s=5, call_queue_max=5)
    shop.cluster["a"].router.reconfigure([], [RealmTemplate("prefix", "t.", rules)])
    for realm in ("t.one", "t.two"):
        shop.cluster["a"].join(realm=realm).register("p", concurrency=1)
    shop.run(0.05)
    assert shop.series() == {"tenants p": 0}


def test_a_node_has_the_backlogs_of_all_its_workers() -> None:
    assert merged(NodeStatus, [{"backlogs": ["p"]}, {"backlogs": ["q", "p"]}]) == {"backlogs": ["p", "q"]}


def test_a_long_count_is_shared_and_then_reused() -> None:
    shop = WatchedShop("a")
    router, results = shop.cluster["a"].router, list[Any]()
    router.work.begin("uses up the slice", iter([1.0]))
    shop.send()
    for _ in range(2):
        router.call_counts.ask(results.append)
    assert results == []
    for seconds in (0.1, 1):
        shop.run(seconds)
        shop.send()
        router.call_counts.ask(results.append)
    assert [found[0].running for found in results] == [1, 1, 1, 3]
