"""`wampha reload --dry-run` predicts a reload, and changes nothing. Node a has two workers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from copy import deepcopy
from operator import itemgetter
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.wampclient import GOODBYE, UNREGISTERED, UNSUBSCRIBED
from wampha.cli.operate.admin import reload
from wampha.cli.operate.admin_client import fetch_status

SESSIONS = 16  # enough to reach both workers, except once in 30,000 runs


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    nodes = Cluster(tmp_path_factory.mktemp("dry"), 1)
    nodes.peer_ports["a"] = free_ports(2)[0]  # the second worker takes the next port
    nodes["a"].settings["cluster"] = nodes.cluster_settings("a")
    nodes.observer("b")
    nodes["a"].settings["node"]["workers"] = 2
    nodes["a"].settings["node"]["data_dir"] = None  # a test adds it
    for node in nodes:
        node.settings["node"]["run_dir"] = str(node.log_path.with_suffix(""))
        realm = node.settings["realms"][0]
        node.settings["realms"] = [{**realm, "history": [{"uri": "orders", "limit": 10}]}, {**realm, "name": "other"}]
    try:
        nodes.start()
        nodes["a"].wait_for_log(" worker-2.a accepts ")
        yield nodes
    finally:
        nodes.tear_down()


def run(node: NodeProcess, settings: dict[str, Any], *options: str) -> Result:
    file = node.log_path.with_suffix(".yaml")
    file.write_text(json.dumps(settings))
    return CliRunner().invoke(reload, ["-c", str(file), *options])


def predict(node: NodeProcess, settings: dict[str, Any]) -> Any:
    result = run(node, settings, "--dry-run")
    assert result.exit_code == 0, result.output
    return json.loads(result.output)


def kinds(node: NodeProcess) -> set[str]:
    status = fetch_status(node.log_path.with_suffix("") / "admin.sock")
    return {each["kind"] for each in (*status["notes"], *status["problems"])}


def test_it_counts_the_sessions_of_all_workers_and_changes_nothing(cluster: Cluster) -> None:
    node = cluster["a"]
    changed = deepcopy(node.settings)
    del changed["realms"][1]
    changed["node"]["data_dir"] = "data"
    changed.setdefault("limits", {})["acknowledge_on_disk"] = True
    changed["cluster"]["require_intact_majority"] = False  # with a data directory, it would be on
    with ExitStack() as stack:
        staying = stack.enter_context(node.session())
        ending = [stack.enter_context(node.session(realm="other")) for _ in range(SESSIONS)]
        found = predict(node, changed)
        assert found["sessions_ended"] == SESSIONS
        assert found["changed"] == ["realms[other] (removed)"]
        assert found["restart"] == ["node.data_dir (added)", "limits.acknowledge_on_disk"]
        assert "restart_pending" not in kinds(node)
        for session in ending:
            session.publish("still.open")

        assert json.loads(run(node, changed).output).items() < found.items()
        eventually(lambda: "restart_pending" in kinds(node), START_S, "the note appears", node.log)
        for session in ending:
            session.next(GOODBYE)
        staying.publish("still.open")
        for _ in range(SESSIONS):  # no worker waits for a disk
            stack.enter_context(node.session()).publish("lamp", ["on"], retain=True)
    run(node, node.settings)
    eventually(lambda: "restart_pending" not in kinds(node), START_S, "the note ends", node.log)


def test_it_counts_the_sessions_that_lose_their_login(cluster: Cluster) -> None:
    node = cluster["b"]
    changed = deepcopy(node.settings)
    changed["listeners"][0]["auth"] = {"ticket": {"principals": {"ann": {"ticket": "x" * 20, "role": "anonymous"}}}}
    with node.session():
        assert predict(node, node.settings)["sessions_ended"] == 0
        assert predict(node, changed)["sessions_ended"] == 1


def test_it_counts_the_sessions_that_lose_their_role(cluster: Cluster) -> None:
    node = cluster["b"]
    changed = deepcopy(node.settings)
    changed["realms"][1]["roles"] = []
    with node.session(), node.session(realm="other"):
        assert predict(node, changed)["sessions_ended"] == 1


def test_it_counts_the_subscriptions_and_registrations_that_a_reload_then_revokes(cluster: Cluster) -> None:
    node = cluster["a"]
    changed = deepcopy(node.settings)
    kept = {"uri": "kept.*", "allow": {"subscribe": True, "register": True}}
    changed["realms"][1]["roles"] = [{"name": "anonymous", "permissions": [kept]}]
    with ExitStack() as stack:
        sessions = [stack.enter_context(node.session(realm="other")) for _ in range(SESSIONS)]
        for session in sessions:
            for topic in ("kept.news", "lost.news", "lost.prices"):
                session.subscribe(topic)
            for procedure in (f"kept.{session.id}", f"lost.{session.id}"):
                session.register(procedure)
        keys = ("sessions_ended", "subscriptions_revoked", "registrations_revoked")
        assert itemgetter(*keys)(predict(node, node.settings)) == (0, 0, 0)
        assert itemgetter(*keys)(predict(node, changed)) == (0, 2 * SESSIONS, SESSIONS)
        run(node, changed)
        for session in sessions:
            for code in (UNSUBSCRIBED, UNSUBSCRIBED, UNREGISTERED):
                session.next(code)
    run(node, node.settings)


def test_an_invalid_file_fails_but_is_no_problem_of_the_node(cluster: Cluster) -> None:
    node = cluster["b"]
    assert run(node, {**node.settings, "log": {"level": "loud"}}, "--dry-run").exit_code == 1
    assert "reload failed" not in node.log()
    assert not node.status()["config_refused"]


def test_it_counts_deletions_as_immediate_only_on_the_last_node(cluster: Cluster) -> None:
    last = cluster["a"]
    with last.session() as session:
        for number in range(10):
            session.publish("orders", [number])
    for node in cluster:
        node.settings["realms"][0]["history"][0]["limit"] = 3
    found = predict(last, last.settings)
    assert (found["events_deleted_now"], found["events_deleted_finally"]) == (0, 7)
    run(cluster["b"], cluster["b"].settings)
    eventually(lambda: predict(last, last.settings)["events_deleted_now"] == 7, START_S, "b has declared", last.log)
