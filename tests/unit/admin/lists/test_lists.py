"""The lists of sessions, topics and procedures: their content, limits and batching."""

from __future__ import annotations

import json
import random
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest

from tests.support.core import Cluster, Node, Peer, hello
from tests.unit.routing.templates import template, templated
from wampha.admin.http.lifetime import Lifetime
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.admin.lists import rates, searches, session_details, shared_answers, topic_list
from wampha.admin.lists.lists import Lists
from wampha.admin.lists.session_list import SessionsOf
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.routing.rules.client_features import ClientFeatures
from wampha.routing.rules.realm_rules import RealmTemplate
from wampha.routing.runtime import work
from wampha.routing.runtime.work import SLICE_S
from wampha.routing.tracing import traffic_meter
from wampha.state import retained_table
from wampha.state.commands import Incarnation, KeptEvent
from wampha.state.stored_event import StoredEvent, weight

PAUSE_S = 1.001 * SLICE_S / 2  # between two slices


class Watch:
    """A cluster with `Lists` on each node."""

    def __init__(self, *names: str, without: str = "") -> None:
        """`without` names a node that runs an older version and does not know these queries."""
        self.cluster = Cluster(*names, reports_sessions=True)
        self.lists = {name: self._lists(self.cluster[name]) for name in names if name != without}
        self.responses: list[HttpResponse] = []

    def _lists(self, node: Node) -> Lists:
        return Lists(
            ledger=node.ledger,
            router=node.router,
            cluster_status=Mock(),
            sites=Mock(),
            shared_answers=SharedAnswers(node.clock),
            clock=node.clock,
            known_nodes=lambda: ["down"],
        )

    def ask(self, path: str, **query: str) -> Lifetime:
        lifetime = Lifetime()
        self.lists["a"].routes()[path]["GET"](HttpRequest(query, "", lifetime=lifetime), self.responses.append)
        return lifetime

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / PAUSE_S)):
            self.cluster.settle()
            for node in self.cluster.nodes.values():
                node.clock.advance(PAUSE_S)

    def subscribe(self, node: str, count: int) -> None:
        peer = self.join(node)
        for number in range(count):
            peer.subscribe(f"com.t{number}")
        self.cluster.settle()

    def is_searching(self, node: str) -> bool:
        return bool(self.lists[node]._details._session_list._searches._searches)

    def found(self, path: str, **query: str) -> Any:
        self.ask(path, **query)
        for _ in range(20):
            self.cluster.settle()
            for node in self.cluster.nodes.values():
                node.clock.advance(0.01)
        (reply,) = self.responses
        self.responses.clear()
        assert reply.status == 200, reply.body
        return json.loads(reply.body)

    def join(self, node: str, **options: Any) -> Peer:
        peer = self.cluster[node].join(**options)
        assert peer.session
        self.cluster.report_sessions()
        return peer


@pytest.fixture
def watch() -> Watch:
    return Watch("a", "b", "c")


def test_sessions_of_all_nodes_include_details_from_their_home_node(watch: Watch) -> None:
    first = watch.join("a")
    watch.cluster["b"].clock.advance(60)
    second = watch.join("b")
    second.subscribe("com.example.topic")
    watch.cluster.commit()
    second.client.used_bytes = 5000  # type: ignore[attr-defined]  # as a transport has it
    found = watch.found("/sessions", sort="waits")
    assert found["count"] == 2 and found["missing"] == []
    slow, quick = found["sessions"]
    assert (slow["session"], slow["authid"], slow["node"]) == (second.session, second.authid, "b")
    assert (slow["waiting_bytes"], slow["subscriptions"], slow["registrations"]) == (5000, 1, 0)
    assert (slow["peer"], slow["transport"], slow["serializer"]) == ("tcp4:192.0.2.1:50000", "websocket", "json")
    assert (slow["authrole"], slow["realm"]) == ("user", "realm1")
    assert (quick["session"], quick["node"], quick["waiting_bytes"]) == (first.session, "a", 0)


def test_sessions_are_searched_sorted_and_limited(watch: Watch) -> None:
    peers = [watch.join(node, realm=realm) for node, realm in zip("abcab", ["realm1"] * 4 + ["realm2"], strict=True)]
    every = [peer.session for peer in peers]
    assert [each["node"] for each in watch.found("/sessions", sort="node")["sessions"]] == list("aabbc")
    assert {each["session"] for each in watch.found("/sessions")["sessions"]} == set(every)
    cut = watch.found("/sessions", limit="2", sort="node")
    assert (cut["count"], [each["node"] for each in cut["sessions"]]) == (5, ["a", "a"])
    assert watch.found("/sessions", realm="realm2")["count"] == 1
    assert [each["session"] for each in watch.found("/sessions", search=str(every[2]))["sessions"]] == [every[2]]
    assert watch.found("/sessions", search="192.0.2.1:")["count"] == 5
    assert watch.found("/sessions", search=peers[0].authid.upper())["count"] == 1
    assert watch.found("/sessions", search="nobody") == {"count": 0, "sessions": [], "missing": []}


def test_an_unknown_node_is_refused_but_one_that_is_down_has_no_sessions(watch: Watch) -> None:
    assert watch.found("/sessions", node="down")["count"] == 0
    watch.ask("/sessions", node="typo")
    assert watch.responses[0].status == 404 and b"The nodes are: a, b, c." in watch.responses[0].body


def test_a_node_without_a_lease_marks_its_list_as_outdated(watch: Watch) -> None:
    assert "apart" not in watch.found("/topics")
    watch.cluster["a"].ledger.is_serving = False
    assert watch.found("/topics", search="x") == {"count": 0, "topics": [], "missing": [], "apart": True}


def test_sessions_of_an_older_node_come_from_the_table() -> None:
    watch = Watch("a", "b", without="b")
    here, there = watch.join("a"), watch.join("b")
    found = watch.found("/sessions", sort="node")
    assert [(each["session"], each["node"]) for each in found["sessions"]] == [
        (here.session, "a"),
        (there.session, "b"),
    ]
    assert found["sessions"][1]["since_ms"] is None and found["sessions"][1]["peer"] == "tcp4:192.0.2.1:50000"
    assert found["missing"] == ["b"] and found["count"] == 2
    assert watch.found("/sessions", search=there.authid)["count"] == 1


def test_a_fenced_node_does_not_list_its_ended_sessions(watch: Watch) -> None:
    there = watch.join("b")
    watch.join("a")
    node = watch.cluster["a"]
    node.ledger.incarnation = Incarnation("a", 99)  # the tables still have the former one
    node.router.fenced("It was away for too long.")
    found = watch.found("/sessions")
    assert [each["session"] for each in found["sessions"]] == [there.session] and found["missing"] == []


def test_topics_include_the_subscribers_of_all_nodes(watch: Watch) -> None:
    listeners = [watch.join(node) for node in "abb"]
    for peer in listeners:
        peer.subscribe("com.example.عربي")
        peer.subscribe("com.example.", match="prefix")
        watch.cluster.settle()
    listeners[0].subscribe("org.example")
    watch.cluster.settle()
    found = watch.found("/topics", search="EXAMPLE.")
    assert [(each["uri"], each["match"], each["count"], each["nodes"]) for each in found["topics"]] == [
        ("com.example.", "prefix", 3, ["a", "b"]),
        ("com.example.عربي", "exact", 3, ["a", "b"]),
    ]
    assert {each["session"] for each in found["topics"][0]["subscribers"]} == {peer.session for peer in listeners}
    assert found["topics"][0]["subscribers"][0] == {
        "session": listeners[0].session,
        "authid": listeners[0].authid,
        "node": "a",
    }
    assert watch.found("/topics", realm="realm2")["count"] == 0


def test_topics_are_sorted_by_their_subscribers_on_all_nodes(watch: Watch) -> None:
    topics = {"com.a": "a", "com.b": "aabb", "com.c": "abbb", "com.d": "ccc", "org.e": "aaaaa"}
    for topic, nodes in topics.items():
        for node in nodes:
            watch.join(node).subscribe(topic)
            watch.cluster.settle()
    found = watch.found("/topics", sort="subscribers", limit="3", search="com.")
    assert {each["uri"]: each["count"] for each in found["topics"]} == {"com.b": 4, "com.c": 4, "com.d": 3}
    assert found["topics"][2]["uri"] == "com.d" and found["count"] == 4 and found["missing"] == []


def test_a_topic_with_few_subscribers_on_each_node_is_popular(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_list, "ROWS_MAX", 1)
    for topic, nodes in {"com.a": "aa", "com.b": "bb", "com.c": "c", "com.wide": "abc"}.items():
        for node in nodes:
            watch.join(node).subscribe(topic)
            watch.cluster.settle()
    found = watch.found("/topics", sort="subscribers", limit="2")["topics"]
    assert [(each["uri"], each["count"]) for each in found] == [("com.wide", 3), ("com.a", 2)]


def test_an_older_node_is_missing_from_the_popular_topics() -> None:
    watch = Watch("a", "b", without="b")
    for node in "ab":
        for number in range(3):
            watch.join(node).subscribe(f"com.{node}{number}")
            watch.cluster.settle()
    found = watch.found("/topics", sort="subscribers")
    assert {each["uri"] for each in found["topics"]} == {"com.a0", "com.a1", "com.a2"}
    assert (found["count"], found["missing"]) == (6, ["b"])


def test_procedures_with_policy_and_callees(watch: Watch) -> None:
    callees = [watch.join(node) for node in "bc"]
    for callee in callees:
        callee.register("com.example.add", invoke="roundrobin")
        watch.cluster.settle()
    callees[0].register("com.example.alone")
    watch.cluster.settle()
    shared, alone = watch.found("/procedures", sort="callees")["procedures"]
    assert (shared["uri"], shared["policy"], shared["count"]) == ("com.example.add", "roundrobin", 2)
    assert [(each["session"], each["authid"], each["node"]) for each in shared["callees"]] == [
        (callee.session, callee.authid, node) for callee, node in zip(callees, "bc", strict=True)
    ]
    assert (alone["uri"], alone["policy"], alone["count"]) == ("com.example.alone", "single", 1)


@pytest.mark.limit("_SESSIONS_SHOWN_MAX")
def test_the_number_of_listed_subscribers_and_callees_is_limited(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_list, "_SESSIONS_SHOWN_MAX", 1)
    for node in "ab":
        peer = watch.join(node)
        peer.subscribe("com.example.topic")
        peer.register("com.example.add", invoke="first")
        watch.cluster.settle()
    (topic,), (procedure,) = (watch.found(f"/{kind}")[kind] for kind in ("topics", "procedures"))
    assert (topic["count"], len(topic["subscribers"])) == (2, 1)
    assert (procedure["count"], len(procedure["callees"])) == (2, 1)


@pytest.mark.limit("_SCAN_BATCH_MAX")
def test_large_tables_are_scanned_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(searches, "_SCAN_BATCH_MAX", 10)
    monkeypatch.setattr(searches, "_STATED_S", SLICE_S)
    watch = Watch("a")
    node = watch.cluster["a"]
    for _ in range(25):
        node.join()
    watch.ask("/sessions")
    watch.ask("/sessions", sort="authid")
    assert watch.responses == []
    iterations = 0
    while len(watch.responses) < 2:
        iterations += 1
        node.join()  # others come and go meanwhile
        node.clock.advance(PAUSE_S)
    assert iterations >= 3, "after its first batch, a search shares the slices with the others"
    assert json.loads(watch.responses[0].body)["count"] == 25


@pytest.fixture
def slow(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> Watch:
    """Return a cluster with 60 topics on node b. Its nodes scan one row per event-loop iteration."""
    monkeypatch.setattr(searches, "_SCAN_BATCH_MAX", 1)
    monkeypatch.setattr(searches, "_STATED_S", SLICE_S)
    watch.subscribe("b", 60)
    return watch


@pytest.mark.parametrize("limit", [1, 7, 60, 100])
def test_a_scan_in_batches_finds_the_first_rows(slow: Watch, limit: int) -> None:
    slow.ask("/topics", limit=str(limit))
    slow.run(1)
    found = json.loads(slow.responses[0].body)
    assert [each["uri"] for each in found["topics"]] == sorted(f"com.t{number}" for number in range(60))[:limit]
    assert found["count"] == 60


def test_long_searches_delay_no_short_one(slow: Watch) -> None:
    for number in range(shared_answers._ANSWERS_MAX):
        slow.ask("/topics", search=str(number))
    slow.run(0.2)
    slow.ask("/sessions")
    slow.run(3 * PAUSE_S)
    (sessions,) = (json.loads(each.body) for each in slow.responses)
    assert (sessions["count"], sessions["missing"]) == (1, [])
    slow.run(3)
    assert [each.status for each in slow.responses] == [200] * (1 + shared_answers._ANSWERS_MAX)


def test_a_search_ends_when_its_request_times_out(slow: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_answers, "_TIMEOUT_S", 0.05)
    slow.ask("/topics")
    slow.run(0.07)
    assert [each.status for each in slow.responses] == [503] and not slow.is_searching("a")


def test_a_search_ends_when_its_last_client_disconnects(slow: Watch) -> None:
    first, second = slow.ask("/topics"), slow.ask("/topics")
    first.end()
    slow.run(0.02)
    assert slow.is_searching("a")
    second.end()
    slow.run(0.02)
    assert not slow.is_searching("a") and slow.responses == []
    slow.ask("/topics")
    slow.run(1)
    assert [each.status for each in slow.responses] == [200]


@pytest.mark.parametrize(("scan_s", "rows", "missing"), [(0.06, 60, []), (0, 0, ["b"])])
def test_a_node_with_many_topics_gets_more_time_and_stops_when_it_is_over(
    slow: Watch, monkeypatch: pytest.MonkeyPatch, scan_s: float, rows: int, missing: list[str]
) -> None:
    monkeypatch.setattr(searches, "_STATED_S", 0.1)  # a scan takes 3 s, which is more than `gather_timeout_s`
    monkeypatch.setattr(work, "_PAUSE_MAX_S", 0.05)
    monkeypatch.setattr(topic_list, "_SCAN_S", scan_s)
    slow.ask("/topics", sort="subscribers")
    while not slow.responses:
        slow.run(0.1)
    slow.run(0.2)
    found = json.loads(slow.responses[0].body)
    assert (len(found["topics"]), found["missing"]) == (rows, missing) and not slow.is_searching("b")


@pytest.mark.limit("_SEARCHES_MAX")  # the longest search ends, and its request times out
def test_too_many_searches_end_the_oldest(slow: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(searches, "_SEARCHES_MAX", 2)
    for search in ("t", "t1", "t59"):
        slow.ask("/topics", search=search)
        slow.run(0.02)
    slow.run(1)
    assert sorted(json.loads(each.body)["count"] for each in slow.responses) == [1, 11]


@pytest.mark.limit("_NAME_SHOWN_MAX")
def test_long_names_are_truncated(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(searches, "_NAME_SHOWN_MAX", 10)
    watch.join("a").subscribe("com.example.topic")
    watch.cluster.settle()
    assert watch.found("/topics")["topics"][0]["uri"] == "com.examp…"


@pytest.mark.limit("ROWS_MAX")  # HTTP 400
@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"limit": "0"}, "limit must be a number from 1 to 1000"),
        ({"limit": "1001"}, "limit must be a number from 1 to 1000"),
        ({"limit": "٣"}, "limit must be a number"),
        ({"limit": "9" * 5000}, "limit must be a number"),
        ({"sort": "height"}, "sort must be one of since, waits, authid"),
    ],
)
def test_invalid_parameters_are_refused_with_a_message(watch: Watch, query: dict[str, str], message: str) -> None:
    watch.ask("/sessions", **query)
    assert watch.responses[0].status == 400 and message in watch.responses[0].body.decode()


@pytest.mark.limit("_ANSWERS_MAX")  # HTTP 503
@pytest.mark.limit("_CACHED_ANSWERS_MAX")
def test_identical_requests_share_a_list_and_different_ones_are_limited(watch: Watch) -> None:
    asked: list[SessionsOf] = []
    queries = watch.cluster["a"].router.cluster_queries
    ask = queries.ask

    def counted(question: Any, *args: Any, **options: Any) -> None:
        asked.append(question)
        ask(question, *args, **options)

    queries.ask = counted  # type: ignore[method-assign]
    for _ in range(100):
        watch.ask("/sessions")
    watch.cluster.settle()
    watch.ask("/sessions")
    assert [reply.status for reply in watch.responses] == [200] * 101 and len(asked) == 1
    watch.responses.clear()
    for number in range(shared_answers._ANSWERS_MAX + 1):
        watch.ask("/sessions", search=str(number))
    assert [reply.status for reply in watch.responses] == [503], "another list would be one too many"
    watch.cluster.settle()
    assert [reply.status for reply in watch.responses] == [503] + [200] * shared_answers._ANSWERS_MAX
    assert len(watch.lists["a"]._shared_answers._cache) == shared_answers._CACHED_ANSWERS_MAX


def test_an_unanswered_query_times_out_and_frees_its_slot(watch: Watch) -> None:
    queries = watch.cluster["a"].router.cluster_queries
    queries.stop()  # as during a fence, queries get no answer
    watch.ask("/topics", search="x")
    watch.ask("/sessions")
    watch.cluster["a"].clock.advance(shared_answers._TIMEOUT_S)
    assert {reply.status for reply in watch.responses} <= {200, 503} and watch.responses[-1].status == 503
    assert not watch.lists["a"]._shared_answers._pending


# ---- rates, details and stored events


@pytest.mark.parametrize("sort", ["uri", "size", "last"])
@pytest.mark.parametrize("search", ["", "T1", "none"])
def test_the_first_of_many_stored_topics_are_listed(sort: str, search: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 8)
    watch, rng = Watch("a"), random.Random(1)
    expected = []
    for number in range(200):
        realm, topic = f"realm{number % 2}", f"com.t{number // 2}"
        event = KeptEvent(number, topic, rng.randrange(30), 1, False, b"", b"", 1, 1, bytes(rng.randrange(30)))
        watch.cluster["a"].ledger.tables.kept.in_realm(realm).retain(StoredEvent(number, 0, event), 999, 10**6)
        if search.lower() in topic:
            expected.append(({"uri": 0, "size": -weight(event), "last": -event.time_ms}[sort], topic, realm))
    found = watch.found("/stored", sort=sort, search=search, limit="15")
    assert found["count"] == len(expected)
    assert [(row["uri"], row["realm"]) for row in found["stored"]] == [row[1:] for row in sorted(expected)[:15]]


def test_the_list_of_one_realm_shows_only_its_stores() -> None:
    watch = Watch("a")
    for realm in ("realm1", "realm2"):
        watch.join("a", realm=realm).publish("com.state", retain=True)
    watch.run(0.1)
    assert {row["realm"] for row in watch.found("/stored")["stores"]} == {"realm1", "realm2"}
    assert {row["realm"] for row in watch.found("/stored", realm="realm2")["stores"]} == {"realm2"}


def test_a_realm_from_a_template_shows_the_stores_of_its_template() -> None:
    watch = Watch("a")
    templated(watch.cluster["a"], RealmTemplate("prefix", "tenants.", replace(template().rules, name="tenants.*")))
    watch.join("a", realm="tenants.a").publish("com.state", retain=True)
    watch.run(0.1)
    assert [row["store"] for row in watch.found("/stored", realm="tenants.a")["stores"]] == ["retained"]
    assert watch.found("/stored", realm="other")["stores"] == []


@pytest.mark.limit("_UNRESOLVED_MAX")  # the counts are summed up early
def test_rates_are_measured_only_on_request_and_summed_over_the_nodes(watch: Watch) -> None:
    subscriber, here, there = watch.join("c"), watch.join("a"), watch.join("b")
    subscriber.subscribe("a.quiet")
    subscriber.subscribe("busy.", match="prefix")
    subscriber.register("busy.call")
    watch.cluster.commit()
    realm = watch.cluster["b"].router.session_manager.realm_of(watch.cluster["b"].router.open_sessions()[0])
    plain = dict(realm._handlers)
    assert "per_s" not in watch.found("/topics")["topics"][0] and realm._handlers == plain
    assert watch.found("/topics", rates="1")["topics"][0]["per_s"] is None
    for number in range(traffic_meter._UNRESOLVED_MAX + 200):
        there.publish(f"busy.{number}")
    here.publish("busy.1")
    here.call("busy.call")
    there.call("wampha.history.position")  # a heartbeat is not the application's call
    here.publish("wamp.refused")
    for node in watch.cluster.nodes.values():
        node.clock.advance(traffic_meter.WINDOW_S)
    topics = watch.found("/topics", sort="rate")["topics"]
    assert [(each["uri"], each["per_s"]) for each in topics] == [("busy.", 1201), ("a.quiet", 0)]
    assert watch.found("/procedures", rates="1")["procedures"][0]["per_s"] == 1
    sessions = watch.found("/sessions", sort="rate", limit="2")["sessions"]
    assert [(each["publications_per_s"], each["calls_per_s"]) for each in sessions] == [(1200, 0), (1, 1)]
    watch.cluster["b"].clock.advance(11)
    assert watch.found("/sessions", rates="1", node="b")["sessions"][0]["publications_per_s"] == 0
    watch.cluster["b"].clock.advance(traffic_meter.IDLE_S + 2)
    assert realm._handlers == plain


def test_a_procedures_failures_and_durations_are_measured_on_request(watch: Watch) -> None:
    callee, callers = watch.join("c"), {name: watch.join(name) for name in "ab"}
    callee.register("shop.", match="prefix")
    callee.register("unused")
    watch.cluster.commit()
    assert watch.found("/procedures", rates="1")["procedures"][0]["mean_s"] is None
    for invocation, (name, duration_s) in enumerate([("a", 0.004)] * 19 + [("b", 0.4)], 1):
        callers[name].call(f"shop.{invocation}")
        watch.cluster.settle()
        watch.cluster[name].counters.turn_began += duration_s
        callee.error(invocation, "shop.error") if invocation % 4 == 0 else callee.result(invocation)
        watch.cluster.settle()
    for node in watch.cluster.nodes.values():
        node.clock.advance(traffic_meter.WINDOW_S)
    found = watch.found("/procedures", rates="1")
    figures = [[row[key] for key in ("failed_per_s", "failed_share", "mean_s", "p95_s")] for row in found["procedures"]]
    assert figures == [[5, 0.25, pytest.approx(0.0238, abs=1e-5), 0.005], [0, None, None, None]]
    assert [row["uri"] for row in found["procedures"]] == ["shop.", "unused"]
    callers["b"].call("unused")
    watch.cluster.settle()
    watch.cluster["b"].counters.turn_began += 2
    callee.result(21)
    watch.cluster.settle()
    watch.cluster["b"].clock.advance(traffic_meter.WINDOW_S)
    assert [row["uri"] for row in watch.found("/procedures", sort="time")["procedures"]] == ["unused", "shop."]
    watch.cluster["a"].clock.advance(traffic_meter.IDLE_S + 2)
    assert watch.cluster["a"].router._rpc.calls.watchers == ()


@pytest.mark.limit("_RATES_MAX")
def test_a_rate_beyond_the_busiest_is_unknown(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rates, "_RATES_MAX", 1)
    peer = watch.join("a")
    peer.subscribe("x.1")
    peer.subscribe("x.2")
    watch.cluster.commit()
    watch.found("/topics", sort="rate")
    for topic in ("x.2", "x.2", "x.1"):
        peer.publish(topic)
    for node in watch.cluster.nodes.values():
        node.clock.advance(traffic_meter.WINDOW_S)
    assert [each["per_s"] for each in watch.found("/topics", rates="1")["topics"]] == [None, 2]


@pytest.mark.limit("_URIS_SHOWN_MAX")
def test_the_details_of_a_session_come_from_its_node(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_details, "_URIS_SHOWN_MAX", 1)
    watch.join("a")
    peer = watch.join("b")
    peer.subscribe("x.", match="prefix")
    peer.subscribe("y")
    peer.register("z")
    watch.cluster.commit()
    (found,) = watch.found("/session", session=str(peer.session))["sessions"]
    assert (found["node"], found["authmethod"], found["subscriptions"]) == ("b", "anonymous", 2)
    rows = (*found["topics"], *found["procedures"])
    assert [(each["uri"], each["match"]) for each in rows] == [("x.", "prefix"), ("z", "exact")]
    for row in rows:
        assert [each["session"] for each in watch.found("/sessions", holding=str(row["id"]))["sessions"]] == [
            peer.session
        ]
    assert watch.found("/session", session="1") == {"sessions": [], "missing": []}


@pytest.mark.limit("_AGENT_KEPT_MAX")
def test_a_client_library_is_named_by_a_short_agent() -> None:
    roles = hello().roles
    next(iter(roles.values())).agent = "x" * 1000
    assert ClientFeatures.of(roles).library == "x" * 100


@pytest.mark.parametrize(("query", "rate"), [({"rates": "0"}, None), ({}, 0)])
def test_the_details_of_a_session_can_leave_rates_unmeasured(
    watch: Watch, query: dict[str, str], rate: int | None
) -> None:
    session = str(watch.join("b").session)
    watch.cluster.commit()
    watch.found("/session", session=session, **query)
    for node in watch.cluster.nodes.values():
        node.clock.advance(2 * traffic_meter.WINDOW_S)
    assert watch.found("/session", session=session, **query)["sessions"][0]["calls_per_s"] == rate
    assert watch.found("/sessions", rates="1")["sessions"][0]["calls_per_s"] == rate
