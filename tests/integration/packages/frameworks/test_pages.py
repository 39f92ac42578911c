"""Vue, React and Svelte keep the JavaScript client in their state, in a real browser: `make test-pages`."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import pytest

from tests.integration.packages.web import site
from tests.support.browser import browser
from tests.support.nodes import START_S, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.long("make test-pages")

CONTAINERS: Final = {"vue": ["data", "pinia", "reactive", "ref"], "react": ["useState"], "svelte": ["state", "store"]}
LINES: Final = "[...document.querySelectorAll('p')].map((each) => each.textContent).sort().join('|')"


@pytest.mark.parametrize("framework", CONTAINERS)
def test_a_page_calls_and_follows_through_a_failover(framework: str, tmp_path: Path) -> None:
    def shows(text: str) -> None:
        page.wait_for(f"{LINES} === {'|'.join(f'{name} {text}' for name in CONTAINERS[framework])!r}", START_S)

    subprocess.run(["node", Path(__file__).with_name("build.js"), tmp_path], check=True)
    (tmp_path / "index.html").write_text(f'<main></main><script type="module" src="{framework}.js"></script>')
    first, second = (NodeProcess(tmp_path, f"n{port}", port, client_settings(port)) for port in free_ports(2))
    with second.serving(), site(tmp_path) as url, browser(tmp_path) as tab, tab() as page:
        with first.serving():
            page.show(f"{url}?{urlencode({'url': [first.url, second.url]}, doseq=True)}")
            shows("anonymous 1,255")
        with second.session() as session:
            for name in CONTAINERS[framework]:
                eventually(lambda n=name: session.call("wamp.registration.lookup", [f"echo.{n}"])[0][0], START_S, name)
            session.publish("news", ["hello"])
        shows("connected hello")
