"""Under `wampha dev`, one command explains why an event did not arrive, and the dashboard needs no login."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import pytest

from tests.support.commands import commands
from tests.support.plugins import rules
from tests.support.wampclient import CALL, AnsweredError, Session
from tests.support.web import ask
from wampha.testing import Cluster

CONFIG: Final = """
limits: {client_queue_bytes_max: 524288, message_bytes_max: 524288}
plugins: [{name: rules, module: rules.wasm}]
realms:
  - name: realm1
    history: [{uri: shop.orders, ordered: true}]
    roles:
      - {name: user, permissions: [{uri: "*", allow: {publish: true, subscribe: true, call: true, register: true}}]}
      - {name: guest, permissions: [{uri: shop.*, allow: {publish: true}, payload: wampha.plugin.rules.check}]}
listeners:
  - {endpoint: "tcp:8080", auth: {anonymous: {role: user}}}
  - {endpoint: "tcp:8090", auth: {anonymous: {role: guest}}}
"""
TOPIC: Final = "shop.orders"


@pytest.fixture(scope="module")
def config(tmp_path_factory: pytest.TempPathFactory) -> Path:
    (path := tmp_path_factory.mktemp("trace") / "config.yaml").write_text(CONFIG)
    path.with_name("rules.wasm").write_bytes(rules())
    return path


@pytest.fixture(scope="module")
def dev(config: Path) -> Iterator[Cluster]:
    with Cluster(config, "--isolated", "--nodes", "2", "--election-timeout", "2") as cluster:
        yield cluster


def test_a_slow_call_appears_with_its_trace_id(dev: Cluster, config: Path, tmp_path: Path) -> None:
    (here, _), (there, _) = (node["ports"] for node in dev.nodes.values())
    trace_id = "4bf92f3577b34da6a3ce929d0e0e4736"
    with commands(tmp_path) as wampha, Session(here) as caller, Session(there) as callee:
        callee.register("report")
        trace = wampha.start("trace", "--slower-than", "0.1", "-c", str(config))
        trace.wait_for("Tracing for 60 s")
        caller.start(CALL, {"timeout": 300, "_traceparent": f"00-{trace_id}-00f067aa0ba902b7-01"}, "report")
        trace.wait_for(rf"call report by \S+ in realm1, trace id {trace_id}\n +Sent to .* on node2: no answer in")


def test_one_command_explains_why_events_do_not_arrive(dev: Cluster, config: Path, tmp_path: Path) -> None:
    (here, _), (there, of_guests) = (node["ports"] for node in dev.nodes.values())
    with commands(tmp_path) as wampha, ExitStack() as stack:
        backend, ann, guest = (stack.enter_context(Session(port)) for port in (here, there, of_guests))
        trace = wampha.start("trace", TOPIC, "-c", str(config))
        trace.wait_for("Tracing for 60 s")

        with pytest.raises(AnsweredError):
            guest.subscribe(TOPIC)
        trace.wait_for(rf"subscribe {TOPIC} by \S+ in realm1\n +wamp.error.not_authorized .*may not subscribe")

        ann.subscribe("shop.*")
        trace.wait_for(r"subscription shop.\* by .*\n +In an exact subscription, `\*` is no wildcard")

        ann.subscribe(TOPIC)
        backend.publish("shop.order")
        trace.wait_for(r"similar shop.order by .*\n +This is not 'shop.orders'. Is one misspelt\?\n +No client subs")

        backend.publish(TOPIC, eligible_authid=["Ann"])
        trace.wait_for(rf"{ann.id}\) on node2: not delivered, because `eligible_authid` lists only 'Ann'")

        first, _ = (backend.publish(TOPIC, _key="order-1") for _ in range(2))
        trace.wait_for(rf"{ann.id}\) on node2: delivered")
        trace.wait_for(f"Not delivered: its publisher has already used its key, for the publication {first}")

        ann.publish(TOPIC)
        trace.wait_for(rf"{ann.id}\) on node2: not delivered, because .* `exclude_me: false`")

        with pytest.raises(AnsweredError):
            guest.publish(TOPIC, ["!N"])
        trace.wait_for(rf"publish {TOPIC} by .*\n +wamp.error.invalid_argument The payload is not valid")

        ann.close()
        slow = stack.enter_context(Session(there, "rawsocket", "msgpack", connected=small_socket(there)))
        slow.subscribe(TOPIC)
        for _ in range(160):  # more than the system's buffers and the queue hold
            backend.publish(TOPIC, ["x" * 60_000])
        trace.wait_for(f"Session {slow.id} was disconnected, because it reads too slowly")
        assert trace.end().code == 0


def small_socket(port: int) -> socket.socket:
    made = socket.socket()
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    made.connect(("127.0.0.1", port))
    return made


def test_names_stay_text_in_a_terminal(dev: Cluster, config: Path, tmp_path: Path) -> None:
    with commands(tmp_path) as wampha, Session(dev.nodes["node1"]["ports"][0]) as client:
        client.subscribe("odd.\x1b[2J\u202e")
        assert "odd.\\u001b[2J\\u202e" in wampha("topics", "-c", str(config)).out
        trace = wampha.start("trace", "odd.", "--match", "prefix", "--url", dev.nodes["node2"]["dashboard"])
        trace.wait_for("Tracing")
        client.publish("odd.\x1b[2J\u202e", exclude_me=False, eligible_authid=["\x9b31m\nforged"])
        trace.wait_for("lists only")
        out = trace.end().out
    assert "event odd.\\u001b[2J\\u202e by" in out and "'\\x9b31m\\nforged'" in out
    assert all(line.isprintable() for line in out.split("\n"))


def test_live_events_need_no_login_but_changes_do(dev: Cluster) -> None:
    port = urlsplit(dev.nodes["node1"]["dashboard"]).port
    assert port is not None
    watch = json.loads(ask(port, "/watch?realm=realm1&topic=news", method="POST").body)["watch"]
    for change in ("/publish?realm=realm1&topic=news", "/stored/delete?realm=realm1"):
        assert ask(port, change, method="POST").status == 403
    with Session(dev.nodes["node1"]["ports"][0]) as client:
        client.publish("news", acknowledge=True)
    assert [each["topic"] for each in json.loads(ask(port, f"/events?watch={watch}").body)["events"]] == ["news"]
