"""With the recommended defaults, the quickstart's file keeps its data and serves a burst of calls."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

import pytest
import yaml
from click.testing import CliRunner

from tests.support import mqtt
from tests.support.manual import files_of
from tests.support.nodes import START_S, Cluster, NodeProcess, client_settings, eventually, free_ports
from tests.support.wampclient import CALL, RESULT, ConnectionEndedError, Session
from tools.docs.commands import command_at
from wampha.cli.operate.admin_client import fetch_status

DEVICE: Final[dict[str, Any]] = {"clean": False, "session_expiry": 600}


@pytest.fixture
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("key")  # short enough for the admin sockets


@pytest.fixture
def cluster(folder: Path) -> Iterator[Cluster]:
    nodes = Cluster(folder, patient=True)
    yield nodes
    nodes.tear_down()


def run(*words: object) -> str:
    name, *arguments = map(str, words)
    result = CliRunner().invoke(command_at((name,)), arguments)
    assert result.exit_code == 0, result.output
    return result.output


def start_board(cluster: Cluster) -> dict[str, int]:
    """Run the quickstart's realm with a queue. Return each node's port for members, which also accepts MQTT."""
    board = yaml.safe_load(files_of("docs/start/quickstart.md")["config.yaml"])
    board["realms"][0] |= {"name": "realm1", "queues": [{"name": "mail", "uri": "board.mail", "call": "board.send"}]}
    board["realms"][0]["roles"][0]["permissions"].append(
        {"uri": "wamp.subscription.get_events", "allow": {"call": True}}
    )
    ports = dict(zip(cluster.voters, free_ports(3), strict=True))
    for node in cluster:
        backends = {"endpoint": f"tcp:{node.port}:interface=127.0.0.1", "auth": {"anonymous": {"role": "backend"}}}
        members = {"endpoint": f"tcp:{ports[node.name]}:interface=127.0.0.1", "auth": {"anonymous": {"role": "member"}}}
        node.settings.update(board, listeners=[backends, members | {"protocols": ["websocket", "mqtt"]}])
    cluster.start()
    return ports


def check_burst(cluster: Cluster, port: int) -> None:
    with ExitStack() as stack:
        copies = [stack.enter_context(cluster[name].session()) for name in "ab"]
        for copy in copies:
            copy.register("board.post", invoke="roundrobin", concurrency=10)
        caller = stack.enter_context(Session(port))
        requests = [caller.start(CALL, {}, "board.post") for _ in range(100)]
        answered = []

        def answer() -> bool:
            for copy in copies:
                with suppress(TimeoutError):
                    while True:
                        answered.append(copy.answer_invocation(timeout_s=0.1))
            return len(answered) == len(requests)

        caller.synchronize()
        eventually(answer, START_S, "all calls arrive")
        assert [caller.answer(each)[0] for each in requests] == 100 * [RESULT]


def test_the_quickstart_loses_no_call_event_job_or_command(cluster: Cluster) -> None:
    ports = start_board(cluster)
    check_burst(cluster, ports["c"])
    with mqtt.connect(ports["c"], "lamp", **DEVICE) as device:
        device.subscribe("board/messages", options=1)
        device.disconnect()
    values = [str(number) for number in range(50)]
    with cluster["a"].session() as backend:
        for value in values:
            backend.publish("board.messages", [value])
            backend.publish("board.mail", [value])
        for node in cluster:
            node.kill()
    cluster.start()
    with Session(ports["a"]) as member:
        events = member.call("wamp.subscription.get_events", [member.subscribe("board.messages")])[0]
        assert [each["args"][0] for each in events] == values
    with cluster["b"].session() as worker:
        worker.register("board.send")
        assert {worker.answer_invocation()[4][1] for _ in values} == set(values)
    with mqtt.connect(ports["b"], "lamp", **DEVICE) as device:
        assert [device.message().payload.decode() for _ in values] == values


def test_a_node_notes_its_data_in_memory_until_it_restarts_with_the_key(folder: Path) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(folder, "a", port, client_settings(port))
    node.settings["node"]["run_dir"] = "run"
    node.settings["realms"] = [node.settings["realms"][0] | {"history": [{"uri": "orders"}]}]
    file = folder / "a.yaml"

    def notes() -> set[str]:
        return {each["kind"] for each in fetch_status(folder / "run/admin.sock")["notes"]}

    with node.serving(), node.session() as session:
        node.wait_for_log("set node.data_dir")
        assert "set node.data_dir" in run("status", "--strict", "--json", "-c", file)
        assert not node.status()["problems"], "earlier releases and installed alerts would take it for a fault"
        node.settings["defaults"] = "0.12"
        file.write_text(json.dumps(node.settings))
        assert "limits.acknowledge_on_disk" in json.loads(run("reload", "-c", file))["restart"]
        session.publish("orders", ["kept"])
        eventually(lambda: notes() >= {"memory_only", "restart_pending"}, START_S, "both notes")
        run("backup", folder / "backup", "-c", file)
    run("restore", folder / "backup", "-c", file)
    with node.serving(), node.session() as session:
        (event,) = session.call("wamp.subscription.get_events", [session.subscribe("orders")])[0]
        assert event["args"] == ["kept"] and "memory_only" not in notes()


@pytest.mark.parametrize(("defaults", "level", "exit_code"), [(None, "notes", 0), ("0.12", "problems", 1)])
def test_the_limit_of_realms_fails_a_strict_status_only_with_the_key(
    folder: Path, defaults: str | None, level: str, exit_code: int
) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(folder, "a", port, client_settings(port))
    node.settings["node"]["run_dir"] = "run"
    template = {"name": "tenant.*", "roles": node.settings["realms"][0]["roles"]}
    node.settings.update(defaults=defaults, realm_templates=[template], limits={"dynamic_realms_max": 1})
    with node.serving(), Session(port, realm="tenant.a"):
        with pytest.raises(ConnectionEndedError):
            Session(port, realm="tenant.b")
        result = CliRunner().invoke(command_at(("status",)), ["--strict", "--json", "-c", str(folder / "a.yaml")])
    assert result.exit_code == exit_code, result.output
    status = json.loads(result.stdout)
    assert ("a", "realms_full") in [(each["node"], each["kind"]) for each in status[level]]
    assert bool(status["nodes"][0]["problems"]) is bool(defaults), "the metric and earlier releases read this list"


def test_a_second_node_with_the_same_directories_leaves_the_first_alone(folder: Path) -> None:
    first, second = (
        NodeProcess(folder, "a", port, client_settings(port) | {"defaults": "0.12"}) for port in free_ports(2)
    )
    first.expect_log("cannot start")  # they share their log too
    with first.serving(), first.session() as session:
        assert second.launch().exit_status() == 1
        first.wait_for_log(r"cannot start: node\.(run|data)_dir: .*(its own|another)")
        session.publish("lamp", ["on"], retain=True)
        run("backup", folder / "backup", "-c", folder / "a.yaml")
