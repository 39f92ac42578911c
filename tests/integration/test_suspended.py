"""Clients of a node that has lost its quorum: they are kept, refused, disconnected and later accepted again."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

import pytest

from tests.support.nodes import Cluster, NodeProcess, eventually
from tests.support.rawclients import RawSocketClient, raw_frame
from tests.support.wampclient import (
    EVENT,
    GOODBYE,
    HELLO,
    PUBLISH,
    PUBLISHED,
    ROLES,
    SUBSCRIBE,
    WELCOME,
    ConnectionEndedError,
)

pytestmark = pytest.mark.leases

SUSPENDED_S: Final = 4.0  # a lease lasts 1.5 s
TURNED_AWAY_S: Final = 4.0  # refusals start 1.5 s later
FENCED_S: Final = 10.0  # the node fences itself after another 3.5 s
PAUSE_S: Final = 1.0  # a leader loses its lease after half a second
REFUSED_S: Final = 0.5  # a refusal takes about 1 ms, but a whole test run may share two cores


@contextmanager
def alone(cluster: Cluster, node: NodeProcess) -> Iterator[None]:
    """Pause all other nodes during the `with` block."""
    others = [other for other in cluster if other is not node]
    for other in others:
        other.pause()
    try:
        yield
    finally:
        for other in others:
            other.resume()


def suspended(node: NodeProcess) -> None:
    """Wait until the node has noticed that it has no lease."""
    node.wait_for_log(f"{node.name} is suspended", SUSPENDED_S)


def at_end(client: socket.socket, within_s: float = REFUSED_S) -> bool:
    """Return True if the node closed or reset the connection in time."""
    client.settimeout(within_s)
    try:
        return client.recv(100) == b""
    except ConnectionResetError:
        return True


@pytest.mark.alone
def test_a_suspended_node_keeps_its_sessions_and_soon_rejects_new_clients(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    node = cluster["c"]
    with (
        node.session() as kept,
        RawSocketClient(node.port) as opened,
        socket.create_connection(("127.0.0.1", node.port)) as silent,
    ):
        kept.subscribe("test.topic")
        opened.shake_hands()
        with alone(cluster, node):
            suspended(node)
            assert at_end(silent, TURNED_AWAY_S), "it waits for a node that does not serve"
            assert at_end(opened.socket), "it waits for a node that does not serve"
            for _ in range(5):
                began = time.monotonic()
                with socket.create_connection(("127.0.0.1", node.port)) as newcomer:
                    assert at_end(newcomer)
                assert time.monotonic() - began < REFUSED_S
            status = node.status()
            assert (status["stage"], status["ready"]) == ("suspended", False)
            requests = [kept.start(PUBLISH, {"acknowledge": True, "exclude_me": False}, "test.topic", [7])]
            requests.append(kept.start(SUBSCRIBE, {}, "test.other"))
            with pytest.raises(TimeoutError):
                kept.connection.receive(0.3)
        assert kept.answer(requests[0])[0] == PUBLISHED
        assert kept.answer(requests[1])
        assert kept.next(EVENT)[4] == [7]
    assert "fenced" not in node.log()
    assert node.status()["ready"]


def test_a_login_succeeds_while_the_leader_is_paused(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster().start()
    leader = next(node for node in cluster if node.status()["leading"])
    with ExitStack() as stack:
        leader.pause()
        clients = [stack.enter_context(RawSocketClient(leader.port)) for _ in range(50)]
        for client in clients:
            client.send(b"\x7f\xf1\0\0" + raw_frame(json.dumps([HELLO, "realm1", {"roles": ROLES}]).encode()))
        time.sleep(PAUSE_S)
        leader.resume()
        for client in clients:
            assert client.read(4) == b"\x7f\xf1\0\0"
            assert client.read_json()[0] == WELCOME
    leader.wait_for_log(f"{leader.name} is suspended")  # otherwise the pause was too short to show anything


def test_a_fenced_node_disconnects_its_clients_and_stops_listening_until_it_serves(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    node = cluster["c"]
    with node.session() as session:
        session.subscribe("test.topic")
        with alone(cluster, node):
            with pytest.raises(ConnectionEndedError, match="connect to another node") as ended:
                session.next(GOODBYE, FENCED_S)
            assert ended.value.sent_away
            eventually(node.refuses, REFUSED_S, "nobody listens")
    for each in cluster:
        each.wait_until_serving()
    with node.session() as subscriber, cluster["a"].session() as publisher:
        subscriber.subscribe("test.topic")
        publisher.publish("test.topic", ["again"])
        assert subscriber.next(EVENT)[4] == ["again"]
    node.wait_for_log(" fenced")  # without the space, the path of the data directory would match
    assert [each.name for each in cluster if " fenced" in each.log()] == ["c"], "the others only stood still"
