"""A running standalone node founds a cluster by a reload, and keeps its clients and its data."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.integration.growing import Publisher, reload, start_others
from tests.support.nodes import META_REALM, START_S, Cluster, NodeProcess, eventually
from wampha.cli.configure.check import check as check_command

pytestmark = pytest.mark.integration

EVENT, CALL = 36, 48


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes with data directories. None runs yet, and `a` has no `cluster` section."""
    cluster = Cluster(tmp_path)
    for node in cluster:
        node.settings["node"]["data_dir"] = f"data-{node.name}"
    del cluster["a"].settings["cluster"]
    try:
        yield cluster
        cluster.check_logs()
    finally:
        cluster.tear_down()


def problems(node: NodeProcess) -> str:
    return " ".join(problem["message"] for problem in node.status()["problems"])


def history(node: NodeProcess) -> list[int]:
    with node.session(realm=META_REALM) as session:
        events = session.call("wamp.subscription.get_events", [session.subscribe("history.count"), 1000])[0]
    return [event["args"][0] for event in events]


@pytest.mark.parametrize("data_dir", [True, False])
def test_clients_and_data_survive_the_step_from_one_node_to_three(cluster: Cluster, data_dir: bool) -> None:
    a, b, c = cluster
    for node in () if data_dir else cluster:
        node.settings["node"]["data_dir"] = None
    a.launch().wait_until_serving()
    with a.session(realm=META_REALM) as client, a.session(realm=META_REALM) as sender:
        subscription, registration = client.subscribe("history.count"), client.register("com.sea.depth")
        unused = client.subscribe("com.sea.unused")
        sender.subscribe("wamp.session.on_join")
        publisher = Publisher(sender)
        publisher.start()
        try:
            assert "changed: cluster (added)" in reload(a, cluster.cluster_settings("a"))
            assert "start b, c" in problems(a)
            start_others(cluster)
            count = publisher.count
            eventually(lambda: publisher.count > count + 2, START_S, "publications in the cluster", a.log)
        finally:
            publisher.stopping.set()
            publisher.join()
        numbers = list(range(publisher.count))
        assert [client.next(EVENT)[4][0] for _ in numbers] == numbers
        with c.session(realm=META_REALM) as remote:
            assert sender.next(EVENT)[4][0]["session"] == remote.id, "no earlier session has joined again"
            remote.publish("history.count", [len(numbers)], acknowledge=True)
            assert client.next(EVENT)[1::3] == [subscription, [len(numbers)]]
            request = remote.start(CALL, {}, "com.sea.depth")
            assert client.answer_invocation([11])[2] == registration
            assert remote.answer(request)[3] == [11]
            client.unsubscribe(unused)
            lookup = ("wamp.subscription.lookup", ["com.sea.unused"])
            eventually(lambda: remote.call(*lookup) == [[None]], START_S, "the route's removal")
    assert problems(a) == "" and c.status()["data_from"] == "a"
    a.kill()
    assert history(b) == [*numbers, len(numbers)]
    if data_dir:
        journals = [b.log_path.with_name(f"data-{name}") / "journal" for name in "bc"]
        eventually(lambda: all(path.read_bytes().count(b"history.count") for path in journals), START_S, "journals")
        for node in (b, c):
            node.stop()
        assert history(cluster.start()["a"]) == [*numbers, len(numbers)]


def test_a_standalone_node_neither_joins_nor_replaces_a_cluster_that_was_founded_without_it(cluster: Cluster) -> None:
    a = cluster["a"]
    for name in "bc":  # with new disks, they would wait a minute for `a`
        cluster[name].settings["node"]["data_dir"] = None
    a.settings["limits"] = {"acknowledge_on_disk": False}  # its disk alone is no majority
    a.launch().wait_until_serving()
    with a.session(realm=META_REALM) as client:
        client.publish("history.count", [1], acknowledge=True)
        start_others(cluster)
        reload(a, cluster.cluster_settings("a"))
        eventually(lambda: "another cluster, or its stored data, on b, c" in problems(a), START_S, "the report", a.log)
        assert (history(a), history(cluster["b"])) == ([1], [])
        for name in "bc":
            cluster[name].kill()
        start_others(cluster)
        assert history(cluster["b"]) == [1]
        client.publish("history.count", [2], acknowledge=True)


def test_mistakes_can_be_corrected_without_a_restart(cluster: Cluster) -> None:
    a, section = cluster["a"], cluster.cluster_settings("a")
    a.expect_log("reload failed|address")
    a.launch().wait_until_serving()
    with a.session() as client:
        strangers = [{"name": name, "address": f"127.0.0.1:{number}"} for number, name in enumerate("xyz", 1)]
        assert 'this node runs as "a"' in reload(a, {**section, "voters": strangers})
        with socket.create_server(("127.0.0.1", cluster.peer_ports["a"])):
            assert "reload failed" in reload(a, section)
        assert "changed: cluster (added)" in reload(a, section)
        assert "changed: cluster (removed)" in reload(a, None)
        assert problems(a) == ""
        assert "changed: cluster (added)" in reload(a, {**section, "voters": section["voters"][:1]})
        client.subscribe("com.sea.height")
        eventually(lambda: a.status()["role"] == "voter", START_S, "a cluster of one voter", a.log)
        client.subscribe("com.sea.depth")


def test_check_names_the_next_step(cluster: Cluster, tmp_path: Path) -> None:
    a = cluster["a"]
    a.settings["node"] |= {"run_dir": str(tmp_path / "run"), "data_dir": str(tmp_path / "data")}

    def check(name: str) -> str:
        node = {**a.settings["node"], "name": name}
        file = tmp_path / "new.yaml"
        file.write_text(json.dumps({**a.settings, "node": node, "cluster": cluster.cluster_settings(name)}))
        return CliRunner().invoke(check_command, [str(file)]).output

    assert "standalone node" not in check("a")
    with a.serving():
        assert "Run `wampha reload` first" in check("a")
        assert 'runs here as "a"' in check("b")
    assert "node.data_dir has the data of a standalone node" in check("a")
