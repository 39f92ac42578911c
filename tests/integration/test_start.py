"""Node startup, and its error messages when it cannot start or join."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.nodes import (
    SECRET,
    Cluster,
    NodeProcess,
    client_settings,
    error_lines,
    eventually,
    serves,
    spawn,
    twistd,
)
from tests.support.ports import fixed_ports, somebody_on
from tests.support.rawclients import WebSocketClient
from tests.support.wampclient import EVENT, AnsweredError, Session

DEVELOPMENT_PORT: Final = 8080  # the documented port of `twistd wampha` without a configuration
MONITORING_PORT: Final = 9180


def test_without_configuration_it_is_a_development_node_on_8080(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with development_node(log) as process:
        eventually(lambda: process.poll() is not None or serves(DEVELOPMENT_PORT), 20.0, "a session on port 8080")
        assert process.poll() is None, log.read_text()
        for transport in ("websocket", "rawsocket"):
            with Session(DEVELOPMENT_PORT, transport) as session:
                session.subscribe("test.topic")
                session.publish("test.topic", ["hello"], exclude_me=False)
                assert session.next(EVENT)[4] == ["hello"]
    said = [line for line in log.read_text().splitlines() if line[:1] != "{"]  # skip the JSON log lines
    assert len(said) == 5, said
    assert "DEVELOPMENT" in said[0]
    assert "until the node stops" in said[3] and "http://127.0.0.1:9180/" in said[4]
    assert "ws://127.0.0.1:8080/ws" in said[1] and "RawSocket" in said[1] and "realm1" in said[1]
    assert not error_lines(log.read_text())


@contextmanager
def development_node(log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run `twistd wampha` without a configuration during the `with` block."""
    with fixed_ports():
        for port in (DEVELOPMENT_PORT, MONITORING_PORT):
            with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
                raise AssertionError(
                    f"this test needs port {port} of 127.0.0.1, which is in use; end what listens there"
                )
        # With a stale plugin cache, twistd imports all plugins before logging starts. Autobahn then imports passlib,
        # whose warning would mix with the node's output.
        quiet = {"PYTHONWARNINGS": "default,ignore:'crypt' is deprecated:DeprecationWarning"}
        with log.open("wb") as file:
            process = spawn([twistd(), "-n", "--pidfile=", "wampha"], log.parent, file, quiet)
        try:
            yield process
        finally:
            process.terminate()
            process.wait(10)


def test_websocket_is_served_at_the_root_path_too(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    node.launch().wait_until_serving()
    for path, status in [("/", b" 101 "), ("/ws", b" 101 "), ("/elsewhere", b" 404 ")]:
        with WebSocketClient(node.port) as client:
            assert status in client.shake_hands(path).split(b"\r\n")[0], path


def test_a_node_logs_its_status_on_request(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    node.launch().wait_until_serving()
    with node.session() as session:
        session.subscribe("test.topic")
        status = node.status()
    assert status["serving"] and status["sessions"] == status["routes"] == 1
    assert status["counters"]["sessions_opened"] == 2


def test_an_invalid_configuration_reports_all_problems_and_exits(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node(listenrs=[], limits={"uri_bytes_max": "long"})
    node.launch()
    assert node.exit_status() == 1
    assert "listenrs" in node.log() and "uri_bytes_max" in node.log()
    assert "listeners" in node.log(), "no suggestion"
    assert not error_lines(node.log())


def test_port_in_use_is_reported_in_one_line(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    with somebody_on(node.port):
        node.launch()
        assert node.exit_status() == 1
    assert f"tcp:{node.port}:interface=127.0.0.1" in node.log()
    assert "Address already in use" in node.log()
    assert "Traceback" not in node.log()
    assert node.log().count("wampha cannot start") == 1
    node.expect_log(r"wampha cannot start")


def test_unusable_run_directory_is_reported_in_one_line(fresh_cluster: Callable[[], Cluster], tmp_path: Path) -> None:
    node = fresh_cluster()["a"]
    (tmp_path / "file").touch()
    node.settings["node"]["run_dir"] = str(tmp_path / "file" / "run")
    node.launch()
    assert node.exit_status() == 1
    assert "file/run: Not a directory; create it for the node's user" in node.log()
    assert "Traceback" not in node.log()
    node.expect_log(r"wampha cannot start")


def test_peer_port_in_use_is_reported_in_one_line(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    node = cluster["a"]
    with somebody_on(cluster.peer_ports["a"]):
        node.launch()
        assert node.exit_status() == 1
    assert "Address already in use" in node.log()
    assert "Traceback" not in node.log()
    node.expect_log(r"wampha cannot start")


def test_unix_socket_is_served(fresh_node: Callable[..., NodeProcess], tmp_path: Path) -> None:
    listener = client_settings(0)["listeners"][0]
    path = tmp_path / "clients.sock"
    node = fresh_node()
    node.settings["listeners"].append({**listener, "endpoint": f"unix:{path}"})
    node.launch().wait_until_serving()
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(path))
        client.sendall(b"\x7f\xf1\0\0")
        assert client.recv(4)[:1] == b"\x7f"


def test_file_grants_only_what_it_states(fresh_node: Callable[..., NodeProcess]) -> None:
    role = {"name": "anonymous", "permissions": [{"uri": "open.", "match": "prefix", "allow": {"subscribe": True}}]}
    node = fresh_node(realms=[{"name": "realm1", "roles": [role]}])
    node.launch().wait_until_serving()
    with node.session() as session:
        session.subscribe("open.topic")
        for refused in (
            lambda: session.subscribe("closed.topic"),
            lambda: session.publish("open.topic"),
            lambda: session.register("open.procedure"),
            lambda: session.call("open.procedure"),
        ):
            with pytest.raises(AnsweredError) as answer:
                refused()
            assert answer.value.uri == "wamp.error.not_authorized"


# ---- peers


def test_cluster_forms_when_unreachable_peers_start(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    lonely = cluster["c"].launch()
    lonely.wait_for_log(r"peer a at .* cannot be reached")
    lonely.wait_for_log(r"peer b at .* cannot be reached")
    with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", lonely.port)):
        raise AssertionError("a node without a quorum let a client in")
    cluster["a"].launch()
    cluster["b"].launch()
    for node in cluster:
        node.wait_until_serving()


@contextmanager
def observing(cluster: Cluster, name: str, changes: dict[str, Any]) -> Iterator[NodeProcess]:
    """Run an observer beside the shared cluster. `changes` override its `cluster` section."""
    observer = cluster.observer(name, changes).launch()
    try:
        yield observer
    finally:
        del cluster.nodes[name]
        observer.end()
    observer.check_log()


def test_observer_serves_clients_like_any_other_node(cluster: Cluster) -> None:
    with observing(cluster, "d", {}) as observer:
        observer.wait_until_serving()
        check_undisturbed(cluster, "d", "a")


@pytest.mark.parametrize(
    ("difference", "word"),
    [
        ({"secret": SECRET + ", but another"}, "secret"),
        ({"name": "another"}, "cluster"),
        ({"voters": "without a common majority"}, "voters"),
    ],
    ids=["secret", "cluster", "voters"],
)
def test_a_foreign_node_is_refused_without_affecting_the_cluster(
    cluster: Cluster, difference: dict[str, Any], word: str
) -> None:
    if "voters" in difference:
        others = [{"name": "x", "address": "127.0.0.1:1"}, {"name": "y", "address": "127.0.0.1:2"}]
        difference = {"voters": [cluster.cluster_settings("a")["voters"][0], *others]}
    offsets = {node.name: node.log_path.stat().st_size for node in cluster}
    with observing(cluster, f"stranger{len(cluster.peer_ports)}", difference) as stranger:
        for name in "a" if word == "voters" else "abc":
            cluster[name].wait_for_log(rf"#warn\] a peer from .* is refused.*{word}", offset=offsets[name])
        stranger.wait_for_log(rf"#warn\].*{word}")
        check_undisturbed(cluster, "a", "b")
        assert not serves(stranger.port)


def test_a_voter_whose_list_shares_no_majority_is_refused_and_the_others_log_the_difference(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    voters = cluster.cluster_settings("c")["voters"]
    restarted = cluster["c"]
    restarted.stop()
    restarted.settings["cluster"]["voters"] = [
        voters[0],
        voters[2],
        {"name": "x", "address": "127.0.0.1:3"},
        {"name": "d", "address": "127.0.0.1:1"},
        {"name": "e", "address": "127.0.0.1:2"},
    ]
    restarted.launch()
    cluster["a"].wait_for_log(
        r"#warn\] a peer from .* is refused.*'c' has .* 5 voter\(s\): a, c, x, d, e; .* 3 voter\(s\): a, b, c\)"
    )
    restarted.wait_for_log(r"#warn\] peer a at .* refuses this node: .*cluster\.voters")
    check_undisturbed(cluster, "a", "b")
    assert not serves(restarted.port)


def check_undisturbed(cluster: Cluster, one: str, other: str) -> None:
    """Check that an event published on one node arrives on the other."""
    with cluster[one].session() as subscriber, cluster[other].session() as publisher:
        subscriber.subscribe("test.undisturbed")
        publisher.publish("test.undisturbed", ["as ever"])
        assert subscriber.next(EVENT)[4] == ["as ever"]


def test_garbage_on_the_peer_port_does_not_affect_the_cluster(cluster: Cluster) -> None:
    for nonsense in (b"", b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 64, b"\0\0\0\x05hello"):
        with socket.create_connection(("127.0.0.1", cluster.peer_ports["a"]), timeout=10) as stranger:
            stranger.sendall(nonsense)
            if nonsense:
                with suppress(ConnectionResetError):
                    while stranger.recv(1 << 16):
                        pass
    check_undisturbed(cluster, "a", "b")
