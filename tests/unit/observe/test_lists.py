"""Who and what there is: found in all nodes, bounded, and looked for over many turns."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.core import Cluster, Node, Peer
from wampha.observe import searches, shared_answers, topic_list
from wampha.observe.http import HttpRequest, HttpResponse
from wampha.observe.lists import Lists
from wampha.observe.session_list import SessionsOf
from wampha.observe.shared_answers import SharedAnswers
from wampha.state.commands import Owner


class Watch:
    """A cluster of which each node can be asked for lists."""

    def __init__(self, *names: str, without: str = "") -> None:
        """`without`: a node of an older version, which does not know such questions."""
        self.cluster = Cluster(*names, attends=True)
        self.lists = {name: self._lists(self.cluster[name]) for name in names if name != without}
        self.told: list[HttpResponse] = []

    def _lists(self, node: Node) -> Lists:
        return Lists(
            ledger=node.ledger,
            router=node.router,
            shared_answers=SharedAnswers(node.clock),
            clock=node.clock,
        )

    def ask(self, path: str, **query: str) -> None:
        self.lists["a"].routes()[path]["GET"](HttpRequest(query, ""), self.told.append)

    def found(self, path: str, **query: str) -> Any:
        self.ask(path, **query)
        for _ in range(20):
            self.cluster.settle()
            for node in self.cluster.nodes.values():
                node.clock.advance(0.01)
        (reply,) = self.told
        self.told.clear()
        assert reply.status == 200, reply.body
        return json.loads(reply.body)

    def join(self, node: str, **options: Any) -> Peer:
        peer = self.cluster[node].join(**options)
        assert peer.session
        self.cluster.attend()
        return peer


@pytest.fixture
def watch() -> Watch:
    return Watch("a", "b", "c")


def test_sessions_of_all_nodes_with_what_only_their_home_knows(watch: Watch) -> None:
    first = watch.join("a")
    watch.cluster["b"].clock.advance(60)
    second = watch.join("b")
    second.subscribe("com.example.topic")
    watch.cluster.commit()
    second.client.held_bytes = 5000  # type: ignore[attr-defined]  # as a transport has it
    found = watch.found("/sessions", sort="waits")
    assert found["count"] == 2 and found["missing"] == []
    slow, quick = found["sessions"]
    assert (slow["session"], slow["authid"], slow["node"]) == (second.session, second.authid, "b")
    assert (slow["waiting_bytes"], slow["subscriptions"], slow["registrations"]) == (5000, 1, 0)
    assert (slow["peer"], slow["transport"], slow["serializer"]) == ("tcp4:192.0.2.1:50000", "websocket", "json")
    assert (slow["authrole"], slow["realm"]) == ("user", "realm1")
    assert (quick["session"], quick["node"], quick["waiting_bytes"]) == (first.session, "a", 0)


def test_they_are_searched_sorted_and_cut(watch: Watch) -> None:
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


def test_a_node_without_the_cluster_says_that_it_is_apart(watch: Watch) -> None:
    assert "apart" not in watch.found("/topics")
    watch.cluster["a"].ledger.is_serving = False
    assert watch.found("/topics", search="x") == {"count": 0, "topics": [], "missing": [], "apart": True}


def test_of_a_node_that_does_not_know_the_question_the_table_tells() -> None:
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


def test_after_a_fence_a_node_does_not_tell_of_sessions_that_it_has_ended(watch: Watch) -> None:
    there = watch.join("b")
    watch.join("a")
    node = watch.cluster["a"]
    node.ledger.owner = Owner("a", 99)  # the tables still have the former one
    node.router.fenced("It was away for too long.")
    found = watch.found("/sessions")
    assert [each["session"] for each in found["sessions"]] == [there.session] and found["missing"] == []


def test_topics_and_who_has_subscribed_at_any_node(watch: Watch) -> None:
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


def test_topics_with_most_subscribers_wherever_these_are(watch: Watch) -> None:
    topics = {"com.a": "a", "com.b": "aabb", "com.c": "abbb", "com.d": "ccc", "org.e": "aaaaa"}
    for topic, nodes in topics.items():
        for node in nodes:
            watch.join(node).subscribe(topic)
            watch.cluster.settle()
    found = watch.found("/topics", sort="subscribers", limit="3", search="com.")
    assert {each["uri"]: each["count"] for each in found["topics"]} == {"com.b": 4, "com.c": 4, "com.d": 3}
    assert found["topics"][2]["uri"] == "com.d" and found["count"] == 4 and found["missing"] == []


def test_who_cannot_say_which_topics_are_popular_is_missing() -> None:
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


def test_so_many_subscribers_and_callees_are_named(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(topic_list, "_WHO_MAX", 1)
    for node in "ab":
        peer = watch.join(node)
        peer.subscribe("com.example.topic")
        peer.register("com.example.add", invoke="first")
        watch.cluster.settle()
    (topic,), (procedure,) = (watch.found(f"/{kind}")[kind] for kind in ("topics", "procedures"))
    assert (topic["count"], len(topic["subscribers"])) == (2, 1)
    assert (procedure["count"], len(procedure["callees"])) == (2, 1)


def test_many_rows_are_looked_at_over_many_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(searches, "_PORTION_MAX", 10)
    watch = Watch("a")
    node = watch.cluster["a"]
    for _ in range(25):
        node.join()
    watch.ask("/sessions")
    watch.ask("/sessions", sort="authid")
    assert watch.told == []
    turns = 0
    while len(watch.told) < 2:
        turns += 1
        node.join()  # others come and go meanwhile
        node.clock.advance(searches._PAUSE_S)
    assert turns >= 4, "one portion a turn, whatever is asked"
    assert json.loads(watch.told[0].body)["count"] == 25


def test_long_names_are_cut(watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(searches, "_NAME_SHOWN_MAX", 10)
    watch.join("a").subscribe("com.example.topic")
    watch.cluster.settle()
    assert watch.found("/topics")["topics"][0]["uri"] == "com.examp…"


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ({"limit": "0"}, "limit should be a number from 1 to 1000"),
        ({"limit": "1001"}, "limit should be a number from 1 to 1000"),
        ({"limit": "٣"}, "limit should be a number"),
        ({"limit": "9" * 5000}, "limit should be a number"),
        ({"sort": "height"}, "sort should be one of since, waits, authid"),
    ],
)
def test_what_cannot_be_asked_is_refused_with_a_sentence(watch: Watch, query: dict[str, str], words: str) -> None:
    watch.ask("/sessions", **query)
    assert watch.told[0].status == 400 and words in watch.told[0].body.decode()


def test_however_many_ask_few_lists_are_made(watch: Watch) -> None:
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
    assert [reply.status for reply in watch.told] == [200] * 101 and len(asked) == 1
    watch.told.clear()
    for number in range(shared_answers._ANSWERS_MAX + 1):
        watch.ask("/sessions", search=str(number))
    assert [reply.status for reply in watch.told] == [503], "another list would be one too many"
    watch.cluster.settle()
    assert [reply.status for reply in watch.told] == [503] + [200] * shared_answers._ANSWERS_MAX
    assert len(watch.lists["a"]._shared_answers._made) == shared_answers._KEPT_MAX


def test_a_node_that_cannot_ask_says_so_in_time_and_can_be_asked_again(watch: Watch) -> None:
    queries = watch.cluster["a"].router.cluster_queries
    queries.stop()  # as in a fence: what is asked then is never answered
    watch.ask("/topics", search="x")
    watch.ask("/sessions")
    watch.cluster["a"].clock.advance(shared_answers._PATIENCE_S)
    assert {reply.status for reply in watch.told} <= {200, 503} and watch.told[-1].status == 503
    assert not watch.lists["a"]._shared_answers._asked
