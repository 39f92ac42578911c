"""`twistd wampha` starts as it does for a user, and unmodified Autobahn clients talk across its nodes."""

from __future__ import annotations

from collections.abc import Callable

from tests.integration.libraries import AUTOBAHN_PYTHON, EXPECTED, converse
from tests.support.nodes import Cluster


def test_autobahn_clients_publish_and_call_across_nodes(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    cluster["a"].prefix.extend(["env", "-u", "PYTHONPATH"])  # no fork: a new twistd must find the installed plugin
    cluster.start()
    ports = (cluster["a"].port, cluster["c"].port)
    assert converse(AUTOBAHN_PYTHON, "websocket", "json", *ports) == EXPECTED
    assert converse(AUTOBAHN_PYTHON, "rawsocket", "msgpack", *ports) == EXPECTED
