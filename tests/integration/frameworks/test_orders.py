"""The Django example takes orders while all nodes are down, and a browser then gets each order once."""

from __future__ import annotations

import json
import sqlite3
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import pytest

from tests.support.browser import Page, browser
from tests.support.commands import environment
from tests.support.nodes import eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.long("make test-frameworks")

ROOT: Final = Path(__file__).parents[3]
EXAMPLE: Final = ROOT / "examples/orders"
WAIT_S: Final = 90
PAGE_S: Final = 5  # far below a client's timeout
OUTBOX: Final = "app2"
ROWS: Final = "[...document.querySelectorAll('li')].map((row) => row.textContent).reverse()"
# The page merges events by their order's id, and can load the orders again. This subscriber hides no repetition or gap.
RECORD_EVENTS: Final = """import("./wampha-client.js").then(async ({ Client }) => {
  window.events = [];
  const client = new Client({ urls: JSON.parse(document.getElementById("urls").textContent), realm: "shop" });
  const record = ({ args: [order] }) => events.push([order.dish, order.is_confirmed]);
  await client.subscribe("orders.changed", record, { rewind: 1000 }).ready();
})"""
_HTTP: Final = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Shop:
    """The command of `make orders`, with free ports and temporary data."""

    def __init__(self, directory: Path) -> None:
        (port,) = free_ports(1)
        self.url: Final = f"http://127.0.0.1:{port}/"
        self._database: Final = directory / "db.sqlite3"
        self.process: Final = subprocess.Popen(
            [EXAMPLE / "run.sh", "--json", "--isolated", "--election-timeout", "2"],
            env=environment(SHOP_PORT=str(port), SHOP_DATABASE=str(self._database)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def type(self, command: str) -> None:
        print(command, file=self.process.stdin, flush=True)
        self.await_answer()

    def await_answer(self) -> None:
        assert "error" not in json.loads(self.process.stdout.readline())

    def serves(self) -> bool:
        with suppress(OSError), _HTTP.open(self.url, timeout=WAIT_S):
            return True
        return False

    def count_outbox(self) -> int:
        with closing(sqlite3.connect(self._database)) as database:
            return database.execute("SELECT count(*) FROM shop_outboxmessage").fetchone()[0]

    @contextmanager
    def blocking_writes(self) -> Iterator[None]:
        with closing(sqlite3.connect(self._database)) as database:
            database.execute("BEGIN IMMEDIATE")
            yield


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    shop = Shop(tmp_path)
    with shop.process:
        try:
            shop.await_answer()
            eventually(shop.serves, WAIT_S, "gunicorn serves", poll_s=0.2)
            yield shop
        finally:
            shop.process.terminate()


def order(page: Page, dish: str) -> None:
    page.value(f"form.elements.dish.value = {dish!r}; form.requestSubmit()")
    page.wait_for(f"{ROWS}.at(-1).startsWith('{dish}:')", PAGE_S)


def await_confirmations(page: Page, dishes: list[str]) -> None:
    rows = ",".join(f"{dish}: confirmed" for dish in dishes)
    page.wait_for(f"{ROWS}.join() === {rows!r}", WAIT_S)


def order_for(seconds: float, page: Page) -> list[str]:
    dishes: list[str] = []
    ends_at = time.monotonic() + seconds
    while time.monotonic() < ends_at:
        dishes.append(f"dish {len(dishes)}")
        order(page, dishes[-1])
        time.sleep(1)
    return dishes


@pytest.mark.parametrize("outage_s", [4, 60], ids=["small", "full"])
def test_each_order_of_an_outage_arrives_once(shop: Shop, tmp_path: Path, outage_s: int) -> None:
    with browser(tmp_path) as open_tab, open_tab() as kitchen, open_tab() as customer:
        kitchen.show(shop.url)
        kitchen.wait_for("state.textContent === 'connected'", WAIT_S)
        order(kitchen, "soup")
        await_confirmations(kitchen, ["soup"])
        eventually(lambda: shop.count_outbox() == 0, WAIT_S, "an empty outbox")

        shop.type("kill node1 node2 node3")
        customer.show(shop.url)
        customer.wait_for(f"{ROWS}.length === 1", PAGE_S)
        dishes = ["soup", *order_for(outage_s, customer)]
        assert kitchen.value(ROWS) == ["soup: confirmed"]
        shop.type(f"kill {OUTBOX}")

        with shop.blocking_writes():  # the outbox publishes its oldest message, and cannot delete it
            shop.type("start")
            kitchen.value(RECORD_EVENTS)
            kitchen.wait_for("events.length > 2", WAIT_S)
            shop.type(f"kill {OUTBOX}")
        shop.type("start")

        await_confirmations(kitchen, dishes)
        await_confirmations(customer, dishes)
        kitchen.wait_for(f"events.length >= {2 * len(dishes)}", WAIT_S)
        events = kitchen.value("events")
        assert [dish for dish, is_confirmed in events if not is_confirmed] == dishes
        assert sorted(dish for dish, is_confirmed in events if is_confirmed) == sorted(dishes)
        assert [page.value("error.textContent") for page in (kitchen, customer)] == ["", ""]


def test_the_migrations_are_complete_and_need_no_router() -> None:
    command = [ROOT / ".venv-frameworks/bin/python", EXAMPLE / "manage.py", "makemigrations", "--check"]
    subprocess.run(command, env={"SHOP_DATABASE": ":memory:"}, check=True, timeout=WAIT_S)
