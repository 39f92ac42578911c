"""Each library rewinds more events than it keeps in memory, with today's router and with that of the last release."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import batched
from pathlib import Path
from typing import Final

import pytest

from tests.chaos.followers import AUTH, LIBRARIES, Followers
from tests.chaos.proxy import Proxy
from tests.integration.feeds import publish, seen
from tests.support.nodes import ALL_RIGHTS, REALM, NodeProcess
from tests.support.ports import free_ports
from tests.support.proxies import BreakingLine
from tests.support.releases import LAST, unpacked
from tests.support.wampclient import PUBLISH

STORED: Final = 14_000
DROPPED: Final = 12_500  # `topic_limit` removes 500 events from the middle of the history, starting with this number
pytestmark = pytest.mark.javascript


@pytest.fixture(params=["today", "last"])
def node(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    history = {"uri": "sales.*", "ordered": True, "limit": 2 * STORED, "topic_limit": 1000}
    settings = {
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": AUTH}],
        "realms": [{"name": REALM, "roles": [ALL_RIGHTS], "history": [history]}],
    }
    node = NodeProcess(tmp_path, "node", port, settings)
    if request.param == "last":
        node.environment["PYTHONPATH"] = str(unpacked(LAST, tmp_path / "release"))
    with node.serving():
        yield node


def fill(node: NodeProcess) -> None:
    with node.session() as session:
        for numbers in batched(range(STORED), 500, strict=True):
            topic = "sales.busy" if DROPPED <= numbers[0] <= DROPPED + 1000 else f"sales.{numbers[0]}"
            messages = ([PUBLISH, {"acknowledge": True}, topic, ["test", number]] for number in numbers)
            for request in session.pipeline(*messages):
                session.answer(request)


def test_each_event_arrives_once_and_in_order_through_breaks(node: NodeProcess, tmp_path: Path) -> None:
    fill(node)
    breaks_at = [b'["test",9000]', b'"loss"', b'["test",400]', b'["test",12000]']  # in each step of a long rewind
    with Proxy() as proxy:
        lines = [proxy.run(BreakingLine(node.port, breaks_at)) for _ in LIBRARIES]
        urls = {name: [[line.url]] for name, line in zip(LIBRARIES, lines, strict=True)}
        with Followers(tmp_path / "clients", urls, {"sales.": "prefix"}, rewind=10**12) as followers:
            followers.wait_for("joined", 2)
            publish(node, "sales.live", range(STORED, STORED + 20))
            expected = [*range(DROPPED), *range(DROPPED + 500, STORED + 20)]
            assert seen(followers, "sales.", expected[-1]) == [expected] * len(lines)
        assert not any(line.breaks_at for line in lines)
