"""Under a flood of connections, existing clients are served first and survive when descriptors run out."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Final

import pytest

from tests.chaos.mass import GREETING, HELLO, PING
from tests.support.nodes import Cluster, NodeProcess, eventually, is_joined
from tests.support.wampclient import CALL, EVENT

pytestmark = pytest.mark.alone
DESCRIPTORS: Final = 256
CROWD: Final = 400
REFUSED_S: Final = 1.0
RECOVERED_S: Final = 5.0


def refused(client: socket.socket) -> bool:
    """Return True if the node has closed the connection."""
    client.settimeout(REFUSED_S)
    try:
        return client.recv(1) == b""
    except ConnectionResetError:
        return True
    except TimeoutError:
        return False


def test_existing_clients_are_served_while_many_new_ones_connect(node: NodeProcess) -> None:
    with node.session() as there, ExitStack() as stack:
        for _ in range(3):  # after the handshake, HELLO and one more message, it no longer counts as new
            there.call("wamp.session.count")
        crowd = [stack.enter_context(socket.create_connection(("127.0.0.1", node.port))) for _ in range(CROWD)]
        eventually(lambda: node.status()["connections"] > CROWD, RECOVERED_S, "all are accepted", node.log)
        node.pause()
        for client in crowd:
            client.sendall(GREETING + HELLO + PING)
        asked = there.start(CALL, {}, "wamp.session.count")  # the kernel reports the longest-waiting socket first
        node.resume()
        ((sessions,),) = there.answer(asked)[3:]
        assert sessions < CROWD / 2


@pytest.mark.leases
@pytest.mark.limit("descriptors_reserved")
@pytest.mark.fault(15)
def test_running_out_of_descriptors_disturbs_neither_sessions_nor_links(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster()
    full, other = cluster["a"], cluster["c"]
    full.prefix.extend(["/bin/sh", "-c", f'ulimit -n {DESCRIPTORS} && exec "$@"', "sh"])
    for node in cluster:
        node.settings["limits"] = {"opening_timeout_s": 120.0}
    cluster.start()
    with full.session() as kept, cluster["b"].session() as far:
        kept.subscribe("test.topic")
        with ExitStack() as stack:
            crowd = [
                stack.enter_context(socket.create_connection(("127.0.0.1", full.port), timeout=5.0))
                for _ in range(CROWD)
            ]
            began = time.monotonic()
            assert refused(crowd[-1])
            assert time.monotonic() - began < REFUSED_S
            status = full.status()
            assert status["counters"]["connections_refused_full"] >= CROWD - DESCRIPTORS // 2
            assert status["counters"].get("link_losses", 0) == 0
            assert status["full"] == "files"

            other.kill()  # drop its links to the full node; it redials after the restart
            other.launch().wait_until_serving()
            with other.session() as back:
                back.publish("test.topic", ["from the restarted node"])
                far.publish("test.topic", ["from far"])
                assert {kept.next(EVENT)[4][0] for _ in range(2)} == {"from the restarted node", "from far"}
            kept.subscribe("test.more")
        eventually(lambda: is_joined(full.session), RECOVERED_S, "clients are let in again", full.log)
    log = full.log()
    assert log.count("rejecting new clients") == 1 and log.count("EMFILE") == 0
    assert len(log.splitlines()) < 150, "the log is flooded"
