"""Hidden tabs, links and the Back button in Chromium and Firefox.

No debugger is attached, because it could change the browser's throttling and caching. The page takes commands by WAMP.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

import pytest

from tests.chaos.proxy import FAIR, Line, Proxy, Weather
from tests.integration.autobahn_js.scene import NEWEST
from tests.integration.packages.web import site
from tests.integration.programs import answer
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, eventually
from tests.support.releases import ROOT
from tests.support.wampclient import EVENT

pytestmark = pytest.mark.long("make test-pages")

BUNDLE: Final = ROOT / "clients/js/dist/wampha-client.js"
LEAVE_S: Final = 2
AWAY_S: Final = 10
THROTTLED_S: Final = 400  # Chromium begins after one to five minutes
CHROMIUM: Final = (
    *("--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-popup-blocking", "--no-proxy-server"),
    *("--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
    "--remote-debugging-port=0",  # keeps a headless browser running
)
FIREFOX: Final = {"dom.disable_open_during_load": False, "network.dns.disabled": True, "network.proxy.type": 0}


@dataclass
class Tab:
    """A page with two routes to one node."""

    browser: str
    node: NodeProcess
    lines: list[Line]

    def ask(self, command: str) -> Any:
        with self.node.session() as session:
            return answer(session, "page", command)

    def callee(self) -> Any:
        """Return the id of the page's registration, which changes with its session."""
        with self.node.session() as session:
            return session.call("wamp.registration.lookup", ["page"])[0][0]


def options_of(browser: str, profile: Path) -> list[str]:
    if browser == "chromium":
        return [*CHROMIUM, f"--user-data-dir={profile}"]
    profile.mkdir()
    lines = (f'user_pref("{name}", {json.dumps(value)});\n' for name, value in FIREFOX.items())
    (profile / "user.js").write_text("".join(lines))
    return ["--no-remote", "--profile", str(profile)]


@pytest.fixture
def page() -> str:
    return "tab.html"


@pytest.fixture(params=["chromium", "firefox-esr"])
def tab(
    request: pytest.FixtureRequest, fresh_node: Callable[..., NodeProcess], tmp_path: Path, page: str
) -> Iterator[Tab]:
    rights = dict.fromkeys(("call", "register", "publish", "subscribe", "presence"), True)
    role = {**ALL_RIGHTS, "permissions": [{"uri": "*", "allow": rights}]}
    stored = {"history": [{"uri": "doc.*", "ordered": True}], "presence": [{"uri": "doc.*", "leave_s": LEAVE_S}]}
    node = fresh_node(realms=[{"name": REALM, "roles": [role], **stored}])
    node.settings["listeners"][0]["auth"]["ticket"] = {"principals": {"ann": {"ticket": "demo", "role": role["name"]}}}
    node.launch().wait_until_serving()
    shutil.copy(BUNDLE, tmp_path / "client.js")
    shutil.copy(BUNDLE.with_name("wampha-autobahn.js"), tmp_path)
    shutil.copy(NEWEST / "node_modules/autobahn-browser/autobahn.min.js", tmp_path)
    shutil.copy(Path(__file__).with_name(page), tmp_path / "tab.html")
    (tmp_path / "empty.html").write_text("")
    (tmp_path / "other.html").write_text(f"<script>setTimeout(() => history.back(), {AWAY_S * 1000})</script>")
    with Proxy() as proxy, site(tmp_path) as url:
        tab = Tab(request.param, node, [proxy.before(node.port, FAIR) for _ in range(2)])
        query = urlencode([("url", f"ws://127.0.0.1:{line.port}/ws") for line in tab.lines])
        command = [tab.browser, "--headless", *options_of(tab.browser, tmp_path / "profile"), f"{url}tab.html?{query}"]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL, start_new_session=True) as process:
            try:
                eventually(lambda: tab.lines[0].accepted and tab.callee(), 6 * START_S, "the page connects")
                yield tab
            finally:
                os.killpg(process.pid, signal.SIGKILL)


def hide(tab: Tab) -> None:
    """Hide the tab, and wait until the browser throttles its timers."""
    tab.ask("hide")
    eventually(lambda: tab.ask("look")["isHidden"], START_S, "the tab is hidden")
    deadline = time.monotonic() + THROTTLED_S
    time.sleep(35)  # Firefox begins to throttle after 30 s
    while tab.browser == "chromium" and tab.ask("look")["tickAgeMs"] < 10_000:
        assert time.monotonic() < deadline, "the browser does not throttle the tab"
        time.sleep(5)


def test_a_hidden_tab_leaves_a_silent_node(tab: Tab) -> None:
    hide(tab)
    before = tab.ask("look")["sent"] + 1  # with this answer
    time.sleep(60)
    print(f"{tab.browser}: {tab.ask('look')['sent'] - before} messages in a minute")
    former = tab.callee()
    accepted = tab.lines[1].accepted
    tab.lines[0].weather = Weather(swallows=True)
    started = time.monotonic()
    eventually(lambda: tab.lines[1].accepted > accepted and tab.callee() not in (former, None), 20, "a new session")
    print(f"{tab.browser}: a new session after {time.monotonic() - started:.1f} s")
    assert tab.ask("look")["isHidden"]


@pytest.mark.parametrize("page", ["autobahn_tab.html"])
def test_a_hidden_tab_with_the_layer_keeps_a_healthy_node_and_leaves_a_silent_one(tab: Tab) -> None:
    former = tab.callee()
    tab.ask("wait")
    hide(tab)
    time.sleep(100)  # without a command, which would be a sign of life
    assert (tab.callee(), tab.ask("look")["failures"]) == (former, [])
    tab.lines[0].weather = Weather(swallows=True)
    started = time.monotonic()
    eventually(lambda: tab.lines[1].accepted and tab.callee() not in (former, None), 150, "a new session")
    print(f"{tab.browser}: a new session after {time.monotonic() - started:.1f} s")
    seen = tab.ask("look")
    assert (seen["failures"], seen["isHidden"]) == (["wamp.error.canceled"], True)


def test_a_user_follows_a_link_and_goes_back(tab: Tab) -> None:
    with tab.node.session() as watcher, tab.node.session() as publisher:
        publisher.publish("doc.one", ["before"])
        watcher.subscribe("wampha.presence.doc.one")
        assert watcher.next(EVENT)[4][0]["joined"] == ["ann"]
        time.sleep(5)  # the browser finishes its start
        publisher.publish("leave")
        started = time.monotonic()
        assert watcher.next(EVENT)[4][0]["left"] == ["ann"]
        left_s = time.monotonic() - started
        publisher.publish("doc.one", ["away"])
    eventually(lambda: len(tab.ask("look")["events"]) >= 3, START_S, "the stored events")
    page = tab.ask("look")
    print(f"{tab.browser}: left after {left_s:.1f} s; cached: {page['wasCached']}")
    assert page["events"] == ["before", "draft", "away"]
    assert page["wasCached"] or tab.browser != "chromium"
    assert left_s < LEAVE_S + 3
