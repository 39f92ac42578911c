"""When a client's network fails silently, other clients can register its procedures promptly."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.chaos.conftest import skip_because
from tests.chaos.mass import dial
from tests.chaos.namespaces import Host
from tests.chaos.nodes import CLIENT_PORT, HostCluster, HostNode
from tests.support.wampclient import TRANSPORTS, AnsweredError, Session

PROMPT_S = 6.0  # the guarantee is 2 s on an idle machine; the silence timeout alone would take 30 s
_NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, _permitted: str | None) -> Iterator[HostCluster]:
    """Start three nodes with the default timeouts."""
    skip_because(_permitted)  # this fixture starts before those of a single test
    folder: Path = tmp_path_factory.mktemp("losses")
    with HostCluster(folder) as cluster:
        cluster.start().wait_until_whole()
        yield cluster


def session_from(host: Host, node: HostNode, transport: str) -> Session:
    """Open a session from another host."""
    return Session(CLIENT_PORT, transport, connected=dial(host, node))


def taken_over(node: HostNode, procedure: str) -> float:
    """Register the procedure once from another session of the node, and return the seconds that it took."""
    with node.session() as successor:
        began = time.monotonic()
        successor.register(procedure)
        took = time.monotonic() - began
    print(f"{procedure} after {took:.2f} s")
    return took


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("home", ["a", "b"])
def test_the_procedure_of_a_disconnected_callee_is_released_on_any_node(
    cluster: HostCluster, transport: str, home: str
) -> None:
    name = f"lost{next(_NUMBERS)}"
    lost = session_from(cluster.network.add(name), cluster[home], transport)
    lost.register(f"test.{name}")
    cluster.network.unplug(name)
    assert taken_over(cluster["a"], f"test.{name}") < PROMPT_S
    lost.connection.close()


def test_the_procedure_is_also_released_with_events_queued(cluster: HostCluster) -> None:
    name = f"lost{next(_NUMBERS)}"
    lost = session_from(cluster.network.add(name), cluster["a"], "websocket")
    lost.register(f"test.{name}")
    lost.subscribe("test.news")
    cluster.network.unplug(name)
    with cluster["b"].session() as publisher:
        for number in range(20):
            publisher.publish("test.news", [number])
            time.sleep(0.1)
    assert taken_over(cluster["b"], f"test.{name}") < PROMPT_S
    lost.connection.close()


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("other", ["a", "b"])
def test_a_connected_callee_that_does_not_read_keeps_its_procedure(
    cluster: HostCluster, transport: str, other: str
) -> None:
    name = f"busy{next(_NUMBERS)}"
    busy = session_from(cluster.network.add(name), cluster["a"], transport)
    busy.register(f"test.{name}")
    with cluster[other].session() as caller:
        call: Any = caller.start(48, {}, f"test.{name}")
        for _ in range(3):
            with pytest.raises(AnsweredError, match="procedure_already_exists"):
                taken_over(cluster[other], f"test.{name}")
            time.sleep(0.5)
        busy.answer_invocation(["done"])
        assert caller.answer(call)[3] == ["done"]
    busy.connection.close()
