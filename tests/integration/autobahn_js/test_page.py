"""A page with the layer and no options, in Chromium. `frameworks/test_tabs.py` has the hidden tab."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.chaos.proxy import FAIR, Proxy, Weather
from tests.integration.autobahn_js.scene import NEWEST
from tests.integration.packages.web import site
from tests.support import browser
from tests.support.nodes import NodeProcess
from tests.support.releases import ROOT

pytestmark = [pytest.mark.javascript, pytest.mark.long("make release-check")]


def test_a_page_outlasts_a_pause_and_leaves_a_silent_node(
    fresh_node: Callable[..., NodeProcess], tmp_path: Path
) -> None:
    node = fresh_node().launch()
    node.wait_until_serving()
    www = tmp_path / "www"
    www.mkdir()
    shutil.copy(ROOT / "tests/integration/packages/frameworks/autobahn_tab.html", www / "tab.html")
    shutil.copy(NEWEST / "node_modules/autobahn-browser/autobahn.min.js", www)
    shutil.copy(ROOT / "clients/js/dist/wampha-autobahn.js", www)
    with ExitStack() as stack:
        proxy = stack.enter_context(Proxy())
        lines = [proxy.before(node.port, FAIR) for _ in range(2)]
        query = urlencode([("url", f"ws://127.0.0.1:{line.port}/ws") for line in lines])
        page = stack.enter_context(stack.enter_context(browser.browser(tmp_path))())
        page.show(f"{stack.enter_context(site(www))}tab.html?{query}")
        page.wait_for("connection.session.registrations.length === 2")
        page.value("commands.wait()")

        page.call("Debugger.enable")
        page.call("Debugger.pause")
        time.sleep(50)
        assert page.call("Runtime.evaluate", expression="Date.now() - tickedAt")["result"]["value"] > 45_000
        page.call("Debugger.resume")
        time.sleep(2)
        assert page.value("[connection.isOpen, failures]") == [True, []]

        lines[0].weather = Weather(swallows=True)
        assert page.wait_for("failures[0]", 45) == "wamp.error.canceled"
        page.wait_for("connection.session.registrations.length === 2")
        assert [line.accepted for line in lines] == [1, 1]

        lines[0].weather = FAIR
        page.call("Page.setWebLifecycleState", state="frozen")  # Chromium itself may close the WebSocket now
        time.sleep(2)
        page.call("Page.setWebLifecycleState", state="active")
        time.sleep(2)
        page.wait_for("connection.isOpen && connection.session.registrations.length === 2")
