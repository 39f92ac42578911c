"""A publisher's own `_publication` is no position in an ordered history."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from typing import Final

import pytest

from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.releases import ROOT
from tests.support.wampclient import PUBLISH
from wampha_client import Event
from wampha_client.asyncio import Client

FORGED: Final = {"lamp.text": "text", "lamp.huge": 2**53}
SUBSCRIBER: Final = """
import { Client } from "./clients/js/dist/node.js";
const client = new Client({ urls: [process.argv[1]], realm: "realm1" });
const event = await new Promise((resolve) => client.subscribe("lamp.huge", resolve, { getRetained: true }));
console.log(...event.args);
await client.close();
"""


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Run a node whose retained events are older than their ordered history."""
    (port,) = free_ports(1)
    realm = {"name": REALM, "roles": [ALL_RIGHTS]}
    settings = client_settings(port) | {"node": {"name": "node", "data_dir": "data"}, "realms": [realm]}
    node = NodeProcess(tmp_path_factory.mktemp("node"), "node", port, settings)
    with node.serving(), node.session() as session:
        for topic, value in FORGED.items():
            options = {"acknowledge": True, "retain": True, "_publication": value}
            session.answer(session.start(PUBLISH, options, topic, ["on"]), START_S)
    realm["history"] = [{"uri": "lamp.*", "ordered": True}]
    with node.serving():
        yield node.url


@pytest.mark.parametrize("topic", FORGED)
def test_python_delivers_the_retained_event(url: str, topic: str) -> None:
    async def first_event() -> Event:
        events = asyncio.Queue[Event]()
        async with Client([url], realm=REALM) as client:
            client.subscribe(topic, events.put_nowait, get_retained=True)
            return await asyncio.wait_for(events.get(), START_S)

    assert asyncio.run(first_event()).args == ["on"]


def test_javascript_delivers_the_retained_event(url: str) -> None:
    command = ["node", "--input-type=module", "--eval", SUBSCRIBER, url]
    assert subprocess.check_output(command, cwd=ROOT, timeout=START_S) == b"on\n"
