"""The quickstart's file serves a burst of calls, and keeps its data when all nodes are killed and restarted."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import Any, Final

import pytest
import yaml

from tests.support import mqtt
from tests.support.manual import files_of
from tests.support.nodes import START_S, Cluster, eventually, free_ports
from tests.support.wampclient import CALL, RESULT, Session

DEVICE: Final[dict[str, Any]] = {"clean": False, "session_expiry": 600}


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    nodes = Cluster(tmp_path_factory.mktemp("key"))  # short enough for the admin sockets
    yield nodes
    nodes.tear_down()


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
