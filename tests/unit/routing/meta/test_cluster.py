"""`wampha.cluster.*`: the nodes as clients see them."""

from __future__ import annotations

from typing import Any

from tests.support.core import Cluster, Node
from wampha.messages.model import Event
from wampha.names.workers import socket_address
from wampha.state.commands import VERSION, Down, Incarnation, Leave, Up

UP, DOWN = "wampha.cluster.on_node_up", "wampha.cluster.on_node_down"


def answer(cluster: Cluster, node: str, procedure: str) -> Any:
    caller = cluster[node].join()
    caller.call(procedure)
    cluster.settle()
    return caller.one().payload


def test_every_node_gives_the_same_list_of_nodes(cluster: Cluster) -> None:
    lists = [answer(cluster, name, "wampha.cluster.nodes").args()[0] for name in "abc"]
    assert lists[0] == lists[1] == lists[2]
    assert [entry["name"] for entry in lists[0]] == ["a", "b", "c"]
    assert lists[0][0] == {
        "name": "a",
        "incarnation": f"{cluster['a'].incarnation.id:016x}",
        "address": "127.0.0.1:1",
        "version": "0",
        "leads": True,
        "config": None,
    }


def test_workers_appear_as_one_node_with_the_address_of_the_first() -> None:
    cluster = Cluster("a", "worker-2.b")
    cluster.log.append(Up(Incarnation("b", 6), (), "127.0.0.1:6", "0", VERSION))
    cluster.log.append(Up(Incarnation("worker-2.c", 7), (), socket_address(2), "0", VERSION))
    cluster.settle()
    (nodes,) = answer(cluster, "a", "wampha.cluster.nodes").args()
    assert [(node["name"], node["address"]) for node in nodes] == [
        ("a", "127.0.0.1:1"),
        ("b", "127.0.0.1:6"),
        ("c", ""),
    ]


def test_the_status_lists_every_node_by_name(cluster: Cluster) -> None:
    for name in "bc":
        cluster[name].join()
    status = answer(cluster, "a", "wampha.cluster.status")
    assert status.args() == [{name: {"stage": "serving", "ready": True} for name in "abc"}]
    assert status.kwargs() == {}


def test_the_status_names_missing_nodes(cluster: Cluster) -> None:
    caller = cluster["a"].join()
    caller.call("wampha.cluster.status")
    cluster.carry("a", "b")
    cluster.carry("b", "a")
    cluster["a"].clock.advance(2.0)
    status = caller.one().payload
    assert set(status.args()[0]) == {"a", "b"}
    assert status.kwargs() == {"partial": True, "missing": ["c"]}


def test_node_up_and_down_events_are_published_once_on_every_node(cluster: Cluster) -> None:
    watchers = []
    for name in "ab":
        for topic in (UP, DOWN):
            watchers.append(cluster[name].join())
            watchers[-1].subscribe(topic)
            cluster.settle()
            watchers[-1].take()
    cluster.add("d")
    cluster.settle()
    gone = cluster["c"].incarnation
    cluster.log.append(Down(gone, 1))
    cluster.log.append(Down(gone, 1))
    cluster.log.append(Leave(cluster["d"].incarnation))
    for node in cluster.nodes.values():
        node.ledger.apply()
    for up, down in (watchers[:2], watchers[2:]):
        (event,) = up.take()
        assert isinstance(event, Event)
        assert event.payload.args() == ["d"]
        assert event.payload.kwargs()["version"] == "0"
        told = [(event.payload.args(), event.payload.kwargs()["reason"]) for event in down.take()]
        assert told == [(["c"], "down"), (["d"], "left")]


def test_workers_join_and_leave_as_one_node_and_a_restart_publishes_down_and_up() -> None:
    cluster = Cluster("a", "b", "worker-2.b", "c")
    watcher = cluster["a"].join()
    for topic in (UP, DOWN):
        watcher.subscribe(topic)
        cluster.settle()
    watcher.take()
    younger = Incarnation("b", 6)
    cluster.log.append(Down(cluster["b"].incarnation, 1))
    cluster.log.append(Up(younger, (), "x:1", "0", VERSION))
    cluster.log.append(Down(younger, 1))
    cluster.log.append(Down(cluster["worker-2.b"].incarnation, 1))
    cluster.log.append(Up(Incarnation("c", 7), (cluster["c"].incarnation.id,), "x:2", "0", VERSION))
    cluster["a"].ledger.apply()
    told = [(event.payload.args(), event.payload.kwargs().get("reason")) for event in watcher.take()]
    assert told == [(["b"], "down"), (["c"], "succeeded"), (["c"], None)]


def test_a_node_that_leaves_in_the_same_batch_causes_no_up_event() -> None:
    node = Node()
    watcher = node.join()
    watcher.subscribed(UP)
    watcher.subscribed(DOWN)
    late = type(node.incarnation)("late", 5)
    node.log.append(Up(late, (), "x:1", "0", VERSION))
    node.log.append(Leave(late))
    node.ledger.apply()
    assert [event.payload.args() for event in watcher.take()] == [["late"]]
