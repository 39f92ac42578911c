"""Follow the manual's page on sites, and type the commands of the example with two ships."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.support.commands import LIMIT_S, commands
from tests.support.manual import commands_of, files_of
from tests.support.nodes import eventually
from tests.support.ports import free_ports
from tests.support.releases import ROOT

pytestmark = pytest.mark.integration

PAGE: Final = "docs/operate/sites.md"
PORTS: Final = ("8080", "8081", "8443", "9180", "9181")


class Reader:
    """The page's files in a directory, and its commands. Only the ports differ."""

    def __init__(self, folder: Path) -> None:
        self.ports: Final = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
        self._folder: Final = folder
        files = files_of(PAGE)
        files["hub.yaml"] += 'monitoring: {endpoint: "tcp:9180:interface=127.0.0.1"}\n'
        for name, text in files.items():
            (folder / name).write_text(self._with_free_ports(text))

    def _with_free_ports(self, text: str) -> str:
        text = text.replace("tcp:8443\n", "tcp:8443:interface=127.0.0.1\n")
        return re.sub("|".join(PORTS), lambda port: str(self.ports[port[0]]), text)

    def command(self, name: str, index: int = 0) -> list[str]:
        words = shlex.split(self._with_free_ports(commands_of(PAGE, name)[index]))
        return [str(self._folder / word) if word.endswith(("/", ".yaml", ".ticket")) else word for word in words]


def test_a_reader_links_a_site(tmp_path: Path) -> None:
    page = Reader(tmp_path)
    with commands(tmp_path, WAMPHA_URL=f"ws://127.0.0.1:{page.ports['8080']}/ws") as wampha:

        def wait_for(name: str, pattern: str) -> None:
            eventually(lambda: re.search(pattern, wampha(*page.command(name)).out), LIMIT_S, pattern, lambda: ship.out)

        assert wampha(*page.command("certs")).code == wampha(*page.command("keygen")).code == 0
        hub = wampha.start(*page.command("run", 0))
        ship = wampha.start(*page.command("run", 1))
        wait_for("status", r"ship1 +realm1 +up")
        wait_for("sites", r"ship1 +realm1 +site +ticket")

        wampha.start(*page.command("register"))
        wait_for("call", "hello")

        hub.end()
        assert wampha(*page.command("pub")).code == 0
        hub = wampha.start(*page.command("run", 2))
        wait_for("stored", r"diary\. +prefix +realm1 +history +1 ")
        ship.end()
        hub.end()


def test_the_example_delivers_what_a_cut_line_has_delayed(tmp_path: Path) -> None:
    output = tmp_path / "output"
    command = [sys.executable, "-m", "examples.sites.run"]
    with output.open("w") as file:
        example = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=file, stderr=file, bufsize=0)

    def after(typed: str, answer: str) -> None:
        seen = output.read_text().count(answer)
        assert example.stdin is not None
        example.stdin.write(f"{typed}\n".encode())
        wait_for(answer, seen + 1)

    def wait_for(text: str, count: int = 1) -> None:
        eventually(lambda: output.read_text().count(text) >= count, LIMIT_S, text, output.read_text)

    def entries(ship: str) -> list[int]:
        return [int(each) for each in re.findall(rf"office got log\.{ship}\.entry (\d+)", output.read_text())]

    with example:
        try:
            wait_for("office got log.ship2.entry 1")
            after("call ship1", "office called ship1: 12 knots")
            after("cut ship1", "the line of ship1 is down")
            after("order ship1", "office sent order 1 to ship1")
            before = entries("ship1")
            after("call ship1", "office cannot call ship1")
            after("call ship2", "office called ship2")
            assert entries("ship1") == before and "got order" not in output.read_text()
            after("mend ship1", "ship1 got order 1")
            wait_for(f"office got log.ship1.entry {len(before) + 1}\n")
        finally:
            os.kill(example.pid, signal.SIGINT)
        assert example.wait(LIMIT_S) == 0
    assert entries("ship1") == list(range(1, len(entries("ship1")) + 1))
    assert "Traceback" not in output.read_text()
