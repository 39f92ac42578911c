"""After a network outage, a client learns that its session has ended, even if it never sends anything."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Final

import pytest

from tests.chaos.nodes import CLIENT_PORT, HostCluster
from tests.support.wampclient import (
    HELLO,
    ROLES,
    WAIT_S,
    WELCOME,
    Connection,
    ConnectionEndedError,
    RawSocketConnection,
    WebSocketConnection,
)

LIMITS: Final = {"ping_interval_s": 0.5, "ping_timeout_s": 1.0, "goodbye_timeout_s": 1.0}
HEARD_S: Final = 30.0  # TCP retransmits with exponential backoff


@pytest.mark.parametrize("kind", [WebSocketConnection, RawSocketConnection])
def test_a_client_dropped_during_an_outage_learns_of_it_afterwards(tmp_path: Path, kind: type[Connection]) -> None:
    with HostCluster(tmp_path, "a", limits=LIMITS) as cluster:
        node = cluster.start()["a"]
        with cluster.clients.inside():
            connected = socket.create_connection((node.host.address, CLIENT_PORT), timeout=WAIT_S)
        with kind(CLIENT_PORT, "", "json", connected) as client:
            client.send([HELLO, "realm1", {"roles": ROLES}])
            assert client.receive()[0] == WELCOME
            cluster.network.part(["a"], ["clients"])
            node.wait_for_log("cut .*its machine does not respond to TCP probes")
            cluster.network.heal()
            with pytest.raises(ConnectionEndedError):
                client.receive(HEARD_S)
