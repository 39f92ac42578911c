"""The dashboard in a real browser, while its node, its proxy or the cluster fails.

The overview is public, so that the status does not reveal the end of a login. Node b serves HTTPS, and nginx is in
front of node c.
"""

from __future__ import annotations

import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.integration import proxies
from tests.integration.dashboard import activate, fill, go, log_in, press, shows
from tests.support.browser import HOW, Page, browser, program
from tests.support.nodes import ALL_RIGHTS, START_S, Cluster, eventually, free_ports
from tests.support.watched import Watched
from tests.support.web import ask

AUTH = {
    "operators": {"ann": {"access": "act", "role": ALL_RIGHTS["name"], "ticket": "ann's"}},
    "public_overview": True,
    "trusted_proxies": {"addresses": ["127.0.0.2"], "header": "x-forwarded-for"},
}
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:%(port)d ssl;
        ssl_certificate proxy.pem;
        ssl_certificate_key proxy.key;
        location /wampha/ {
            if (-f %(folder)s/broken) { return 502; }
            proxy_pass http://127.0.0.1:%(node)d/;
            proxy_bind 127.0.0.2;
            proxy_set_header Host $http_host;
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Proto $scheme;
        }
    }
}
"""


class Place(NamedTuple):
    nodes: Watched
    page: Page
    folder: Path

    def log_in(self, url: str) -> None:
        self.page.show("about:blank")
        self.page.show(f"{url}#/live")
        log_in(self.page, "ann", "ann's")
        shows(self.page, "#operator", "may act")

    def log_out(self) -> None:
        activate(self.page, "#log-out")
        shows(self.page, "#login", "Log in")
        assert self.page.value("document.querySelector('#login-ended').hidden")


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    if program() is None:
        pytest.skip(f"the dashboard is not tested without Chromium; {HOW}")
    folder = tmp_path_factory.mktemp("outages")
    proxies.write_certificate(folder)
    nodes = Watched(Cluster(folder), folder)
    for node in nodes.cluster:
        node.settings["monitoring"]["auth"] = AUTH
    keys = f"privateKey={folder}/proxy.key:certKey={folder}/proxy.pem"
    nodes.cluster["b"].settings["monitoring"]["endpoint"] = f"ssl:{nodes.ports['b']}:interface=127.0.0.1:{keys}"
    try:
        nodes.cluster.start()
        with browser(folder) as tab, tab() as page:
            page.call("Security.setIgnoreCertificateErrors", ignore=True)  # the browser lacks the test's CA
            yield Place(nodes, page, folder)
    finally:
        nodes.cluster.end()


@pytest.fixture
def proxy(place: Place) -> Iterator[str]:
    """Run nginx, and yield the dashboard's URL there. nginx answers 502 while the file `broken` exists."""
    (port,) = free_ports(1)
    file = place.folder / "nginx.conf"
    file.write_text(NGINX % {"port": port, "node": place.nodes.ports["c"], "folder": place.folder})
    with subprocess.Popen([proxies.program("nginx"), "-p", place.folder, "-c", file]) as process:
        try:
            eventually((place.folder / "nginx.pid").exists, START_S, "nginx listens")
            yield f"https://localhost:{port}/wampha/"
        finally:
            process.terminate()


def test_an_operator_logs_in_over_https_and_a_watch_outlasts_a_lost_connection(place: Place) -> None:
    page = place.page
    place.log_in(f"https://localhost:{place.nodes.ports['b']}/")
    fill(page, watch_topic="news")
    press(page, "Enter")
    shows(page, "#watch-state", "Watching")
    with place.nodes.cluster["b"].session() as client:
        page.intercept(lambda _: {})
        shows(page, "#watch-state", "The node did not answer (no connection). Trying again")
        client.publish("news", ["meanwhile"])
        page.call("Fetch.disable")
        shows(page, "#feed", "meanwhile")
    shows(page, "#watch-count", "some may be missing")
    place.log_out()


def test_behind_a_proxy_a_failed_call_or_logout_claims_no_result(place: Place, proxy: str) -> None:
    page = place.page
    place.log_in(proxy)
    place.nodes.cluster["c"].wait_for_log("operator_logged_in operator='ann' peer='[^']*127.0.0.1")
    token = {"Wampha-Token": page.value("sessionStorage['wampha-token']")}
    (place.folder / "broken").touch()
    fill(page, call_procedure="shop.buy")
    press(page, "Enter")
    shows(page, "#call-result", "(status 502 from a proxy). The request may still have taken effect.")
    activate(page, "#log-out")
    shows(page, "#notice", "You may still be logged in")
    shows(page, "#operator", "ann")
    assert place.nodes.get("c", "/sessions", **token).status == 200
    (place.folder / "broken").unlink()
    place.log_out()
    assert place.nodes.get("c", "/sessions", **token).status == 401


def test_the_page_names_its_dead_node_and_reports_the_ended_login(place: Place) -> None:
    page, ports = place.page, place.nodes.ports
    place.log_in(f"http://127.0.0.1:{ports['a']}/")
    go(page, "overview")
    shows(page, "#verdict", "All 3 nodes are ready")
    place.nodes.cluster["a"].kill()
    shows(page, "#banner", "Node a, which serves this dashboard, has not responded")
    links = page.value("[...document.querySelectorAll('#banner a')].map(link => Number(link.port))")
    assert links == [ports["b"], ports["c"]]
    assert page.value("document.title").startswith("⚠")
    shows(page, "[data-node=a]", "no response")
    assert "of 3" not in shows(page, "#tiles", "?")
    assert page.value("document.querySelectorAll('#overview :is(.node, #links) :is(.good, button)').length") == 0
    place.nodes.cluster["a"].launch().wait_until_serving()
    shows(page, "#login-ended", "Your login has ended")
    assert page.value("document.querySelector('#operator').hidden")
    shows(page, "#verdict", "All 3 nodes are ready")


# ---- the history

DOWN = "(this voter is down|did not respond in time, because . has no link to it)"
NO_QUORUM = [f"b: {DOWN}", f"c: {DOWN}", "2 of 3 voters are missing", "a: no link to b, c"]
SAMPLE_S = 11  # the history has taken a sample after this time
Outage = Callable[[Watched], AbstractContextManager[None]]


@contextmanager
def killed(nodes: Watched, names: str = "b") -> Iterator[None]:
    for name in names:
        nodes.cluster[name].kill()
    yield
    for name in names:
        nodes.cluster[name].launch()


@contextmanager
def stopped(nodes: Watched) -> Iterator[None]:
    nodes.cluster["c"].stop()
    yield
    nodes.cluster["c"].launch()


@contextmanager
def stopped_and_killed(nodes: Watched) -> Iterator[None]:
    with stopped(nodes), killed(nodes):
        yield


@contextmanager
def paused(nodes: Watched, names: str = "b") -> Iterator[None]:
    for name in names:
        nodes.cluster[name].pause()
    yield
    for name in names:
        nodes.cluster[name].resume()


@contextmanager
def drained(nodes: Watched) -> Iterator[None]:
    assert ask(nodes.socket("b"), "/drain-clients?node=b", "POST").status == 200
    yield
    assert ask(nodes.socket("b"), "/take-back?node=b", "POST").status == 200


@contextmanager
def killed_and_refused(nodes: Watched) -> Iterator[None]:
    """Kill a node, and then run it with another cluster secret."""
    node = nodes.cluster["b"]
    right = node.settings["cluster"]
    with killed(nodes):
        yield
        node.settings["cluster"] = {**right, "secret": right["secret"][::-1]}
    time.sleep(SAMPLE_S)
    with killed(nodes):
        node.settings["cluster"] = right


@contextmanager
def invalid_file(nodes: Watched) -> Iterator[None]:
    node = nodes.cluster["b"]
    file = node.log_path.with_suffix(".yaml")
    file.write_text("{")
    ask(nodes.socket("b"), "/reload", "POST")
    yield
    file.write_text(json.dumps(node.settings))
    ask(nodes.socket("b"), "/reload", "POST")


@contextmanager
def own_node_killed(nodes: Watched) -> Iterator[None]:
    with killed(nodes, "a"):
        yield
    time.sleep(2 * SAMPLE_S)  # it copies the history at a sample


@pytest.mark.long("make release-check")
@pytest.mark.parametrize(
    ("outage", "expected"),
    [
        pytest.param(killed, [f"b: {DOWN}"], id="kill"),
        pytest.param(own_node_killed, [f"a: {DOWN}"], id="kill-own"),
        pytest.param(lambda nodes: killed(nodes, "bc"), NO_QUORUM, id="kill-two"),
        pytest.param(stopped, ["c: planned stop"], id="stop"),
        pytest.param(stopped_and_killed, NO_QUORUM, id="stop-and-kill"),
        pytest.param(paused, [f"b: {DOWN}"], id="pause"),
        pytest.param(lambda nodes: paused(nodes, "bc"), NO_QUORUM, id="pause-two"),
        pytest.param(drained, ["b: drained by an operator"], id="drain"),
        pytest.param(killed_and_refused, [f"b: {DOWN}"], id="kill-and-refuse"),
        pytest.param(invalid_file, ["b: cannot use the changed configuration"], id="invalid-file"),
    ],
)
def test_the_history_names_an_outage(place: Place, outage: Outage, expected: list[str]) -> None:
    nodes, page = place.nodes, place.page
    began_ms = time.time() * 1000
    with outage(nodes):
        time.sleep(2 * SAMPLE_S)

    def is_over() -> bool:
        found = nodes.get("a", "/problems").json
        return all(each["end_ms"] for each in (*found["problems"], *found["planned_stops"]))

    for node in nodes.cluster:
        node.wait_until_serving()
    eventually(is_over, 60, "the end of all problems")
    page.show("about:blank")
    page.show(f"http://127.0.0.1:{nodes.ports['a']}/")
    page.wait_for("document.querySelector('#past').innerText")
    entries = page.value(f"""[...document.querySelectorAll('#past li, #stops li')]
        .filter(entry => Date.parse(entry.firstChild.dateTime) >= {began_ms})
        .map(entry => entry.lastChild.innerText)""")
    print(entries)
    for pattern in expected:
        assert any(re.match(pattern, entry) for entry in entries), entries
    assert not any("is running" in entry for entry in entries), entries
