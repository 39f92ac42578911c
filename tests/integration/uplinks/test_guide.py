"""Follow the manual's page on sites, and type the commands of the example with two ships."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from paho.mqtt import client as paho
from paho.mqtt import subscribe

from tests.support.commands import LIMIT_S, Command, Commands, commands
from tests.support.manual import commands_of, files_of
from tests.support.nodes import eventually
from tests.support.ports import free_ports
from tests.support.releases import ROOT

pytestmark = pytest.mark.integration

PAGE: Final = "docs/operate/sites.md"
PORTS: Final = ("8080", "8081", "8443", "9180", "9181")
UP: Final = "ship1 +realm1 +up"
REFUSED: Final = "ship1 +realm1 +refused"


class Reader:
    """The page's files in a directory, and its commands. The ports differ, and the hub also accepts MQTT."""

    def __init__(self, folder: Path, wampha: Commands, ports: dict[str, int]) -> None:
        self._folder: Final = folder
        self._wampha: Final = wampha
        self._ports: Final = ports
        files = files_of(PAGE)
        files["hub.yaml"] += 'monitoring: {endpoint: "tcp:9180:interface=127.0.0.1"}\n'
        for name, text in files.items():
            (folder / name).write_text(self._with_free_ports(text))
        self.edit("hub.yaml", r"auth: \{anonymous", r"protocols: [websocket, mqtt]\n    \g<0>")

    def _with_free_ports(self, text: str) -> str:
        text = text.replace("tcp:8443\n", "tcp:8443:interface=127.0.0.1\n")
        return re.sub("|".join(PORTS), lambda port: str(self._ports[port[0]]), text)

    def command(self, name: str, index: int = 0) -> list[str]:
        words = shlex.split(self._with_free_ports(commands_of(PAGE, name)[index]))
        return [str(self._folder / word) if word.endswith(("/", ".yaml", ".key", ".pub")) else word for word in words]

    def run(self, name: str, index: int = 0) -> str:
        """Run a command that must succeed, and return its output."""
        done = self._wampha(*self.command(name, index))
        assert done.code == 0, done.out + done.err
        return done.out

    def start(self, name: str, index: int = 0) -> Command:
        return self._wampha.start(*self.command(name, index))

    def wait_for(self, name: str, pattern: str) -> None:
        """Repeat a command until its output matches."""

        def output() -> str:
            return self._wampha(*self.command(name)).out

        eventually(lambda: re.search(pattern, output()), LIMIT_S, pattern, output)

    def create_key_pair(self, index: int) -> None:
        *words, redirection, public_key = self.command("keygen", index)
        assert redirection == ">"
        Path(public_key).write_text(self._wampha(*words).out)

    def edit(self, name: str, pattern: str, replacement: str) -> None:
        file = self._folder / name
        text, count = re.subn(pattern, replacement, file.read_text())
        assert count == 1
        file.write_text(text)

    def reload(self, name: str) -> None:
        done = self._wampha("reload", "--strict", "-c", str(self._folder / name))
        assert done.code == 0, done.out + done.err

    def stored_at_hub(self) -> str:
        return self._wampha("stored", "-c", str(self._folder / "hub.yaml")).out

    def state_by_mqtt(self) -> tuple[str, bytes]:
        """Return the first message that a new MQTT subscriber at the hub gets."""
        (topic_filter,) = re.findall(r"`(wampha/uplink/.*?)`", (ROOT / PAGE).read_text())
        message = subscribe.simple(topic_filter, hostname="127.0.0.1", port=self._ports["8080"])
        assert isinstance(message, paho.MQTTMessage)
        return message.topic, message.payload


@pytest.fixture
def page(tmp_path: Path) -> Iterator[Reader]:
    ports = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
    with commands(tmp_path, WAMPHA_URL=f"ws://127.0.0.1:{ports['8080']}/ws") as wampha:
        reader = Reader(tmp_path, wampha, ports)
        reader.run("certs")
        reader.create_key_pair(0)
        yield reader


def link(page: Reader) -> tuple[Command, Command]:
    """Start the hub and the site, and return them once the uplink is up."""
    hub = page.start("run", 0)
    ship = page.start("run", 1)
    page.wait_for("status", UP)
    page.wait_for("sites", r"ship1 +realm1 +site +cryptosign")
    return hub, ship


def test_a_reader_links_a_site(page: Reader) -> None:
    hub, ship = link(page)
    page.start("register")
    page.wait_for("call", "hello")

    hub.end()
    page.run("pub")
    hub = page.start("run", 2)
    page.wait_for("stored", r"diary\. +prefix +realm1 +history +1 ")
    ship.end()
    hub.end()


def test_applications_notice_a_dead_site(page: Reader) -> None:
    hub, ship = link(page)
    watcher = page.start("sub")
    watcher.wait_for('"up"')
    assert page.state_by_mqtt() == ("wampha/uplink/ship1/state", b"up")

    ship.kill()
    watcher.wait_for('"down"')
    assert page.state_by_mqtt() == ("wampha/uplink/ship1/state", b"down")
    hub.end()


def test_events_cross_after_each_step_of_a_rotation(page: Reader) -> None:
    hub, ship = link(page)
    page.create_key_pair(1)
    steps = re.findall(r"(?m)^\d\. .*?`(authorized_keys|private_key): (.*?)`", (ROOT / PAGE).read_text())
    assert len(steps) == 3
    for number, (setting, value) in enumerate(steps, 1):
        if setting == "private_key":
            page.edit("ship.yaml", "private_key: .*", f"private_key: {value}")
            page.reload("ship.yaml")
        else:
            page.edit("hub.yaml", r"authorized_keys: \[.*\]", f"authorized_keys: {value}")
            page.reload("hub.yaml")
        page.wait_for("status", UP)
        page.run("pub")
        page.wait_for("stored", rf"history +{number} ")

    page.edit("ship.yaml", "ship1-new.key", "ship1.key")
    page.reload("ship.yaml")
    page.wait_for("status", REFUSED)
    ship.end()
    hub.end()


def test_a_removed_site_is_refused_and_leaves_no_topic(page: Reader) -> None:
    page.create_key_pair(1)
    other_site = "ship2: {authorized_keys: [{file: ship1-new.pub}], role: site}"
    page.edit("hub.yaml", "( +)ship1: .*", rf"\g<0>\n\1{other_site}")
    hub, ship = link(page)
    page.run("pub")
    page.wait_for("stored", "history +1 ")
    assert "wampha.uplink.ship1." in page.stored_at_hub()

    page.edit("hub.yaml", "ship1: .*", "")
    page.run("reload")
    page.run("stored", 1)
    page.wait_for("status", REFUSED)
    assert "wampha.uplink.ship1." not in page.stored_at_hub()
    assert "ship1" not in page.run("sites")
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
