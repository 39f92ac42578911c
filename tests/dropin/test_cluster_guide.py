"""Follow docs/migrate/crossbar.md from a Crossbar.io directory to three nodes behind HAProxy, on one machine.

The commands, blocks and edits come from the page. Only the ports differ, and the nodes tolerate a busy machine.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.proxies import program
from tests.support import warm
from tests.support.commands import LIMIT_S, environment
from tests.support.manual import blocks
from tests.support.nodes import eventually
from tests.support.ports import free_ports
from tests.support.releases import ROOT
from wampha_client.blocking import Client

GUIDE: Final = "docs/migrate/crossbar.md"
AUTHENTICATOR: Final = """
import os
from autobahn.twisted.wamp import ApplicationSession
IMPORT

class Authenticator(ApplicationSession):
    def onJoin(self, details):
        def authenticate(realm, authid, details):
            return {"role": "user", "authid": f"{authid}-{os.getpid()}"}

        REGISTER
"""
CLIENT: Final = """
import sys
from autobahn.twisted.component import run
IMPORT

transport = {"url": sys.argv[1], "max_retries": -1, "max_retry_delay": 1}
login = {"ticket": {"authid": "ann", "ticket": "x"}}
component = Component(transports=[transport], realm="realm1", authentication=login)

@component.on_join
async def joined(session, details):
    await session.register(lambda: details.session, "com.example.session")
    print("joined", details.session, file=sys.__stdout__, flush=True)

component.on("disconnect", lambda *_, **__: print("disconnected", file=sys.__stdout__, flush=True))
run([component], log_level="warn")
"""
ALLOW: Final = dict.fromkeys(("call", "register"), True)
USERS_URIS: Final = ("com.example.session", "wamp.session.*")
ROUTER: Final = {
    "type": "router",
    "options": {"pythonpath": [".."]},
    "realms": [
        {
            "name": "realm1",
            "roles": [
                {"name": "auth", "permissions": [{"uri": "com.example.authenticate", "allow": {"register": True}}]},
                {"name": "user", "permissions": [{"uri": each, "allow": ALLOW} for each in USERS_URIS]},
            ],
        }
    ],
    "transports": [
        {
            "type": "web",
            "endpoint": {"type": "tcp", "port": 8080},
            "paths": {
                "/": {"type": "static", "directory": "../web"},
                "ws": {
                    "type": "websocket",
                    "auth": {"ticket": {"type": "dynamic", "authenticator": "com.example.authenticate"}},
                },
            },
        }
    ],
    "components": [{"type": "class", "classname": "auth.Authenticator", "realm": "realm1", "role": "auth"}],
}


class Page:
    """The guide, with the addresses of its section on one machine, and with free ports."""

    def __init__(self) -> None:
        ports = dict(zip(("8071", "8080", "9180"), map(str, free_ports(3)), strict=True))
        text = (ROOT / GUIDE).read_text().replace("10.1.0.", "127.0.0.")
        self._text: Final = re.sub("|".join(ports), lambda found: ports[found[0]], text)
        self.port: Final = ports["8080"]

    def section(self, start: str) -> str:
        return self._text.split(f"\n### {start}")[1].partition("\n### ")[0]

    def blocks(self, step: int, language: str) -> list[str]:
        found = re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", self.section(f"{step}. "))
        return [code for each, code in found if each == language]

    def commands(self, step: int) -> list[str]:
        return re.findall(r"(?m)^\$ (.*)$", self.section(f"{step}. "))

    def one_machine(self, start: str) -> str:
        """Return the replacement that starts with `start`, from the section on one machine."""
        (code,) = (each for each in self.section("Try it on one").split("`")[1::2] if each.startswith(start))
        return code


class Machine:
    """A directory and the variables of its shell."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder: Final = folder
        self.variables: Final[dict[str, str]] = {}
        self.node: warm.Fork | None = None
        self._stack: Final = stack

    def type(self, line: str) -> str:
        """Run a command until it succeeds, and return its output. A node keeps running."""
        name, *words = shlex.split(line)
        if name == "export":
            self.variables.update(word.split("=") for word in words)
            return ""
        assert name == "wampha"
        output = (self.folder / "output").read_text
        if words[0] == "run":
            self.node = self._start(words, "node.log")
            return ""
        if words[0] == "status":
            eventually(lambda: self._succeeds(words), LIMIT_S, "a good status", output, poll_s=0.5)
        else:
            assert self._succeeds(words), output()
        return output()

    def _succeeds(self, words: list[str]) -> bool:
        return self._start(words, "output").wait(LIMIT_S) == 0

    def _start(self, words: list[str], output: str) -> warm.Fork:
        with open("/dev/null") as given, (self.folder / output).open("w") as out:
            variables = environment(**self.variables)
            files = {"given": given.fileno(), "out": out.fileno(), "errors": out.fileno()}
            process = warm.wampha(words, self.folder, variables, **files)
        self._stack.callback(process.kill)
        return process


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as made:
        yield made


def start(stack: ExitStack, command: list[str], log: Path) -> None:
    variables = environment(PYTHONPATH=str(ROOT / "clients/python/src"))  # instead of the guide's `pip install`
    with log.open("w") as out:
        process = subprocess.Popen(command, cwd=log.parent, env=variables, stdout=out, stderr=subprocess.STDOUT)
    stack.callback(process.wait)
    stack.callback(process.kill)


def prepare(page: Page, first: Machine) -> None:
    """Write the application, and follow steps 1 to 3."""
    folder = first.folder
    for name in (".crossbar", "web"):
        (folder / name).mkdir(parents=True)
    (folder / ".crossbar/config.json").write_text(json.dumps({"version": 2, "workers": [ROUTER]}))
    for line in page.commands(1):
        first.type(line)

    block, listener = page.blocks(2, "yaml")
    (added,) = (line for line in listener.splitlines() if "#" in line)
    text = (folder / "config.yaml").read_text()
    text = text.replace("- endpoint: tcp:8080\n", f"- endpoint: {page.one_machine('{env')}\n{added}\n")
    text = text.replace("  run: one\n", "")
    (folder / "config.yaml").write_text(text + block.replace("\ncluster:\n", "\ncluster:\n  election_timeout_s: 2\n"))

    (code,) = page.blocks(3, "python")
    importing, registering = filter(None, code.splitlines())
    (folder / "auth.py").write_text(AUTHENTICATOR.replace("IMPORT", importing).replace("REGISTER", registering))


def start_nodes(page: Page, first: Machine, stack: ExitStack) -> list[Machine]:
    export, check, run, status = page.commands(4)
    machines = [Machine(first.folder.with_name(str(number)), stack) for number in range(3)]
    for number, machine in enumerate(machines):
        shutil.copytree(first.folder, machine.folder)
        machine.type(export.replace("node-0", f"node-{number}").replace(".10", f".1{number}"))
        note, summary = machine.type(check).splitlines()
        assert "busy_timeout_s" in note, "the guide announces only this note"
        assert f"voter {number + 1} of 3" in summary
        machine.type(run)
    assert "All is well" in machines[0].type(status)
    return machines


def authenticators(machines: list[Machine]) -> list[str]:
    """Wait until each node's authenticator has joined. Return their process ids."""
    logs = [machine.folder / "node.log" for machine in machines]
    eventually(lambda: all("joined realm1" in log.read_text() for log in logs), LIMIT_S, "three authenticators")
    return [re.findall(r"Authenticator was started, pid (\d+)", log.read_text())[-1] for log in logs]


def test_a_restart_disconnects_no_client_and_a_crash_leaves_an_authenticator(
    tmp_path_factory: pytest.TempPathFactory, stack: ExitStack
) -> None:
    haproxy = program("haproxy")
    page = Page()
    folder = tmp_path_factory.mktemp("guide")  # short enough for the admin sockets
    first = Machine(folder / "app", stack)
    prepare(page, first)
    machines = start_nodes(page, first, stack)

    (text,) = page.blocks(5, "")
    (folder / "haproxy.cfg").write_text(text.replace(page.one_machine("bind :"), page.one_machine("bind 127")))
    (line,) = page.commands(5)
    start(stack, [haproxy, *line.split()[1:]], folder / "haproxy.log")
    (url,) = re.findall(r"`(ws://.*?)`", page.section("5. "))

    (importing,) = page.blocks(6, "python")
    (folder / "client.py").write_text(CLIENT.replace("IMPORT", importing))
    printed = folder / "client.log"
    start(stack, [sys.executable, "client.py", url], printed)
    eventually(lambda: "joined" in printed.read_text(), LIMIT_S, "the client joins", printed.read_text)
    (session,) = re.findall(r"joined (\d+)", printed.read_text())

    for machine in machines:
        for line in page.commands(7):
            machine.type(line)
        pids = authenticators(machines)
    login: dict[str, Any] = {"realm": "realm1", "authid": "bob", "ticket": "x", "proxy": False}
    with Client([url], **login) as client:
        assert client.call("com.example.session") == int(session)
    assert re.findall(r"(?m)^(?:joined|disconnected).*", printed.read_text()) == [f"joined {session}"]

    assert machines[0].node is not None
    machines[0].node.kill()
    with Client([url], **login) as client:
        authids = [client.call("wamp.session.get", each)["authid"] for each in client.call("wamp.session.list")]
    assert any(f"bob-{pid}" in authids for pid in pids[1:]), "no instance had to start for this login"


def test_the_guide_has_the_file_of_the_page_on_load_balancers() -> None:
    pages = [(ROOT / page).read_text() for page in (GUIDE, "docs/operate/load-balancers.md")]
    ours, theirs = (re.findall(r"(?ms)^```\n(defaults\n.*?)^```$", text) for text in pages)
    assert ours == theirs != []


def test_the_guide_has_the_line_of_the_page_on_autobahn() -> None:
    assert blocks(GUIDE, "javascript") == blocks("docs/build/autobahn.md", "javascript")[:1]
