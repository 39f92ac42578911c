"""Run the examples of the guide "Stream a long answer"."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.integration.programs import running
from tests.support.commands import LIMIT_S
from tests.support.manual import blocks
from tests.support.nodes import REALM, NodeProcess, client_settings, eventually, free_ports
from tests.support.releases import ROOT

pytestmark = pytest.mark.javascript

GUIDE: Final = "docs/build/streams.md"
# The first run for "why" fails after one piece. Other runs wait in the middle until the page calls `proceed`.
BACKEND: Final = """
import asyncio, sys
from uuid import uuid4
from wampha_client.asyncio import Client

client = Client([sys.argv[1]], realm=sys.argv[2])
runs = []
may_proceed = asyncio.Event()

async def generate(question):
    runs.append(question)
    yield f"{question} {len(runs)}"
    if runs == ["why"]:
        raise RuntimeError("the model has failed")
    await may_proceed.wait()
    yield " done"

RECIPES
client.register("proceed", lambda call: may_proceed.set())
asyncio.run(client.serve())
"""
PAGE_START: Final = """
const { Client } = await import(process.argv[1]);
const open = () => new Client({ urls: [process.argv[2]], realm: process.argv[3] });
"""
STOPPING_PAGE: Final = """
const client = open(), question = "how";
function show(text) {
  console.log(text);
  if (text !== "how 1") return;
  process.kill(Number(process.argv[4]));
  setTimeout(() => client.call("proceed").catch(() => {}), 1000);
}
RECIPE
await client.close();
"""
RELOADING_PAGE: Final = """
const load = (client, id, show) => { RECIPE };
const first = open(), id = await first.publish("ask", ["why"]);
await new Promise((shown) => load(first, id, (text) => text === "why 2" && shown()));
await first.close();
const second = open();
load(second, id, (text, { isComplete }) => {
  if (text === "why 2") second.call("proceed");
  if (isComplete) process.stdout.write(text, () => process.exit());
});
"""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    """Run a node with the guide's settings, and a backend with its handlers."""
    (port,) = free_ports(1)
    with_procedures, of_node, with_jobs = map(yaml.safe_load, blocks(GUIDE, "yaml"))
    (of_realm,) = with_jobs["realms"]
    of_realm["procedures"] = [*with_procedures["realms"][0]["procedures"], *of_realm.get("procedures", ())]
    of_node["node"]["run_dir"] = str(tmp_path / "run")
    of_realm["queues"][0]["retry_s"] = 0.1
    settings = client_settings(port) | of_node
    settings["realms"][0] |= of_realm
    (tmp_path / "backend.py").write_text(BACKEND.replace("RECIPES", "".join(blocks(GUIDE, "python"))))
    (tmp_path / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
    node = NodeProcess(tmp_path, "node", port, settings)
    with node.serving(), running([sys.executable, "backend.py", node.url, REALM], tmp_path):
        with node.session() as session:
            eventually(lambda: session.call("wamp.registration.match", ["proceed"])[0][0], LIMIT_S, "the backend")
        yield node


def shown_by(page: str, recipe: int, node: NodeProcess) -> str:
    script = PAGE_START + page.replace("RECIPE", blocks(GUIDE, "javascript")[recipe])
    arguments = [(ROOT / "clients/js/dist/node.js").as_uri(), node.url, REALM, str(node.pid)]
    command = ["node", "--input-type=module", "-e", script, *arguments]
    return subprocess.check_output(command, timeout=LIMIT_S, text=True)


def test_a_stream_finishes_while_its_node_stops(node: NodeProcess) -> None:
    assert shown_by(STOPPING_PAGE, 0, node).splitlines() == ["how 1", "how 1 done"]
    eventually(lambda: not node.running(), LIMIT_S, "the node exits", node.log)


def test_a_reloaded_page_shows_only_the_last_run_of_an_answer(node: NodeProcess) -> None:
    assert shown_by(RELOADING_PAGE, 1, node) == "why 2 done"
