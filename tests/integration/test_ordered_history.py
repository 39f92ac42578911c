"""Ordered histories on real nodes: failover, restarts, workers, and the way back to an earlier release."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.chaos.followers import LIBRARIES, Followers
from tests.chaos.proxy import Proxy
from tests.integration.feeds import publish, seen, switch
from tests.integration.growing import Publisher, reload, start_others
from tests.support.commands import commands
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, Cluster, NodeProcess, eventually
from tests.support.proxies import BreakingLine
from tests.support.wampclient import GOODBYE, HELLO, ROLES, Session
from tests.support.watched import standalone

pytestmark = pytest.mark.integration

RESUME, POSITION = "wampha.history.resume", "wampha.history.position"
AUTHENTICATE = 5
ORDERED = {"uri": "doc.*", "ordered": True, "topic_limit": 5}


def configure(nodes: Iterable[NodeProcess], history: dict[str, Any], folder: Path | None = None) -> None:
    for node in nodes:
        node.settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS], "history": [history]}]
        node.settings["listeners"][0]["auth"]["ticket"] = {"principals": {"joe": {"ticket": "t", "role": "anonymous"}}}
        if folder:
            node.settings["node"]["data_dir"] = str(folder / f"data-{node.name}")


def publish_as_joe(node: NodeProcess, value: Any, key: str) -> int:
    with node.session() as session:
        session.connection.send([GOODBYE, {}, "wamp.close.close_realm"])
        session.connection.receive()
        session.connection.send([HELLO, REALM, {"roles": ROLES, "authmethods": ["ticket"], "authid": "joe"}])
        session.connection.receive()
        session.connection.send([AUTHENTICATE, "t", {}])
        session.connection.receive()
        session.requests = 0
        return session.publish("doc.1", [value], transaction_hash=key)


def position(node: NodeProcess) -> dict[str, Any]:
    with node.session() as session:
        start: dict[str, Any] = session.call(POSITION)[0][0]
        return start


def resume(session: Session, start: dict[str, Any]) -> Any:
    with session:
        ((page,),) = session.call(RESUME, [session.subscribe("doc.1"), start["position"], start["epoch"]])
        return "missed" if page["missed"] else [event["args"][0] for event in page["events"]]


def stored(node: NodeProcess) -> list[tuple[int, Any]]:
    with node.session() as session:
        result = session.call("wamp.subscription.get_events", [session.subscribe("doc.1")])
        return [(event["publication"], event["args"][0]) for event in (result[0] if result else ())]


def errors_after_a_kill(nodes: list[NodeProcess], folder: Path, *, keeps_seals: bool = True) -> list[list[str]]:
    """Kill the nodes while each library's subscriber is behind, check its events, and return its errors."""
    node = nodes[0]
    seals = [Path(each.settings["node"]["data_dir"], "journal.new") for each in nodes]
    busy = f"doc.{folder.name}.busy"
    quiet = f"doc.{folder.name}.quiet"
    with Proxy() as proxy:
        lines = [proxy.run(BreakingLine(node.port)) for _ in LIBRARIES]
        urls = {name: [[line.url] * 10] for name, line in zip(LIBRARIES, lines, strict=True)}
        feeds = {busy: "exact", quiet: "exact"}
        with Followers(folder, urls, feeds, anonymous=True, omits_on_missed=True) as followers:
            followers.wait_until_live()
            publish(node, busy, range(2))
            seen(followers, busy, 1)
            switch(lines, up=False)
            publish(node, busy, range(2, 4))
            publish(node, quiet, range(1))
            eventually(lambda: all(seal.exists() and seal.stat().st_size for seal in seals), START_S, "run seals")
            for each in nodes:
                each.pause()
            for each, seal in zip(nodes, seals, strict=True):
                each.kill()
                if not keeps_seals:
                    seal.unlink()
            for each in nodes:
                each.launch()
            for each in nodes:
                each.wait_until_serving()
            publish(node, busy, range(4, 5))
            publish(node, quiet, range(1, 2))
            switch(lines, up=True)
            assert seen(followers, busy, 4) == [[0, 1, 2, 3, 4]] * len(lines)
            assert seen(followers, quiet, 1) == [[0, 1]] * len(lines)
            return [[error[1] for error in followers.records(name, "error")] for name in followers.names]


def test_positions_and_keys_outlast_a_node_and_a_stop_and_a_kill_of_all(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster = fresh_cluster()
    configure(cluster, ORDERED, tmp_path)
    cluster.start()
    start, first = position(cluster["a"]), publish_as_joe(cluster["a"], 1, "k")
    cluster["a"].stop()
    assert publish_as_joe(cluster["b"], 1, "k") == first
    second = publish_as_joe(cluster["c"], 2, "other")
    cluster["a"].launch().wait_until_serving()
    for node, serializer in zip(cluster, ("json", "msgpack", "cbor"), strict=True):
        assert resume(node.session(serializer=serializer), start) == [1, 2]
    cluster.end()
    cluster.start()
    assert resume(cluster["b"].session(), start) == [1, 2]
    assert publish_as_joe(cluster["a"], 1, "k") == first
    assert stored(cluster["c"]) == [(first, 1), (second, 2)]
    assert errors_after_a_kill(list(cluster), tmp_path / "killed") == [[]] * len(LIBRARIES)
    assert resume(cluster["c"].session(), start) == [1, 2]


def test_a_standalone_node_keeps_ids_and_counts_its_downtime(
    fresh_node: Callable[..., NodeProcess], tmp_path: Path
) -> None:
    node = fresh_node()
    configure([node], ORDERED, tmp_path)
    with node.serving():
        start, first = position(node), publish_as_joe(node, 1, "k")
        assert resume(node.session(), start) == [1]
    with node.serving():
        assert resume(node.session(), start) == [1]
        assert publish_as_joe(node, 1, "k") == first
        second = publish_as_joe(node, 2, "other")
        assert second > first
        assert errors_after_a_kill([node], tmp_path / "killed") == [[]] * len(LIBRARIES)
        one_for_each_topic = ["wampha.error.events_missed"] * 2
        errors = errors_after_a_kill([node], tmp_path / "unsealed", keeps_seals=False)
        assert errors == [one_for_each_topic] * len(LIBRARIES)
    configure([node], {"uri": "doc.*"})
    with node.serving():
        assert stored(node) == [(first, 1), (second, 2)]
    configure([node], {"uri": "doc.*", "age_s": 1})
    with node.serving():
        eventually(lambda: not stored(node), START_S, "expiry")


def test_all_workers_of_a_node_share_positions(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node(node={"name": "node", "workers": 2})
    configure([node], ORDERED)
    with node.serving():
        start = position(node)
        assert len({publish_as_joe(node, 1, "k") for _ in range(4)}) == 1
        assert [resume(node.session(), start) for _ in range(4)] == [[1]] * 4


def test_reloads_hold_publications_briefly_and_growing_into_a_cluster_causes_no_gap(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster()
    configure(cluster, ORDERED)
    a, section = cluster["a"], cluster["a"].settings.pop("cluster")
    configure([a], {"uri": "doc.*"})
    a.launch().wait_until_serving()
    configure([a], ORDERED)
    reload(a, None)
    start = position(a)
    publish_as_joe(a, 1, "k")
    reload(a, section)
    start_others(cluster)
    publish_as_joe(cluster["b"], 2, "other")
    follower = cluster["c"].session()
    ((page,),) = follower.call(RESUME, [follower.subscribe("doc.1"), start["position"], start["epoch"]])
    assert (page["missed"], len(page["events"])) == (False, 2)
    with follower, a.session() as session:
        publisher = Publisher(session)
        publisher.start()
        try:
            for history in ({"uri": "doc.*"}, ORDERED):
                configure(cluster, history)
                for node in cluster:
                    reload(node, node.settings["cluster"])
                count = publisher.count
                eventually(lambda count=count: publisher.count > count + 1, START_S, "further publications", a.log)
        finally:
            publisher.stopping.set()
            publisher.join()
        assert follower.is_sent_away()
    assert resume(a.session(), start) == "missed"


def test_a_restore_keeps_ids_and_keys_and_counts_as_missed(tmp_path: Path) -> None:
    node, file = standalone(tmp_path, data_dir="data"), str(tmp_path / "backup")
    configure([node], ORDERED)
    config = ("-c", str(tmp_path / "node.yaml"))
    with node.serving(), commands(tmp_path) as wampha:
        first = publish_as_joe(node, 1, "k")
        assert wampha("backup", file, *config).code == 0
        start = position(node)
        publish_as_joe(node, 2, "lost")
        node.stop()
        assert wampha("restore", file, *config).code == 0
        node.launch().wait_until_serving()
        assert resume(node.session(), start) == "missed"
        assert publish_as_joe(node, 1, "k") == first < publish_as_joe(node, 3, "new")


def test_deletions_of_one_event_or_a_prefix_outlast_a_restart_and_count_as_missed(tmp_path: Path) -> None:
    node, config = standalone(tmp_path, data_dir="data"), ("-c", str(tmp_path / "node.yaml"))
    configure([node], ORDERED)
    delete = ("stored", *config, "--delete", "--realm", REALM, "--no-erase", "--history")
    with node.serving(), commands(tmp_path) as wampha:
        start = position(node)
        with node.session() as session:
            ids = [session.publish(topic, [at]) for at, topic in enumerate(("doc.1", "doc.1", "doc.room.7"))]
        assert "history" in wampha("stored", "room.7", *config).out
        assert wampha(*delete, "doc.1", "--publication", "").code != 0
        assert "Deleted 1 " in wampha(*delete, "doc.1", "--publication", str(ids[0])).out
        assert "at least 1 " in wampha(*delete, "doc.room.", "--match", "below").out
        node.stop()
        node.launch().wait_until_serving()
        assert stored(node) == [(ids[1], 1)]
        assert [resume(node.session(), each) for each in (start, {**start, "position": ids[0]})] == ["missed", [1]]
