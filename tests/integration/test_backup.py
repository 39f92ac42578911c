"""`wampha backup` and `wampha restore` with running nodes."""

from __future__ import annotations

import json
import os
import pty
import shutil
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cookies import log_in
from tests.support import warm
from tests.support.commands import LIMIT_S, Commands, commands, environment
from tests.support.nodes import ALL_RIGHTS, START_S, Cluster, NodeProcess, eventually, free_ports
from tests.support.wampclient import EVENT
from tests.support.watched import standalone

pytestmark = pytest.mark.integration


@pytest.fixture
def wampha(tmp_path: Path) -> Iterator[Commands]:
    with commands(tmp_path) as made:
        yield made


def back_up_to(descriptor: int, folder: Path) -> int:
    with open(os.devnull, "r+b") as nothing:
        process = warm.wampha(
            ["backup", "-", "-c", "node.yaml"],
            folder,
            environment(),
            given=nothing.fileno(),
            out=descriptor,
            errors=nothing.fileno(),
        )
    return process.wait(LIMIT_S)


def retained(node: NodeProcess) -> list[str]:
    with node.session() as session:
        topics: list[str] = session.call("wampha.retained.list", ["t.", {"match": "prefix"}])[0][0]
    return topics


def test_three_voters_return_to_a_copied_journal_and_revive_no_login(tmp_path: Path, wampha: Commands) -> None:
    """Restore the copy with the command, over newer journals. Then restore a kept journal by hand."""
    cluster, (door,), copy = Cluster(tmp_path), free_ports(1), tmp_path / "copy"
    auth = {"ticket": {"principals": {"joe": {"ticket": "secret", "role": ALL_RIGHTS["name"]}}}, "cookie": {}}
    cluster["a"].settings["listeners"].append({"endpoint": f"tcp:{door}:interface=127.0.0.1", "auth": auth})
    for node in cluster:
        node.settings["node"]["data_dir"] = node.name
        node.settings["cluster"]["election_timeout_s"] = 1

    def store(topic: str) -> None:
        with cluster["a"].session() as session:
            session.publish(topic, ["x"], retain=True)
        for node in cluster:
            journal = tmp_path / node.name / "journal"
            eventually(lambda path=journal: path.exists() and topic.encode() in path.read_bytes(), START_S, "the disk")

    def kill_all() -> None:
        cluster.check_logs()
        for node in cluster:
            node.kill()

    try:
        cluster.start()
        _, cookie = log_in(door, None)
        store("t.saved")
        shutil.copy(tmp_path / "b" / "journal", copy)
        store("t.later")
        kill_all()
        assert wampha("restore", str(copy), "-c", str(tmp_path / "c.yaml")).code == 0
        cluster.start()
        for node in cluster:  # a and b may serve their own data until they hear c
            eventually(lambda each=node: each.status()["data_from"] == "c", START_S, "the backup is used", node.log)
            node.wait_until_serving()
            assert retained(node) == ["t.saved"]
        assert log_in(door, cookie)[0] == "ticket"
        store("t.restored")
        kill_all()
        kept = [next((tmp_path / node.name).glob("journal.unused-*")) for node in cluster]
        assert all(b"t.later" in path.read_bytes() for path in kept)
        for node in cluster:
            (tmp_path / node.name / "journal").unlink()
        shutil.copy(kept[0], tmp_path / "b" / "journal")
        cluster.start()
        assert retained(cluster["a"]) == ["t.later", "t.saved"] and log_in(door, cookie)[0] == "ticket"
    finally:
        cluster.tear_down()


def test_a_standalone_node_returns_to_its_backup(tmp_path: Path, wampha: Commands) -> None:
    node, file = standalone(tmp_path, data_dir="data"), tmp_path / "monday.backup"
    config = ("-c", str(tmp_path / "node.yaml"))
    with node.serving():
        with node.session() as session:
            session.publish("history.a", ["saved"], retain=True)
            for _ in range(2):  # the second backup replaces the first
                assert wampha("backup", str(file), *config).code == 0
            session.publish("history.a", ["later"], retain=True)
        assert file.stat().st_mode & 0o777 == 0o600
        node.wait_for_log("admin_action.*backup")
        assert "is not a backup, so it stays unchanged" in wampha("backup", str(tmp_path / "data/journal"), *config).err
        assert "a running node uses" in wampha("restore", str(file), *config).err
        port = node.settings["monitoring"]["endpoint"].split(":")[1]
        with pytest.raises(urllib.error.HTTPError, match="404") as refused:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/backup", b"", LIMIT_S)
        refused.value.close()
        node.stop()
        assert wampha("backup", str(file), *config).code == 3
        assert wampha("restore", str(file), *config).code == 0
        node.launch().wait_until_serving()
        with node.session() as session:
            subscription = session.subscribe("history.a", get_retained=True)
            assert session.next(EVENT)[4] == ["saved"]
            session.publish("history.a", ["new"], retain=True)
            events = session.call("wamp.subscription.get_events", [subscription])[0]
            assert [event["args"] for event in events] == [["saved"], ["new"]]


def test_a_node_with_workers_writes_to_standard_output_but_not_to_a_terminal(tmp_path: Path, wampha: Commands) -> None:
    node, file = standalone(tmp_path, workers=2), tmp_path / "piped.backup"
    with node.serving():
        for number in range(6):  # the sessions spread over the workers
            with node.session() as session:
                session.publish(f"topic{number}", ["x"], retain=True)
        with file.open("wb") as output:
            assert back_up_to(output.fileno(), tmp_path) == 0
        terminal = pty.openpty()
        assert back_up_to(terminal[1], tmp_path) == 2
        for descriptor in terminal:
            os.close(descriptor)
    facts = json.loads(wampha("stored", "--file", str(file), "--json").out)
    assert (facts["cluster"], facts["node"], facts["realms"]["realm1"]["retained_topics"]) == (None, "node", 6)


@pytest.mark.parametrize(
    ("response", "code", "message"),
    [
        (
            b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n10\r\nwampha backup 1\n\r\n",
            3,
            "connection to the node was lost",
        ),
        (b"200 OK\r\n\r\nwampha backup 1\n", 1, "unusable backup"),
        (b"503 Unavailable\r\n\r\nIt is not serving.", 1, "no backup was written: It is not serving."),
    ],
)
def test_a_failed_backup_leaves_the_earlier_one(
    tmp_path: Path, wampha: Commands, response: bytes, code: int, message: str
) -> None:
    def answer() -> None:
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 " + response)

    file = tmp_path / "monday.backup"
    file.write_bytes(b"wampha backup 1\nearlier")
    with socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX) as server:
        threading.Thread(target=answer, daemon=True).start()
        done = wampha("backup", str(file), "--socket", str(tmp_path / "s"), "--timeout", "0")
    assert done.code == code and message in done.err
    assert file.read_bytes().endswith(b"earlier") and not list(tmp_path.glob(".*"))
