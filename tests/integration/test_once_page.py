"""Run the backend of the guide "Process each event once" through kills, beside a second instance, and with a loss."""

from __future__ import annotations

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.integration.programs import running, says
from tests.support.commands import LIMIT_S, commands
from tests.support.manual import commands_of, files_of
from tests.support.nodes import NodeProcess, eventually, free_ports
from tests.support.releases import ROOT
from wampha_client.blocking import Client

PAGE: Final = "docs/build/once.md"
# Stop the backend between an event's effect and its cursor.
STALL: Final = """
database.create_function("stall", 0, lambda: print("stalled") or __import__("time").sleep(600))
database.execute('''CREATE TEMP TRIGGER stall BEFORE INSERT ON cursors
    WHEN EXISTS (SELECT 1 FROM sales WHERE cents = 30) BEGIN SELECT stall(); END''')
"""


@pytest.fixture
def node(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    settings = yaml.safe_load(files_of(PAGE)["config.yaml"])
    settings["listeners"][0]["endpoint"] = f"tcp:{port}:interface=127.0.0.1"
    settings["realms"][0]["history"][0] |= getattr(request, "param", {})
    node = NodeProcess(tmp_path, "node", port, settings)
    try:
        node.launch().wait_for_log("serves")
        yield node
        node.check_log()
    finally:
        node.end()


@contextmanager
def backend(node: NodeProcess, tmp_path: Path, name: str, addition: str = "") -> Iterator[Path]:
    """Run an instance on the shared database, yield the file with its output, and then kill it."""
    folder = tmp_path / name
    folder.mkdir()
    code = files_of(PAGE)["books.py"].replace('os.environ["WAMPHA_URLS"]', repr(node.url))
    code = code.replace('"books.db"', '"../books.db"').replace("asyncio.run(", f"{addition}asyncio.run(")
    (folder / "books.py").write_text(code)
    (folder / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
    with running([sys.executable, "books.py"], folder) as said:
        yield said


def sell(node: NodeProcess, numbers: range) -> None:
    with Client([node.url], realm="realm1", authid="till", ticket="demo") as client:
        for number in numbers:
            client.publish("sales.shop1", f"receipt-{number}", number)


def booked(tmp_path: Path) -> list[int]:
    with closing(sqlite3.connect(tmp_path / "books.db")) as database:
        return [cents for (cents,) in database.execute("SELECT cents FROM sales ORDER BY rowid")]


def wait_until_booked(tmp_path: Path, expected: list[int]) -> None:
    eventually(lambda: booked(tmp_path) == expected, LIMIT_S, "all sales", lambda: str(booked(tmp_path)))


def test_a_repeated_sale_is_booked_once_and_nonsense_is_skipped(node: NodeProcess, tmp_path: Path) -> None:
    first, second = commands_of(PAGE, "pub")
    with backend(node, tmp_path, "only") as said, commands(tmp_path, WAMPHA_URL=node.url) as run:
        run(*first.split())
        run(*first.replace("499", "much").split())
        run(*second.split())
        says(said, "booked: receipt-1\nnot a sale: sales.shop1\nrepeated: receipt-1")
    assert booked(tmp_path) == [499]


def test_a_killed_backend_continues_with_its_unfinished_event(node: NodeProcess, tmp_path: Path) -> None:
    sell(node, range(40))
    with backend(node, tmp_path, "killed", STALL) as said:
        says(said, "stalled")
    assert booked(tmp_path) == list(range(30))
    node.kill()
    node.launch()
    sell(node, range(40, 50))
    with backend(node, tmp_path, "restarted") as said:
        wait_until_booked(tmp_path, list(range(50)))
    assert "repeated" not in said.read_text()
    assert "may be lost" not in said.read_text()


def test_two_instances_book_each_sale_once(node: NodeProcess, tmp_path: Path) -> None:
    sold = list[int]()

    def sell_and_find_a_repetition() -> bool:
        sell(node, range(len(sold), len(sold) + 1))
        sold.append(len(sold))
        return "repeated" in old.read_text() + new.read_text()

    with backend(node, tmp_path, "old") as old, backend(node, tmp_path, "new") as new:
        eventually(sell_and_find_a_repetition, LIMIT_S, "both instances get a sale", new.read_text)
        wait_until_booked(tmp_path, sold)


@pytest.mark.parametrize("node", [{"limit": 10}], indirect=True)
def test_the_backend_reports_a_loss_and_books_the_remaining_sales(node: NodeProcess, tmp_path: Path) -> None:
    sell(node, range(1))
    with backend(node, tmp_path, "first") as said:
        says(said, "booked")
        wait_until_booked(tmp_path, [0])
    sell(node, range(1, 30))
    with backend(node, tmp_path, "late") as said:
        says(said, "may be lost")
        wait_until_booked(tmp_path, [0, *range(20, 30)])
