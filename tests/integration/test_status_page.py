"""The status page in a real browser: with traffic, during failures, on a phone, in dark mode and with hostile names."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.integration.dashboard import CONTRAST, HOSTILE, ROWS, choose
from tests.support.browser import HOW, Page, browser, program
from tests.support.wampclient import EVENT, Session
from tests.support.watched import Watched

GOOD = "document.querySelector('#verdict').className === 'verdict good'"
# The tests share a cluster, which remembers a disconnected client for minutes.
READY = f"{GOOD} || document.querySelector('#verdict').innerText.includes('ready, but some clients are affected')"
EVENTS = "document.querySelectorAll('#tiles dd')[2].innerText"


@pytest.fixture(scope="module")
def _browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], AbstractContextManager[Page]]]:
    if program() is None:
        pytest.skip(f"the dashboard is not tested: there is no Chromium; {HOW}")
    with browser(tmp_path_factory.mktemp("browser")) as tab:
        yield tab


@pytest.fixture
def page(_browser: Callable[[], AbstractContextManager[Page]]) -> Iterator[Page]:
    """A browser tab. The test fails if the tab reports an error."""
    with _browser() as page:
        yield page
        page.value("1")  # collect pending browser events
        assert page.complaints == []


class Traffic:
    """Publishes from one node to a subscriber on another while the context is open."""

    def __init__(self, watched: Watched) -> None:
        self._subscriber = watched.cluster["b"].session()
        self._publisher = watched.cluster["a"].session()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Session:
        self._subscriber.subscribe("test.page")
        self._thread.start()
        return self._subscriber

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        self._publisher.close()
        self._subscriber.close()

    def _run(self) -> None:
        while not self._stop.wait(0.02):
            self._publisher.publish("test.page", ["x"])
            self._subscriber.next(EVENT)


def url(watched: Watched, name: str = "a") -> str:
    return f"http://127.0.0.1:{watched.ports[name]}/"


def cards(page: Page) -> list[str]:
    names: list[str] = page.value("[...document.querySelectorAll('.node')].map(node => node.dataset.node)")
    return names


def test_the_page_shows_the_cluster_and_client_activity(watched: Watched, page: Page) -> None:
    with Traffic(watched):
        page.show(url(watched))
        page.wait_for(GOOD)
        page.wait_for(f"parseFloat({EVENTS}) > 1")
        text = page.value("document.body.innerText")
        assert cards(page) == ["a", "b", "c"]
        assert "All 3 nodes are ready" in text and "is leader in term" in text and "cluster test" in text
        assert page.value("document.querySelectorAll('.badge.leader').length") == 1
        assert page.value("document.querySelectorAll('#links td span.good').length") == 6
        assert page.value("[...document.querySelectorAll('#events li.election')].length") >= 1
        page.wait_for("document.querySelectorAll('.plot canvas').length === 4")
        drawn = (
            "document.querySelector('#plot-messages canvas').getContext('2d')"
            ".getImageData(0, 0, 600, 160).data.some(Boolean)"
        )
        page.wait_for(drawn)
        page.wait_for("/events: [1-9]/.test(document.querySelector('#plot-messages').ariaLabel)")
    asked = {urlsplit(each).netloc for each in page.requests if each.startswith(("http", "ws"))}
    assert asked == {f"127.0.0.1:{watched.ports['a']}"}, "nothing from elsewhere"
    assert page.value("document.title") == "test \u2013 wampha"


def test_a_paused_node_is_shown_as_unavailable(watched: Watched, page: Page) -> None:
    page.show(url(watched))
    page.wait_for(READY)
    watched.cluster["b"].pause()
    try:
        page.wait_for("document.querySelector('[data-node=b] .badge.bad') !== null")
        page.wait_for("document.querySelector('#verdict').className === 'verdict warn'")
        assert "check b" in page.value("document.querySelector('#verdict').innerText")
        assert cards(page) == ["a", "c", "b"]
        assert "b: " in page.value("document.querySelector('#problems').innerText")
        page.wait_for("document.querySelectorAll('#links .bad').length >= 1")
    finally:
        watched.cluster["b"].resume()
    page.wait_for(READY)
    assert cards(page) == ["a", "b", "c"]
    assert page.value("document.querySelector('#problems').hidden")


def test_a_client_that_does_not_read_is_shown(watched: Watched, page: Page) -> None:
    page.show(url(watched), 360, 740)
    page.wait_for(READY)
    assert "No slow clients" in page.value("document.querySelector('#slow').innerText")
    with watched.cluster["a"].session() as publisher, watched.cluster["c"].session("rawsocket", "msgpack") as slow:
        slow.subscribe("test.page.slow")
        for _ in range(12):  # more than the system's buffers hold, less than the queue limit
            publisher.publish("test.page.slow", ["x" * 2**20])
        page.wait_for("document.querySelector('#slow table').innerText.includes('MiB')")  # the events arrive one by one
        node, clients, waits, _ = page.value(
            "[...document.querySelectorAll('#slow tbody tr > *')].map(cell => cell.innerText)"
        )
        assert (node, clients) == ("c", "1") and "MiB" in waits
        assert "c: 1 slow client" in page.value("document.querySelector('#notes').innerText")
        assert page.value(CONTRAST) == []
        assert page.value("document.documentElement.scrollWidth") == 360
        for _ in range(100):  # exceeds the queue limit and its reserve
            publisher.publish("test.page.slow", ["x" * 2**20])
        page.wait_for("document.querySelector('#losses').innerText.includes('clients disconnected: queue full')")
    page.wait_for("document.querySelector('#slow table') === null")


def test_the_lists_are_shown_only_with_show_clients(watched: Watched, page: Page) -> None:
    with watched.cluster["b"].session() as alice, watched.cluster["c"].session() as other:
        alice.subscribe("com.example.\u0639\u0631\u0628\u064a")
        other.register("com.example.<script>")
        page.show(f"{url(watched)}#/clients", 360, 740)
        page.wait_for(f"{ROWS}.length >= 2")
        choose(page, "list-search", str(alice.id))
        page.wait_for(f"{ROWS}.length === 1")
        ((authid, role, realm, address, _, node, _, waits, _),) = page.value(ROWS)
        assert (authid, role, realm, node, waits) == (alice.welcome["authid"], "anonymous", "realm1", "b", "0 B")
        assert address.startswith("127.0.0.1:")
        assert page.value("document.documentElement.scrollWidth") == 360, "nothing is wider than the screen"
        page.value("location.hash = '#/topics?search=com.example'")
        page.wait_for(f"{ROWS}.length === 1 && {ROWS}[0].length === 5")
        assert page.value(ROWS)[0][0] == "com.example.\u0639\u0631\u0628\u064a"
        page.value("location.hash = '#/procedures?search=com.example'")
        page.wait_for(f"{ROWS}.length === 1 && {ROWS}[0].length === 11")
        assert page.value(ROWS)[0][0] == "com.example.<script>"
        assert page.value(CONTRAST) == []
    for path in ("/failures", "/settings"):
        assert [watched.get(name, path).status for name in "ab"] == [200, 404], path
    links = page.value("[...document.querySelectorAll('.node h3 a')].map(link => link.href)")
    assert links == [url(watched, "b"), url(watched, "c")]
    assert page.value("document.querySelectorAll('.node button').length") == 0, "it is read-only without a login"
    page.show(f"{links[0]}#/clients")
    page.wait_for("document.querySelector('#lists-hidden').checkVisibility()")
    assert page.value("document.querySelector('#lists-shown').hidden")


SPY_ON_PLOTS = """
    window.plotted = new Map();
    const original = uPlot;
    uPlot = function (options, data, container) {
        plotted.set(container.id, data);
        return new original(options, data, container);
    };
"""


def test_plots_include_data_from_before_the_page_was_opened(watched: Watched, page: Page) -> None:
    began_ms = watched.get("a", "/status").json["at_ms"] // 10_000 * 10_000 - 500_000
    figures = [[began_ms + 10_000 * step, 7, 0, step * 1.0, [step * 50, 0, 0]] for step in range(45)]
    every = {"a": figures, "b": figures[5:]}
    page.intercept(lambda where: {"nodes": every} if where.endswith("/history") else None)
    page.show(url(watched))
    since = f"plotted since ${{new Date({began_ms}).toLocaleTimeString('en-GB')}}"
    page.wait_for(f"[...document.querySelectorAll('.plot')].every(plot => plot.ariaLabel.endsWith(`{since}`))")
    page.wait_for(f"parseFloat({EVENTS}) >= 0")  # the plot continues from there
    page.value(SPY_ON_PLOTS)
    page.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark"}])  # redraws
    gaps = page.wait_for("window.plotted.get('plot-messages')[1].slice(1).map(value => value === null)")
    assert not any(gaps), "the line has no gap where the page was opened"
    assert watched.get("a", "/history").json["nodes"].keys() == set("abc")


@pytest.mark.parametrize("dark", [False, True])
def test_it_is_readable_on_a_phone_in_light_and_dark_mode(watched: Watched, page: Page, dark: bool) -> None:
    page.show(url(watched), 360, 740, dark=dark)
    page.wait_for(READY)
    page.wait_for("document.querySelectorAll('.plot canvas').length === 4")
    assert page.value("document.documentElement.scrollWidth") == 360, "nothing is wider than the screen"
    assert page.value("getComputedStyle(document.body).backgroundColor") == (
        "rgb(13, 15, 23)" if dark else "rgb(244, 245, 249)"
    )
    assert page.value(CONTRAST) == []


def test_it_supports_screen_readers(watched: Watched, page: Page) -> None:
    page.show(url(watched))
    page.wait_for(READY)
    page.wait_for("document.querySelectorAll('.plot canvas').length === 4")
    assert page.value("document.documentElement.lang") == "en"
    assert page.value("document.querySelectorAll('h1').length") == 1
    assert page.value("document.querySelector('#verdict').ariaLive") == "polite"
    assert page.value(
        "[...document.querySelectorAll('.plot')].every(plot => plot.role === 'img' && plot.ariaLabel.length > 5)"
    )
    assert page.value("[...document.querySelectorAll('main table:not(.u-legend) th')].every(cell => cell.scope)")
    named = "part.ariaLabel || document.getElementById(part.getAttribute('aria-labelledby'))"
    assert page.value(f"[...document.querySelectorAll('section')].every(part => {named})")


def test_names_and_reasons_are_never_rendered_as_markup(watched: Watched, page: Page) -> None:
    real = watched.get("a", "/status").json

    def hostile(where: str) -> dict[str, Any] | None:
        if not where.endswith("/status"):
            return None
        nodes = [
            {
                **node,
                "name": f"{HOSTILE}{number}",
                "stage": HOSTILE,
                "role": HOSTILE,
                "version": HOSTILE,
                "ready": False,
                "reasons": [HOSTILE],
                "page": "javascript:document.title='owned'",
                "links": {HOSTILE: {"up": True, "queue_bytes": 5, "behind": True, "round_trip_s": 0.1}},
                "slow": {"clients": 2, "bytes": 5000, "largest_bytes": [3000]},
                "events": [
                    {"at_ms": 1, "kind": "leader", "name": HOSTILE, "term": HOSTILE},
                    {"at_ms": 2, "kind": HOSTILE},
                ],
            }
            for number, node in enumerate(real["nodes"])
        ]
        return {
            **real,
            "cluster": HOSTILE,
            "node": HOSTILE,
            "leader": HOSTILE,
            "voters": [HOSTILE],
            "missing": [HOSTILE],
            "undecided": HOSTILE,
            "problems": [{"node": HOSTILE, "message": f"{HOSTILE} `{HOSTILE}`"}],
            "dead": [{"name": HOSTILE, "died_ms": 1}],
            "nodes": nodes,
        }

    page.intercept(hostile)
    page.show(url(watched))
    page.wait_for("document.querySelectorAll('.node').length >= 3")
    page.wait_for("document.querySelector('#slow table') !== null")
    assert page.value("document.querySelectorAll('main img, main script, .banner img, .node a').length") == 0
    assert page.value("document.querySelector('#problems code').innerText") == HOSTILE, "backticks mark code"
    assert "owned" not in page.value("document.title.replace(/<.*>/, '')")
    assert "onerror" in page.value("document.querySelector('#nodes').innerText"), "it is shown as it is"


def test_the_card_of_a_slow_node_names_the_cause_even_without_its_answer(watched: Watched, page: Page) -> None:
    slow = [{"node": "b", "cause": "cpu", "delay_s": 0.2}, {"node": "d", "cause": "link", "delay_s": 1.2}]
    status = {**watched.get("a", "/status").json, "missing": ["d"], "slow_nodes": slow}
    status["slow_data_links"] = {"node": "d", "ends": ["a", "d"], "delay_s": 3.0}
    page.intercept(lambda where: status if where.endswith("/status") else None)
    page.show(url(watched))
    page.wait_for("document.querySelectorAll('.node').length === 4")
    badges = "[...document.querySelectorAll('.node .badge.warn')]"
    shown = page.value(f"{badges}.map(each => [each.closest('.node').dataset.node, each.innerText])")
    assert shown == [["b", "slow CPU"], ["d", "slow link"], ["d", "slow data link"]]


def test_it_reports_a_failed_refresh_and_recovers(watched: Watched, page: Page) -> None:
    page.show(url(watched))
    page.wait_for(READY)
    gone = [True]
    page.intercept(lambda where: {} if gone and where.endswith("/status") else None)
    page.wait_for("!document.querySelector('#banner').hidden")
    assert "has not responded" in page.value("document.querySelector('#banner').innerText")
    assert len(cards(page)) == 3, "what was known is still there"
    gone.clear()
    page.wait_for(f"document.querySelector('#banner').hidden && {READY}")
    page.value("1")
    assert all(complaint.endswith("/status)") for complaint in page.complaints), page.complaints
    page.complaints.clear()
