"""The layer's script file in a Web Worker of Chromium."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.integration.autobahn_js.scene import NEWEST
from tests.integration.packages.web import site
from tests.support import browser
from tests.support.releases import ROOT

pytestmark = pytest.mark.javascript

WORKER = """
importScripts("autobahn.min.js");
const before = autobahn.transports.get("websocket");
importScripts("wampha-autobahn.js");
postMessage(autobahn.transports.get("websocket") === before ? "unchanged" : "installed");
"""
OUTCOME = """new Promise((resolve) => {
    const worker = new Worker("worker.js");
    worker.onmessage = worker.onerror = (event) => resolve(event.data ?? event.message);
})"""


def test_the_script_installs_the_layer_in_a_web_worker(tmp_path: Path) -> None:
    if browser.program() is None:
        pytest.skip(browser.HOW)
    www = tmp_path / "www"
    www.mkdir()
    shutil.copy(NEWEST / "node_modules/autobahn-browser/autobahn.min.js", www)
    shutil.copy(ROOT / "clients/js/dist/wampha-autobahn.js", www)
    (www / "worker.js").write_text(WORKER)
    (www / "tab.html").write_text("<!doctype html><title>tab</title>")
    with site(www) as url, browser.browser(tmp_path) as tab, tab() as page:
        page.show(f"{url}tab.html")
        page.wait_for("document.title === 'tab'")
        assert page.value(OUTCOME) == "installed"
