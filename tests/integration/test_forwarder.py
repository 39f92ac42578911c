"""The HTTP forwarder's web server gets every acknowledged event through bursts, reloads and restarts of real nodes."""

from __future__ import annotations

import json
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from typing import Any, Final

import pytest

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.wampclient import PUBLISH, AnsweredError, ConnectionEndedError
from wampha.config.forwarders import FORWARDER

TOPIC: Final = "app.orders"
PAUSE_S: Final = 0.03  # between the events of one publisher


class Server(HTTPServer):
    """Records the events that it accepts."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.ids: Final[dict[Any, list[str]]] = {}  # an event's argument -> the `Webhook-Id` of each of its requests
        self.status = 200

    def component(self, path: str = "/", **settings: Any) -> dict[str, Any]:
        subscriptions = [{"topic": TOPIC, "url": f"http://127.0.0.1:{self.server_port}{path}"}]
        joins = {"realm": "realm1", "role": "anonymous", "run": "one"}
        return {"name": "hook", "class": FORWARDER, "extra": {"subscriptions": subscriptions}, **joins, **settings}

    def expect(self, acknowledged: set[int]) -> int:
        """Wait for these events, and return how many came twice."""
        eventually(lambda: acknowledged <= set(self.ids), START_S, "all", lambda: str(acknowledged - set(self.ids)))
        assert all(len(set(ids)) == 1 for ids in list(self.ids.values())), "a repeated event keeps its id"
        return sum(len(ids) > 1 for ids in list(self.ids.values()))


class Handler(BaseHTTPRequestHandler):
    server: Server

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.status
        if status == 200:
            self.server.ids.setdefault(body["args"][0], []).append(self.headers["Webhook-Id"])
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def server() -> Iterator[Server]:
    with Server() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@contextmanager
def publishers(*nodes: NodeProcess) -> Iterator[set[int]]:
    """Publish on each node whenever it admits a client. Yield the set of the acknowledged events."""
    acknowledged = set[int]()
    numbers = count()
    ended = threading.Event()

    def publish(node: NodeProcess) -> None:
        while not ended.wait(PAUSE_S):
            with suppress(OSError, ConnectionEndedError, AnsweredError, AssertionError), node.session() as session:
                while not ended.wait(PAUSE_S):
                    number = next(numbers)
                    session.answer(session.start(PUBLISH, {"acknowledge": True}, TOPIC, [number]))
                    acknowledged.add(number)

    threads = [threading.Thread(target=publish, args=(node,)) for node in nodes]
    for thread in threads:
        thread.start()
    try:
        yield acknowledged
    finally:
        ended.set()
        for thread in threads:
            thread.join()


def more(acknowledged: set[int]) -> None:
    before = len(acknowledged)
    eventually(lambda: len(acknowledged) > before + 10, START_S, "further events")


def burst(node: NodeProcess, numbers: range) -> set[int]:
    with node.session() as session:
        requests = [session.start(PUBLISH, {"acknowledge": True}, TOPIC, [number]) for number in numbers]
        for request in requests:
            session.answer(request)
    return set(numbers)


def reload(node: NodeProcess, component: dict[str, Any]) -> None:
    """Give the node other settings for its forwarder, and wait until the former process has exited."""
    offset = node.log_path.stat().st_size
    node.settings["components"] = [component]
    node.log_path.with_suffix(".yaml").write_text(json.dumps(node.settings))
    os.kill(node.pid, signal.SIGHUP)
    node.wait_for_log("hook was stopped", offset=offset)


def wait_until_ready(node: NodeProcess) -> None:
    eventually(lambda: node.status()["ready"], START_S, "readiness", node.log)


def holder(cluster: Cluster) -> NodeProcess:
    return cluster[eventually(lambda: cluster["a"].status()["components"]["hook"]["node"], START_S, "a holder")]


def test_a_standalone_node_loses_no_event_in_a_reload_a_burst_and_a_restart(
    fresh_node: Callable[..., NodeProcess], server: Server
) -> None:
    node = fresh_node(components=[server.component()]).launch()
    with publishers(node) as acknowledged:
        more(acknowledged)
        reload(node, server.component("/new"))
        queued = burst(node, range(-1200, 0))
        node.stop()
        assert queued <= set(server.ids)
        node.launch()
        more(acknowledged)
    server.expect(acknowledged)
    assert not node.status()["problems"]


@pytest.mark.parametrize("restarts", [1, pytest.param(3, marks=pytest.mark.long("make release-check"))])
def test_a_rolling_restart_loses_no_event(fresh_cluster: Callable[[], Cluster], server: Server, restarts: int) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        node.settings["components"] = [server.component()]
    cluster.start()
    first = holder(cluster)
    restarted = None
    with publishers(*cluster) as acknowledged:
        for node in sorted(cluster, key=lambda each: each is not first)[:restarts]:
            if restarted is not None:
                wait_until_ready(restarted)
            more(acknowledged)
            node.stop()
            node.launch().wait_until_serving()
            restarted = node
        more(acknowledged)
    twice = server.expect(acknowledged)
    print(f"{twice} of {len(acknowledged)} events came twice")
    assert "successor" not in cluster.log(), "a wait for it has timed out"
