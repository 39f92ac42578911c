"""A node with several workers acts as one node and survives the death of any worker."""

from __future__ import annotations

import os
import re
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.nodes import NodeProcess, client_settings, eventually, session_on_worker
from tests.support.ports import free_ports
from tests.support.wampclient import CALL, EVENT, INVOCATION, RESULT, WAIT_S, YIELD, ConnectionEndedError, Session
from tests.support.watched import asked, is_ready, monitoring_port, standalone, status
from wampha.cli.operate.status import lines

TOPIC = "com.example.news"
SESSIONS = 16  # enough to reach both workers, except once in 30,000 runs


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    """Yield a serving standalone node with two workers."""
    port, monitoring = free_ports(2)
    settings = {
        **client_settings(port),
        "node": {"name": "a", "workers": 2, "drain": {"spread_s": 0.0, "answer_s": 0.2, "deadline_s": 6.0}},
        "monitoring": {"endpoint": f"tcp:{monitoring}:interface=127.0.0.1"},
        "limits": {"address_connections_max": SESSIONS + 1},
    }
    settings["listeners"] = [*settings["listeners"], {**settings["listeners"][0], "endpoint": f"unix:{tmp_path}/it"}]
    process = NodeProcess(tmp_path, "a", port, settings)
    with process.serving():
        eventually(lambda: is_ready(process), 20, "both workers serve", process.log)
        yield process


def pid_of(node: NodeProcess, worker: int) -> int:
    """Return the pid of this worker's newest process."""
    node.wait_for_log(f"worker {worker} was started")
    return int(re.findall(rf"worker {worker} was started, pid (\d+)", node.log())[-1])


@pytest.fixture
def sessions(node: NodeProcess) -> Iterator[list[Session]]:
    """Yield subscribers, some on each worker."""
    with ExitStack() as stack:
        made = [stack.enter_context(node.session()) for _ in range(SESSIONS)]
        for session in made:
            session.subscribe(TOPIC)
        yield made


def reaches(sender: Session, receivers: list[Session], number: int) -> None:
    sender.publish(TOPIC, [number], acknowledge=True, exclude_me=False)
    for receiver in receivers:
        assert receiver.next(EVENT)[4] == [number]


@pytest.mark.fault(44)
def test_two_workers_are_one_node_and_each_can_die(node: NodeProcess, sessions: list[Session], tmp_path: Path) -> None:
    node.expect_log(r"worker \d was ended by SIGKILL|worker 1 ended with status 1|monitoring.endpoint: cannot listen")
    os.kill(pid_of(node, 3), signal.SIGTERM)  # as systemd does; it keeps running, because the others need its vote
    for number, sender in enumerate((sessions[0], sessions[-1])):
        reaches(sender, sessions, number)

    # The operator sees a single node.
    sessions[0].publish("com.state", ["x" * 5000], acknowledge=True, retain=True)
    found = eventually(lambda: (s := status(node))["nodes"][0]["sessions"] == SESSIONS and s, 10, "all are counted")
    assert [each["name"] for each in found["nodes"]] == ["a"]
    eventually(lambda: lines(status(node), None)[-1] == "All is well.", 30, "no worker is late")
    metrics = asked(node, "/metrics")
    assert f"\nwampha_connections {SESSIONS}.0\n" in metrics
    assert f'wampha_messages_received_total{{type="SUBSCRIBE"}} {SESSIONS}.0\n' in metrics

    store = '{realm="realm1",store="retained"}'  # the copies of the workers count once
    eventually(lambda: f"wampha_store_bytes{store} 5" in asked(node, "/metrics"), 10, "about 5 KB are stored")
    assert f"wampha_store_limit_bytes{store} 1.34217728e+08\n" in asked(node, "/metrics")

    # The limit applies to both workers together.
    with node.session(), pytest.raises(ConnectionEndedError):
        node.session()

    # The first worker serves the dashboard as well as clients. Its death does not affect the other worker's clients.
    first = pid_of(node, 1)
    os.kill(first, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{first}/fd").exists(), 5, "it is dead")
    left = [session for session in sessions if not ended(session)]
    assert 0 < len(left) < SESSIONS
    reaches(left[0], left, 2)
    # It cannot restart while its monitoring port is taken. It keeps retrying, and the other worker continues.
    with socket.create_server(("127.0.0.1", monitoring_port(node))):
        node.wait_for_log("worker 1 ended with status 1 .* restarts in")
        reaches(left[0], left, 3)
    eventually(lambda: is_ready(node), 20, "the first worker is back", node.log)
    reaches(left[-1], left, 4)

    # SIGHUP reaches both.
    before = node.log().count("reloaded the configuration")
    os.kill(node.pid, signal.SIGHUP)
    eventually(lambda: node.log().count("reloaded the configuration") == before + 3, 10, "a reload", node.log)

    assert node.log().count("worker 3 was started") == 1

    (tmp_path / "it").unlink()  # the node must still stop cleanly without this file
    node.stop()
    assert not any(Path(f"/proc/{pid_of(node, worker)}").exists() for worker in (1, 2, 3))


def test_a_stopping_node_votes_and_answers_health_checks_until_its_last_worker_has_drained(tmp_path: Path) -> None:
    """The manual's HAProxy disconnects the clients of a node that does not answer."""
    node = standalone(tmp_path, workers=3, run_dir=None, drain={"deadline_s": 120.0})
    node.settings["realms"][0]["session_details"] = "crossbar"
    with node.serving():
        for name in ("node", "worker-2.node"):
            node.wait_for_log(f" {name} accepts ")
        node.wait_for_log("worker-3.node (is a founding member|votes again)")  # worker 2 will need that vote
        with session_on_worker(node, 2) as session:
            session.register("slow")
            session.start(CALL, {}, "slow")
            invocation = session.next(INVOCATION)
            node.ask_to_end()
            node.wait_for_log(" node is stopping")
            eventually(lambda: '"leaving"' in asked(node, "/status"), WAIT_S, "worker 1 has drained", node.log)
            time.sleep(2)  # longer than a lease
            assert "wampha_connections" in asked(node, "/metrics")
            assert asked(node, "/livez")
            assert not is_ready(node)
            session.connection.send([YIELD, invocation[1], {}, ["done"]])
            assert session.next(RESULT)[3] == ["done"]
        node.wait_for_end()


def given(node: NodeProcess, topic: str) -> set[int]:
    """Return the ids of one registration and of subscriptions on all workers."""
    with ExitStack() as stack:
        clients = [stack.enter_context(node.session()) for _ in range(SESSIONS)]
        return {clients[0].register(topic), *(client.subscribe(topic) for client in clients)}


def test_workers_agree_on_ids_and_reuse_none_after_a_restart(node: NodeProcess) -> None:
    # test_restart.py explains why reused ids break clients.
    node.expect_log(r"worker \d was ended by SIGKILL")
    begun = given(node, TOPIC)
    assert len(begun) == 2, "all workers give the same"

    def kill(*workers: int, then: str) -> None:
        before = node.log().count(then)
        for worker in workers:
            os.kill(pid_of(node, worker), signal.SIGKILL)
        eventually(lambda: node.log().count(then) >= before + len(workers), 30, then, node.log)
        eventually(lambda: is_ready(node), 20, "both workers serve", node.log)

    kill(2, then="worker-2.a votes again")
    with node.session() as client:
        client.subscribe("com.example.other")
    replaced = given(node, TOPIC)
    assert len(replaced) == 2, "one that was started again gives the same as the others"

    kill(2, 3, then="is a founding member of a new cluster")  # killing a majority loses the log
    founded = given(node, TOPIC)

    node.stop()
    node.launch().wait_until_serving()
    eventually(lambda: is_ready(node), 20, "both workers serve", node.log)
    restarted = given(node, TOPIC)
    assert len(begun | replaced | founded | restarted) == 8


def ended(session: Session) -> bool:
    """Return True if the kernel has closed the other end. No other data may be in flight."""
    connection = session.connection.socket
    connection.setblocking(False)
    try:
        return connection.recv(1, socket.MSG_PEEK) == b""
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True
    finally:
        connection.settimeout(WAIT_S)


def test_an_error_in_all_workers_stops_the_node_with_a_message(tmp_path: Path) -> None:
    port, taken = free_ports(2)
    settings = {**client_settings(port), "node": {"name": "a", "workers": 2}}
    with socket.create_server(("127.0.0.1", taken)):
        settings["listeners"][0]["endpoint"] = f"tcp:{taken}:interface=127.0.0.1"
        node = NodeProcess(tmp_path, "a", taken, settings).launch()
        assert node.exit_status() == 1
        assert f"cannot listen on `tcp:{taken}:interface=127.0.0.1`: Address already in use" in node.log()

        # Only the workers can detect this error.
        settings["listeners"][0]["endpoint"] = f"tcp:{port}:interface=127.0.0.1"
        settings["monitoring"] = {"endpoint": f"tcp:{taken}:interface=127.0.0.1"}
        node = NodeProcess(tmp_path, "b", port, settings).launch()
        assert node.exit_status() == 1
        assert "monitoring.endpoint: cannot listen on" in node.log()
        assert "wampha cannot start: worker 1 exited" in node.log()
