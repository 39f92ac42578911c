"""Real clients get long messages from a listener or path with `sent_frame_bytes_max`."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.libraries import HERE, LIMIT_S
from tests.support import warm
from tests.support.nodes import NodeProcess, client_settings, free_ports
from tests.support.rawclients import ws_frame
from tests.support.wampclient import EVENT, Session


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a node with short frames at /ws, and long ones at /long."""
    (port,) = free_ports(1)
    settings = client_settings(port)
    long = {"path": "/long", "type": "websocket", "sent_frame_bytes_max": 200_000}
    settings["listeners"][0] |= {
        "compression": True,
        "sent_frame_bytes_max": 65536,
        "paths": [{"path": "/ws", "type": "websocket"}, long],
    }
    with NodeProcess(tmp_path_factory.mktemp("short"), "short", port, settings).serving() as node:
        yield node


@pytest.mark.parametrize(
    ("path", "way", "expected"),
    [
        ("/ws", "plain", {"same": 2, "compressed": 0}),
        ("/ws", "compressed", {"same": 2, "compressed": 2}),
        ("/long", "plain", "disconnected"),
    ],
)
def test_a_client_with_a_frame_limit(node: NodeProcess, path: str, way: str, expected: Any) -> None:
    script = str(HERE / "clients" / "autobahn_short_frames.py")
    done = warm.run([sys.executable, script, node.url.replace("/ws", path), way], LIMIT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout.splitlines()[-1]) == expected


def test_a_client_that_leaves_inside_a_split_message_harms_no_other(node: NodeProcess) -> None:
    long = "x" * 5_000_000  # more than the sockets buffer
    with Session(node.port) as publisher, Session(node.port) as staying, Session(node.port) as leaving:
        staying.subscribe("wamp.session.on_leave")
        for session in (staying, leaving):
            session.subscribe("com.example.long")
        publisher.publish("com.example.long", [long])
        assert leaving.connection.socket.recv(1) == b"\x01"  # a text frame without FIN
        leaving.connection.send_bytes(ws_frame(b'[16, 9, {}, "com.example.long", ["half', fin=False))
        leaving.close()
        assert staying.next(EVENT)[4] == [long]
        while staying.next(EVENT)[4][0] != leaving.id:  # the sessions of earlier tests may leave too
            pass
        publisher.publish("com.example.long", ["next"])
        assert staying.next(EVENT)[4] == ["next"]
