"""Two pages edit one Yjs document with the code of the guide "Work offline", while all nodes are down for a minute."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.integration.packages.web import site
from tests.integration.programs import running, says
from tests.support.browser import Page, browser
from tests.support.manual import blocks, files_of
from tests.support.nodes import START_S, Cluster, eventually

pytestmark = pytest.mark.long("make test-pages")

GUIDE: Final = "docs/build/offline.md"
OUTAGE_S: Final = 60
PASTE: Final = 9000  # characters; the history refuses this edit
ROLES: Final = {"a": "user", "b": "user", "c": "user", "backend": "backend"}  # by name
CONNECT: Final = """
import { Client } from "@wampha/client";
const connect = (authid) => new Client({ urls: URLS, realm: "app", shuffle: true, authid, ticket: "demo" });
"""
BACKEND: Final = """
import { keep } from "./snapshots.mjs";
const client = connect("backend");
await keep(client, { load() {}, save() {} });
await client.call("wampha.history.position");
console.log("ready");
"""
PAGE: Final = """
import * as Y from "yjs";
import { point, share } from "./editor.js";
const client = connect(location.search.slice(1)), doc = new Y.Doc(), text = doc.getText(), errors = [];
const pointerClient = connect(location.search.slice(1));
await share(client, doc, (error) => errors.push(String(error)));
function type(characters) {
  text.insert(Math.floor(Math.random() * text.length), characters);
  for (let x = 0; x < 2; x++) point(pointerClient, x, 0).catch((error) => errors.push(String(error)));
}
Object.assign(window, { text, errors, type });
"""


def prepare(project: Path, cluster: Cluster) -> None:
    """Configure the nodes, and build the page with Vite."""
    principals = {name: {"ticket": "demo", "role": role} for name, role in ROLES.items()}
    for node in cluster:
        node.settings["realms"] += yaml.safe_load(blocks(GUIDE, "yaml")[0])["realms"]
        node.settings["limits"] = yaml.safe_load("".join(blocks("docs/operate/production.md", "yaml")))["limits"]
        node.settings["listeners"][0]["auth"]["ticket"] = {"principals": principals}
    connect = CONNECT.replace("URLS", json.dumps([node.url for node in cluster]))
    own = {"keeper.mjs": connect + BACKEND, "index.html": f'<script type="module">{connect}{PAGE}</script>'}
    for name, code in (files_of(GUIDE) | own).items():
        (project / name).write_text(code)
    subprocess.run([project.parent / "node_modules/.bin/vite", "build"], cwd=project, check=True)


def test_two_pages_end_equal(project: Path, fresh_cluster: Callable[[], Cluster], tmp_path: Path) -> None:
    def open_page(name: str) -> Page:
        page = stack.enter_context(tab())
        page.show(f"{url}?{name}")
        page.wait_for("Boolean(window.type)", START_S)
        return page

    def type_for(seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            time.sleep(0.17)
            for name, page in pages.items():
                page.value(f"type('{name}')")
                typed.append(name)

    def texts() -> set[str]:
        return {page.value("text.toString()") for page in pages.values()}

    cluster = fresh_cluster()
    prepare(project, cluster)
    cluster.start()
    typed: list[str] = []
    with site(project / "dist") as url, browser(tmp_path) as tab, ExitStack() as stack:
        says(stack.enter_context(running(["node", "keeper.mjs"], project)), "ready")
        pages = {name: open_page(name) for name in "ab"}
        for node in cluster:
            type_for(2)
            node.kill()
        type_for(OUTAGE_S / 2)
        pages["a"].value(f"type('p'.repeat({PASTE}))")
        typed.extend("p" * PASTE)
        type_for(OUTAGE_S / 2)
        for node in cluster:
            node.launch()
        type_for(15)
        eventually(lambda: [len(text) for text in texts()] == [len(typed)], 3 * START_S, "equal pages", cluster.log)
        pages["c"] = open_page("c")
        pages["c"].wait_for(f"text.length === {len(typed)}", START_S)
        assert [sorted(text) for text in texts()] == [sorted(typed)]
        assert [page.value("errors") for page in pages.values()] == [[], [], []]
        print(f"all pages have the {len(typed) - PASTE} typed characters, and the paste")
