"""The client packages catch up over a very slow link that keeps breaking."""

from __future__ import annotations

import shutil
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.chaos.followers import AUTH, LIBRARIES, Followers
from tests.chaos.proxy import Proxy, Weather
from tests.integration.packages.web import site
from tests.support.browser import browser
from tests.support.nodes import START_S, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.long("make test-slow-link")

LIMIT_S: Final = 1800
PAGE: Final = """<script type="module">
import { Client } from "./wampha-client.js";
const client = new Client({ urls: ["URL"], realm: "realm1" }), got = [];
await client.subscribe("board", ({ args }) => got.push(args[1]), { onMissed: () => got.push("missed") }).ready();
window.got = got;
</script>"""


@pytest.mark.parametrize(("events", "lifetime_s"), [(2000, 30), (70, 15)], ids=["full", "small"])
def test_all_missed_events_arrive_once_and_in_order(tmp_path: Path, events: int, lifetime_s: float) -> None:
    def numbers() -> list[list[object]]:
        feeds = [followers.records(f"{name}@board")[1:] for name in followers.names]
        return [*([each[3] if each[0] == "event" else each[0] for each in feed] for feed in feeds), page.value("got")]

    (port,) = free_ports(1)
    settings = client_settings(port)
    settings["realms"][0]["history"] = [{"uri": "board", "ordered": True, "limit": events, "bytes_max": 16 << 20}]
    settings["listeners"][0]["auth"] = AUTH
    slow = Weather(delay_s=0.6, bytes_per_s=10_000, breaks_after_s=lifetime_s)
    with ExitStack() as stack:
        node = stack.enter_context(NodeProcess(tmp_path, "node", port, settings).serving())
        proxy = stack.enter_context(Proxy())
        links = {name: proxy.before(port, slow) for name in (*LIBRARIES, "browser")}
        urls = {name: f"ws://127.0.0.1:{link.port}/ws" for name, link in links.items()}
        shutil.copy(Path(__file__).parents[3] / "clients/js/dist/wampha-client.js", tmp_path)
        (tmp_path / "index.html").write_text(PAGE.replace("URL", urls.pop("browser")))
        page = stack.enter_context(stack.enter_context(browser(tmp_path))())
        page.show(stack.enter_context(site(tmp_path)))
        plan = {name: [[url]] for name, url in urls.items()}
        followers = stack.enter_context(Followers(tmp_path / "clients", plan, {"board": "exact"}))
        followers.wait_until_live()
        page.wait_for("Boolean(window.got)", START_S)

        for link in links.values():
            link.weather, link.accepted = Weather(refuses=True), 0
            link.hang_up()
        followers.wait_for("state")
        with node.session() as session:
            for number in range(events):
                session.publish("board", ["test", number, "x" * 2000])
        assert numbers() == [[]] * len(links)
        proxy.set(slow)
        started = time.monotonic()
        eventually(
            lambda: min(map(len, numbers())) >= events,
            LIMIT_S,
            "all arrive",
            lambda: str([*map(len, numbers())]),
            poll_s=events / 200,
        )
        print(
            f"{time.monotonic() - started:.0f} s; connections:",
            {name: each.accepted for name, each in links.items()},
        )
        assert numbers() == [list(range(events))] * len(links)
        assert all(each.accepted > 1 for each in links.values()), "a break interrupts each catch-up"
