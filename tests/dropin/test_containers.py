"""Containers of Crossbar.io whose classes connect and log in by themselves, as any client does."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner
from cryptography.hazmat.primitives import hashes

from tests.dropin import projects
from tests.dropin.projects import EVERYTHING, OPEN, Project, tcp
from tests.dropin.running import running
from tests.support.nodes import START_S, error_lines, eventually
from tests.support.ports import free_ports
from wampha.cli import main
from wampha.cli.configure.certs import CA, Authority, write

pytestmark = pytest.mark.integration

CREW: Final = '''
from autobahn.twisted.wamp import ApplicationSession


class Pilot(ApplicationSession):
    """Has a ticket."""

    def onConnect(self):
        self.join(self.config.realm, ["ticket"], "pilot")

    def onChallenge(self, challenge):
        return self.config.extra["ticket"]

    async def onJoin(self, details):
        await self.register(lambda: [details.authid, details.authrole, details.authmethod], "org.tide.pilot")


class Captain(Pilot):
    """Has a certificate."""

    def onConnect(self):
        self.join(self.config.realm, ["tls"])

    async def onJoin(self, details):
        await self.register(lambda: [details.authid, details.authrole, details.authmethod], "org.tide.captain")
'''
ROLE: Final = {"name": "crew", "permissions": [{"uri": "org.tide.", "match": "prefix", "allow": EVERYTHING}]}
HERE: Final = "127.0.0.1"


def container(name: str, endpoint: Any, url: str, **extra: str) -> dict[str, Any]:
    transport = {"type": "websocket", "endpoint": {"type": "tcp", "host": HERE, **endpoint}, "url": url}
    component = {"type": "class", "classname": f"crew.{name}", "realm": "realm1", "transport": transport}
    return {"type": "container", "options": {"pythonpath": [".."]}, "components": [{**component, "extra": extra}]}


def project(ticket: str, *more: Any, transports: Any = ()) -> Project:
    tickets = {"type": "static", "principals": {"pilot": {"ticket": "ebb", "role": "crew"}}}
    auth = {"anonymous": {"type": "static", "role": "anonymous"}, "ticket": tickets}
    plain = {"type": "websocket", "endpoint": tcp(), "auth": auth}
    pilot = container("Pilot", {"port": "PORT"}, f"ws://{HERE}:PORT", ticket=ticket)
    return Project(projects.node(plain, *transports, roles=[OPEN, ROLE], more=[pilot, *more]), {"crew.py": CREW})


def test_classes_log_in_by_themselves(tmp_path: Path) -> None:
    authority, (port,) = Authority.new(1), free_ports(1)
    write(tmp_path, CA, authority.key, authority.certificate)
    prints = {}
    for name in ("router", "captain"):
        key, certificate = authority.sign(name, [HERE, "localhost"], 1)
        write(tmp_path, name, key, certificate)
        prints[name] = certificate.fingerprint(hashes.SHA256()).hex(":").upper()
    tls = {
        name: {"certificate": f"../{name}.pem", "key": f"../{name}.key", "ca_certificates": [f"../{CA}.pem"]}
        for name in prints
    }
    captains = {"captain": {"certificate-sha256": prints["captain"], "role": "crew"}}
    safe = {
        "type": "websocket",
        "endpoint": {"type": "tcp", "port": port, "tls": tls["router"]},
        "auth": {"tls": {"type": "static", "principals": captains}},
    }
    captain = container(
        "Captain", {"port": port, "tls": {"hostname": "router", **tls["captain"]}}, f"wss://localhost:{port}"
    )
    with running(tmp_path, project("ebb", captain, transports=[safe])) as node, node.client() as client:
        assert client.role == "anonymous"
        assert node.answer(client, "org.tide.pilot") == ["pilot", "crew", "ticket"]
        assert node.answer(client, "org.tide.captain") == ["captain", "crew", "tls"]
    assert error_lines(node.log()) == []


def test_a_node_with_only_programs_connects_to_another_router(tmp_path: Path) -> None:
    for name in ("harbour", "ship"):
        (tmp_path / name).mkdir()
    with running(tmp_path / "harbour", project("flow")) as harbour:
        pilot = container("Pilot", {"port": harbour.port}, f"ws://{HERE}:{harbour.port}", ticket="ebb")
        alone = Project({"version": 2, "workers": [pilot]}, {"crew.py": CREW})
        with harbour.client() as client, running(tmp_path / "ship", alone) as ship:  # the harbour listens first
            assert harbour.answer(client, "org.tide.pilot") == ["pilot", "crew", "ticket"]
        assert error_lines(ship.log()) == []


TALKING: Final = """
from autobahn.twisted.wamp import ApplicationSession


class Asks(ApplicationSession):
    async def onJoin(self, details):
        print("the answer is", await self.call("org.tide.height"))  # else it is started again


class Knows(ApplicationSession):
    async def onJoin(self, details):
        await self.register(lambda: 42, "org.tide.height")
"""


def test_components_of_a_router_without_transports_talk_to_each_other(tmp_path: Path) -> None:
    components = [
        {"type": "class", "classname": f"talking.{name}", "realm": "realm1", "role": "anonymous"}
        for name in ("Asks", "Knows")
    ]
    options = {"pythonpath": [".."]}
    alone = Project(projects.node(components=components, options=options), {"talking.py": TALKING})
    with running(tmp_path, alone) as node:
        eventually(lambda: "the answer is 42" in node.log(), START_S, "an answer", node.log)
        again = CliRunner().invoke(main, ["start", "--cbdir", str(node.folder / ".crossbar")])
        assert again.exit_code == 1 and f"process {node.process.pid} already runs " in again.stderr


def test_a_rejected_class_retries(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    lost = container("Pilot", {"port": port}, f"ws://{HERE}:{port}", ticket="ebb")
    misled = container(
        "Pilot", {"port": "PORT", "tls": {"hostname": "localhost"}}, "wss://localhost:PORT", ticket="ebb"
    )
    with running(tmp_path, project("flow", lost, misled)) as node:
        for sentence in (
            "Pilot: left its realm, wamp.error.not_authorized: ",
            f"Pilot-2: cannot connect to ws://{HERE}:{port}: Connection was refused",
            f"Pilot-3: the connection to wss://localhost:{node.port} closed before a session was opened",
        ):
            eventually(lambda sentence=sentence: node.log().count(sentence) > 1, START_S, sentence, node.log)
