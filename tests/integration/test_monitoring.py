"""Health checks, metrics and status of real nodes, in each state of a node."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.helm.prometheus import ALERTS, PROMTOOL, check_alarms, need_promtool
from tests.support.nodes import START_S, NodeProcess, eventually, free_ports
from tests.support.ports import fixed_ports, somebody_on
from tests.support.promlint import complaints, families, value
from tests.support.wampclient import CALL, EVENT, AnsweredError
from tests.support.watched import Watched
from tests.support.web import Answer, ask
from wampha.cli.operate.admin_client import fetch_status


def reasons(answer: Answer) -> dict[str, str]:
    """Return the failed checks."""
    return {check["name"]: check["reason"] for check in answer.json["checks"] if not check["ok"]}


def measured(watched: Watched, name: str) -> set[str]:
    """Return the peers that have a round-trip sample."""
    samples = families(watched.metrics(name))["wampha_link_rtt_seconds"].samples
    return {sample.labels["peer"] for sample in samples if sample.name.endswith("_count") and sample.value}


def test_a_node_that_serves_is_alive_started_and_ready(watched: Watched) -> None:
    for path in ("/livez", "/startupz", "/readyz", "/healthz"):
        assert watched.get("a", path).text == "ok\n"
        answer = watched.get("a", f"{path}?verbose")
        assert (answer.status, answer.json["ok"], reasons(answer)) == (200, True, {})


def test_a_suspended_node_is_alive_but_not_ready_and_alerts_fire(watched: Watched, tmp_path: Path) -> None:
    others = ("b", "c")
    for name in others:
        watched.cluster[name].pause()
    try:
        answer = watched.becomes("a", "/readyz?verbose", 503)
        assert set(reasons(answer)) & {"lease", "caught_up"}
        eventually(
            lambda: "no link to b, c" in watched.get("a", "/readyz").text, 10.0, "the reason", watched.cluster["a"].log
        )
        assert watched.get("a", "/livez").status == watched.get("a", "/startupz").status == 200
        assert value(watched.metrics("a"), "wampha_ready") == 0
        status = watched.get("a", "/status").json
        assert [report["name"] for report in status["nodes"]] == ["a"]
        assert status["nodes"][0]["reasons"] and status["voters"] == ["a", "b", "c"]
        with pytest.raises(OSError):  # a paused node does not respond at all
            watched.get("b", "/livez", timeout=0.5)
        if PROMTOOL:
            check_alarms(
                {"a": watched.metrics("a"), "b": None, "c": None},
                {
                    "WamphaNoLeader": [{}],
                    "WamphaNodeSuspended": [{"instance": "a"}],
                    "WamphaNodeDown": [{"instance": name} for name in others],
                    "WamphaLinkDown": [{"instance": "a", "peer": name} for name in others],
                    "WamphaAbsent": [],
                    "WamphaVoterRecovering": [],
                },
                tmp_path,
            )
    finally:
        for name in others:
            watched.cluster[name].resume()
    watched.becomes("a", "/readyz", 200)


def test_metrics_reflect_client_activity(watched: Watched) -> None:
    before = watched.metrics("a")
    with watched.cluster["a"].session() as one, watched.cluster["a"].session("rawsocket", "cbor") as other:
        one.subscribe("test.metrics")
        other.subscribe("test.metrics")
        one.register("test.metrics.echo")
        with watched.cluster["b"].session() as publisher:
            for number in range(5):
                publisher.publish("test.metrics", [number])
        for session in (one, other):
            for _ in range(5):
                session.next(EVENT)
        now = watched.metrics("a")
        assert complaints(now) == []
        assert value(now, "wampha_sessions", realm="realm1", transport="websocket", serializer="json") >= 1
        assert value(now, "wampha_sessions", transport="rawsocket", serializer="cbor") == 1

        def more(name: str, **labels: str) -> float:
            return value(now, name, **labels) - value(before, name, **labels)

        assert more("wampha_events_delivered_total") == 10
        assert more("wampha_publish_fanout_sum") == 10
        assert more("wampha_publish_fanout_bucket", le="1") < more("wampha_publish_fanout_bucket", le="2")
        assert more("wampha_messages_received_total", type="SUBSCRIBE") == 2
    assert sum(value(watched.metrics(name), "wampha_raft_is_leader") for name in "abc") == 1
    for name in "abc":
        metrics = watched.metrics(name)
        assert value(metrics, "wampha_raft_has_leader") == value(metrics, "wampha_ready") == 1
        assert value(metrics, "wampha_raft_commit_seconds_count") > 0
        assert value(metrics, "wampha_raft_apply_seconds_count") > 0
        assert value(metrics, "wampha_reactor_lag_seconds_count") > 100
        peers = {sample.labels["peer"] for sample in families(metrics)["wampha_link_up"].samples if sample.value}
        assert peers == set("abc") - {name}
        eventually(lambda name=name, peers=peers: measured(watched, name) == peers, 5.0, "a round trip to each peer")
    assert all(report["counters"]["raft_leader_changes"] >= 1 for report in watched.get("a", "/status").json["nodes"])
    (leader,) = [name for name in "abc" if value(watched.metrics(name), "wampha_raft_is_leader")]
    follower = next(name for name in "abc" if name != leader)
    assert value(watched.metrics(follower), "wampha_lease_round_trip_seconds_count") > 0
    assert value(watched.metrics(leader), "wampha_raft_applied_everywhere_seconds_count") > 0


def test_healthy_nodes_fire_no_alert(watched: Watched, tmp_path: Path) -> None:
    need_promtool()
    rules = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]
    failures: list[str] = []

    def fires_none() -> bool:
        scraped = {name: watched.metrics(name) for name in "abc"}
        try:
            check_alarms(scraped, {rule["alert"]: [] for rule in rules}, tmp_path)
        except AssertionError as failure:
            failures.append(str(failure))
            return False
        return True

    # One scrape stands in for 15 minutes. But a busy machine can delay a node for a moment, and a message that
    # waited for the earlier test's paused nodes can show as a slow data link for ten seconds.
    eventually(fires_none, 60.0, "a scrape that fires no alert", lambda: failures[-1], poll_s=1.0)


def test_calls_are_timed_on_the_callers_node(watched: Watched) -> None:
    before = value(watched.metrics("a"), "wampha_call_duration_seconds_count")
    with watched.cluster["a"].session() as caller:
        caller.call("wampha.cluster.nodes")  # not the application's call
        for _ in range(2):
            with pytest.raises(AnsweredError):
                caller.call("test.nobody.has.this")
    assert value(watched.metrics("a"), "wampha_call_duration_seconds_count") - before == 2


def test_every_node_shows_the_whole_cluster_and_nothing_secret(watched: Watched) -> None:
    for name in "abc":
        answer = watched.get(name, "/status")
        status = answer.json
        assert status["node"] == name and status["cluster"] == "test" and not status["partial"]
        assert status["leader"] in ("a", "b", "c") and status["term"] >= 1
        assert [report["name"] for report in status["nodes"]] == ["a", "b", "c"]
        for report in status["nodes"]:
            assert report["ready"] and report["reasons"] == []
            assert set(report["links"]) == set("abc") - {report["name"]}
        assert any(event["kind"] == "leader" for report in status["nodes"] for event in report["events"])
        assert b"loopback only" not in answer.body, "the secret of the cluster"


def test_only_the_admin_socket_accepts_commands(watched: Watched) -> None:
    assert ask(watched.socket("a"), "/log-level?level=debug", "POST").status == 200
    watched.cluster["a"].wait_for_log("log level set to debug")
    assert ask(watched.socket("a"), "/log-level?level=info", "POST").status == 200
    for path in ("/drain", "/reload", "/log-level?level=debug"):
        assert watched.get("a", path, method="POST").status == 404
    assert ask(watched.socket("a"), "/readyz").text == "ok\n"
    for path in ("/drain?node=b", "/reload?node=b", "/log-level?level=debug&node=b", "/drain-clients?node="):
        assert ask(watched.socket("a"), path, "POST").status == 400, path
    reloaded = ask(watched.socket("a"), "/reload", "POST")
    for action in ("'log-level' level='debug'", "'reload'"):
        watched.cluster["a"].wait_for_log(f"admin_action action={action}")
    assert (reloaded.status, reloaded.json) == (
        200,
        {"done": True, "changed": [], "restart": [], "ignored": [], "problems": [], "warnings": []},
    )


@pytest.mark.limit("CONNECTIONS_MAX")
def test_a_hundred_idle_connections_do_not_lock_out_a_probe(watched: Watched) -> None:
    silent = [socket.create_connection(("127.0.0.1", watched.ports["a"])) for _ in range(100)]
    try:
        assert watched.get("a", "/livez").status == 200
        assert value(watched.metrics("a"), "wampha_monitoring_connections_displaced_total") >= 30
    finally:
        for each in silent:
            each.close()


def test_a_node_that_drains_is_alive_and_not_ready_until_it_ends(watched: Watched) -> None:
    """This restarts `c`, so it must be the last test that uses these nodes."""
    node = watched.cluster["c"]
    seen: set[tuple[Any, ...]] = set()
    with node.session() as callee, watched.cluster["a"].session() as caller:
        callee.register("test.slow")
        caller.start(CALL, {}, "test.slow")  # a pending call keeps the node from stopping at once
        assert ask(watched.socket("c"), "/drain", "POST").status == 202
        deadline = time.monotonic() + 10
        while time.monotonic() < deadline:
            try:
                answer = watched.get("c", "/readyz?verbose", timeout=2)
                seen.add((answer.status, *reasons(answer)))
                assert watched.get("c", "/livez", timeout=2).status == 200
                assert "c" in [node["name"] for node in watched.get("c", "/status", timeout=2).json["nodes"]]
            except OSError:
                break
    assert any(status == 503 and "staying" in names for status, *names in seen), seen
    assert node.exit_status() in (0, -signal.SIGTERM)
    assert not watched.socket("c").exists()
    assert watched.get("a", "/readyz").status == 200
    assert "opened" in until_ready(watched, node), "it votes again a second after it serves"


def until_ready(watched: Watched, node: NodeProcess) -> set[str]:
    """Restart the node, and return the checks that failed before it was ready."""
    node.launch()
    failed: set[str] = set()
    recovering: set[float] = set()

    def ready() -> bool:
        with contextlib.suppress(OSError):  # it does not listen yet
            answer = watched.get(node.name, "/readyz?verbose")
            failed.update(reasons(answer))
            recovering.add(value(watched.metrics(node.name), "wampha_raft_recovering"))
            return answer.status == 200
        return False

    eventually(ready, START_S, f"{node.name} is ready", node.log)
    assert recovering == {0.0, 1.0}
    return failed


def test_a_monitoring_port_in_use_is_reported_in_one_line(fresh_node: Callable[..., NodeProcess]) -> None:
    (port,) = free_ports(1)
    node = fresh_node(monitoring={"endpoint": f"tcp:{port}:interface=127.0.0.1"})
    with somebody_on(port):
        assert node.launch().exit_status() == 1
    node.expect_log("wampha cannot start")
    assert f"monitoring.endpoint: cannot listen on `tcp:{port}" in node.log()
    assert "disable monitoring with `monitoring: null`" in node.log() and "Traceback" not in node.log()


def test_an_admin_socket_in_use_is_reported_in_one_line(fresh_node: Callable[..., NodeProcess], tmp_path: Path) -> None:
    node = fresh_node()
    node.settings["node"]["run_dir"] = str(tmp_path)
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(tmp_path / "admin.sock"))
        other.listen()
        assert node.launch().exit_status() == 1
    node.expect_log("cannot start")
    assert "another node listens on" in node.log()


def test_a_foreign_host_gets_only_health_and_metrics_but_the_command_works(
    fresh_node: Callable[..., NodeProcess], monkeypatch: pytest.MonkeyPatch
) -> None:
    (port,) = free_ports(1)
    node = fresh_node()
    node.settings["monitoring"] = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "show_clients": True}
    node.launch().wait_until_serving()
    paths = ("/", "/status", "/history", "/sessions", "/topics", "/procedures", "/readyz", "/livez", "/metrics")
    assert [ask(port, path, Host="other.example").status for path in paths] == [403] * 6 + [200] * 3
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *rest: resolve("127.0.0.1", *rest))
    monkeypatch.setenv("no_proxy", "*")
    assert fetch_status(f"http://other.example:{port}")["nodes"]


def test_monitoring_is_on_by_default_at_loopback(fresh_node: Callable[..., NodeProcess]) -> None:
    """The README promises this default, so the test needs port 9180."""
    node = fresh_node()
    del node.settings["monitoring"]
    with fixed_ports():
        node.launch().wait_until_serving()
        assert ask(9180, "/readyz").text == "ok\n"
        metrics = ask(9180, "/metrics").text
        assert complaints(metrics) == []
        status = ask(9180, "/status").json
        assert status["cluster"] is None and [report["name"] for report in status["nodes"]] == ["node"]
        second = fresh_node("second")  # on the same machine, with the same default port
        del second.settings["monitoring"]
        second.launch().wait_until_serving()
        second.wait_for_log("running without dashboard and metrics; monitoring.endpoint: cannot listen on")
        os.kill(node.pid, signal.SIGTERM)
        assert node.exit_status() in (0, -signal.SIGTERM)
