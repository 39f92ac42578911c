"""Run the programs of the guide to devices through a cut line, a lost acknowledgement, and kills of all three sides."""

from __future__ import annotations

import asyncio
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.chaos.proxy import FAIR, End, Line, Proxy, Send, Weather
from tests.integration.programs import running, says
from tests.support.commands import LIMIT_S, commands
from tests.support.manual import commands_of, files_of
from tests.support.nodes import NodeProcess, eventually, free_ports
from tests.support.releases import ROOT
from wampha_client.asyncio import Client

PAGE: Final = "docs/build/devices.md"
# Keep the time of each reading that the device has ever taken.
WITNESS: Final = """
CREATE TABLE readings (key, time, value);
CREATE TABLE taken (time);
CREATE TRIGGER witness AFTER INSERT ON readings BEGIN INSERT INTO taken VALUES (new.time); END;
"""


class DeafLine(Line):
    """A line that can lose everything from the router, including its close."""

    is_deaf = False

    async def forward(self, source: End, send: Send) -> None:
        async def send_unless_lost(data: bytes) -> None:
            if not (source.is_server and self.is_deaf):
                await send(data)

        await super().forward(source, send_unless_lost)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    settings = yaml.safe_load(files_of(PAGE)["config.yaml"])
    settings["listeners"][0]["endpoint"] = f"tcp:{port}:interface=127.0.0.1"
    node = NodeProcess(tmp_path, "node", port, settings)
    try:
        node.launch().wait_for_log("serves")
        yield node
        node.check_log()
    finally:
        node.end()


@contextmanager
def program(name: str, port: int, folder: Path) -> Iterator[Path]:
    """Run one of the page's files at ten times its pace, yield the file with its output, and then kill it."""
    folder.mkdir(exist_ok=True)
    code = files_of(PAGE)[name].replace("8080", str(port)).replace("sleep(1)", "sleep(0.1)")
    (folder / name).write_text(code)
    if not (folder / "wampha_client").exists():
        (folder / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
    with running([sys.executable, name], folder) as said:
        yield said


def times(file: Path, table: str = "readings") -> list[float]:
    with closing(sqlite3.connect(file)) as database:
        return [time for (time,) in database.execute(f"SELECT time FROM {table} ORDER BY rowid")]


def shows(said: Path, expected: str) -> None:
    def statuses() -> str:
        return " ".join(line.split()[1] for line in said.read_text().splitlines() if line.startswith("status.pump1"))

    eventually(lambda: statuses() == expected, LIMIT_S, expected, said.read_text)


def test_the_status_is_true_and_commands_reach_the_restarted_device(node: NodeProcess, tmp_path: Path) -> None:
    (calling,) = commands_of(PAGE, "call")
    with (
        Proxy() as proxy,
        program("office.py", node.port, tmp_path / "office") as office,
        commands(tmp_path, WAMPHA_URL=node.url) as run,
    ):
        line = proxy.before(node.port, FAIR)
        with program("device.py", line.port, tmp_path / "old"):
            shows(office, "online")
            line.hang_up()
            shows(office, "online offline online")
            line.weather = Weather(swallows=True)  # so the router keeps this session
            with program("device.py", node.port, tmp_path / "new"):
                shows(office, "online offline online online")
                assert "the valve is open" in run(*calling.split()).out
                line.weather = Weather(refuses=True)
                line.hang_up()
                shows(office, "online offline online online offline online")
        shows(office, "online offline online online offline online offline")
        assert "wamp.error.no_such_procedure" in run(*calling.split()).err


def test_each_reading_is_stored_once_and_in_order(node: NodeProcess, tmp_path: Path) -> None:
    outbox = tmp_path / "device/outbox.db"
    stored = tmp_path / "office/office.db"
    outbox.parent.mkdir()
    with closing(sqlite3.connect(outbox)) as database:
        database.executescript(WITNESS)

    def wait_for_more(table: str) -> None:
        count = len(times(outbox, table)) + 5
        eventually(lambda: len(times(outbox, table)) >= count, LIMIT_S, "further readings")

    def wait_for_the_backend() -> None:
        taken = times(outbox, "taken")
        eventually(lambda: taken[-1] in times(stored), LIMIT_S, "the last reading")
        assert times(stored)[: len(taken)] == taken

    async def publish_nonsense() -> None:
        async with Client([node.url], realm="plant", authid="pump1", ticket="demo") as client:
            await client.publish("readings.pump1", {"time": "now"}, [])

    with Proxy() as proxy:
        line = proxy.run(DeafLine(node.port))
        with program("device.py", line.port, outbox.parent):
            wait_for_more("taken")
            eventually(lambda: times(outbox, "taken")[0] not in times(outbox), LIMIT_S, "an upload")
            with program("office.py", node.port, stored.parent) as office:  # it starts after the first readings
                shows(office, "online")
                wait_for_the_backend()
                line.is_deaf = True
                wait_for_more("readings")
                eventually(lambda: set(times(outbox)) & set(times(stored)), LIMIT_S, "a lost acknowledgement")
    asyncio.run(publish_nonsense())
    node.kill()
    with program("device.py", node.port, outbox.parent):
        wait_for_more("readings")
        node.launch()
        with program("office.py", node.port, stored.parent) as office:
            says(office, "not a reading")
            wait_for_the_backend()
            assert "events_missed" not in office.read_text()
