"""Slow and vanished clients use limited memory and leave no state behind."""

from __future__ import annotations

import socket
import struct
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.mass import PING
from tests.endurance.watches.slow import HOT, MIB, POLICIES, configure, slow_client
from tests.support.nodes import NodeProcess, client_settings, eventually, free_ports
from tests.support.wampclient import CALL, EVENT, PUBLISH, TRANSPORTS, AnsweredError, Session

pytestmark = pytest.mark.alone
SLOW: Final = 200
ROUNDS: Final = 120  # 8 KiB per round for each slow client: 190 MiB in total
SLACK_BYTES: Final = 24 * MIB  # memory that the allocator keeps, plus the sessions themselves


@contextmanager
def a_node(policy: str, **limits: Any) -> Iterator[NodeProcess]:
    """Run a node whose realm has this slow-client policy."""
    with tempfile.TemporaryDirectory() as folder:
        (port,) = free_ports(1)
        node = NodeProcess(Path(folder), "slow", port, client_settings(port))
        configure(node, policy, **limits)
        with node.serving():
            yield node


@pytest.mark.fault(16)
@pytest.mark.parametrize("policy", POLICIES)
def test_unread_data_stays_within_the_total_limit(policy: str) -> None:
    with a_node(policy, clients_queue_bytes_max=48 * MIB) as node, ExitStack() as stack:
        statuses, topics = [node.status()], [f"{HOT}.{number}" for number in range(SLOW)]
        for topic in topics:
            stack.enter_context(slow_client(node, HOT, topic))
        publisher = stack.enter_context(node.session("rawsocket", "msgpack"))
        for turn in range(ROUNDS):
            publisher.pipeline(*([PUBLISH, {}, topic, [turn, "x" * 8000]] for topic in topics))
            publisher.start(PUBLISH, {}, HOT, [turn, "x" * 1000])
            if turn % 10 == 9:
                publisher.synchronize()
                statuses.append(node.status())
    assert max(each["resident_bytes"] for each in statuses) - statuses[0]["resident_bytes"] <= 48 * MIB + SLACK_BYTES
    counters = statuses[-1]["counters"]
    assert counters["clients_queue_full"] > 0
    if policy == "disconnect":
        assert 0 < counters["clients_cut_crowded"] + counters.get("clients_cut_slow", 0) <= SLOW
    else:
        assert counters[f"events_dropped_{policy[5:]}"] > 0
        assert "clients_cut_crowded" not in counters


@pytest.mark.fault(17)
def test_a_thousand_slow_subscribers_of_a_busy_topic_stay_within_the_total_limit() -> None:
    with a_node("drop_oldest", clients_queue_bytes_max=96 * MIB) as node:
        base = node.status()["resident_bytes"]
        clients = [slow_client(node, HOT) for _ in range(1000)]
        with node.session("rawsocket", "msgpack") as publisher:
            for number in range(300):
                publisher.publish(HOT, [number, "x" * 4000])
        status = node.status()
        eventually(lambda: node.status()["sessions"] == 1000, 15.0, "the publisher is gone, and nobody else", node.log)
        for client in clients:
            client.close()
    assert status["resident_bytes"] - base <= 96 * MIB + SLACK_BYTES
    assert "clients_cut_silent" not in status["counters"]


def test_subscribers_are_notified_of_a_slow_session() -> None:
    with (
        a_node("drop_newest", message_bytes_max=65536, client_queue_bytes_max=65536) as node,
        node.session() as listener,
    ):
        listener.subscribe("wampha.session.on_events_dropped")
        slow = slow_client(node, HOT)
        with node.session() as publisher:
            for number in range(1000):
                publisher.publish(HOT, [number, "x" * 8000])
                if node.status()["counters"].get("events_dropped_newest"):
                    break
        event = listener.next(EVENT)
        assert len(event[4]) == 1
        assert event[5]["count"] >= 1
        slow.close()


# ---- clients that vanish


# Here the clients' TCP stacks still answer, as for busy clients. `tests/chaos/test_faults.py` tests a real loss.
SILENT: Final[dict[str, Any]] = {"ping_interval_s": 1.0, "ping_timeout_s": 1.0, "busy_timeout_s": 0.0}


@pytest.fixture
def impatient() -> Iterator[NodeProcess]:
    """Yield a node that pings after one second and disconnects after another."""
    with a_node("drop_oldest", **SILENT) as node:
        yield node


def vanish(session: Session) -> socket.socket:
    """Stop reading and answering, but keep the connection open, so the node gets no FIN or RST."""
    if session.connection.transport == "rawsocket":
        session.connection.send_bytes(PING)
    return session.connection.socket


@pytest.mark.fault(18)
@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_vanished_client_is_disconnected_and_leaves_no_state(impatient: NodeProcess, transport: str) -> None:
    vanished = impatient.session(transport)
    vanished.subscribe("test.subscribed")
    vanished.register("test.registered")
    held = vanish(vanished)
    with impatient.session() as caller:
        request = caller.start(CALL, {}, "test.registered")
        with pytest.raises(AnsweredError) as ended:
            caller.answer(request, 15.0)
        assert ended.value.args
        status = impatient.status()
        assert status["counters"]["clients_cut_silent"] == 1
        assert (status["sessions"], status["routes"], status["registrations"]) == (1, 0, 0)
        with pytest.raises(AnsweredError):
            caller.call("test.registered")
    held.close()


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_vanished_client_with_a_full_buffer_is_disconnected(impatient: NodeProcess, transport: str) -> None:
    vanished = impatient.session(transport)
    vanished.subscribe(HOT)
    held = vanish(vanished)
    with impatient.session() as publisher:
        for number in range(1000):
            publisher.publish(HOT, [number, "x" * 100_000])
            status = impatient.status() if number % 50 == 49 else {"counters": {}, "sessions": 2}
            if status["counters"].get("events_dropped_oldest") or status["sessions"] == 1:
                break
        eventually(
            lambda: (publisher.publish("test.alive"), impatient.status()["sessions"] == 1)[1],
            20.0,
            "the end of the silent session",
            impatient.log,
        )
        counters = impatient.status()["counters"]
        assert counters["clients_cut_silent"] == 1
        assert "clients_cut_slow" not in counters
        assert impatient.status()["routes"] == 0
    held.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    held.close()


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_slow_client_that_keeps_reading_is_not_treated_as_unresponsive(transport: str) -> None:
    limits = {"ping_interval_s": 1.0, "ping_timeout_s": 2.0, "busy_timeout_s": 0.0}
    with a_node("drop_oldest", **limits) as node, node.session(transport) as slow, node.session() as publisher:
        slow.subscribe(HOT)
        deadline = time.monotonic() + 7.0
        for number in range(2, 1000):  # a silent client would be disconnected after three seconds
            publisher.publish(HOT, [number, "x" * 100_000])
            if number > 100:
                time.sleep(0.05)
                assert slow.connection.socket.recv(50_000)
            if time.monotonic() > deadline:
                break
        counters = node.status()["counters"]
    assert counters["events_dropped_oldest"] > 0
    assert "clients_cut_silent" not in counters
