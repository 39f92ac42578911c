"""After a network outage, a client learns that its session has ended, even if it never sends anything."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

from tests.chaos.mass import dial
from tests.chaos.nodes import CLIENT_PORT, HostCluster
from tests.support.wampclient import TRANSPORTS, ConnectionEndedError, Session

LIMITS: Final = {"ping_interval_s": 0.5, "ping_timeout_s": 1.0, "goodbye_timeout_s": 1.0}
HEARD_S: Final = 30.0  # TCP retransmits with exponential backoff


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_client_dropped_during_an_outage_learns_of_it_afterwards(tmp_path: Path, transport: str) -> None:
    with HostCluster(tmp_path, "a", limits=LIMITS) as cluster:
        node = cluster.start()["a"]
        with Session(CLIENT_PORT, transport, connected=dial(cluster.clients, node)) as client:
            cluster.network.part(["a"], ["clients"])
            node.wait_for_log("cut .*its machine does not respond to TCP probes")
            cluster.network.heal()
            with pytest.raises(ConnectionEndedError):
                client.connection.receive(HEARD_S)
