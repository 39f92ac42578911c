"""Run `wampha start` on typical Crossbar.io node directories, and check that their clients still work."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from autobahn.wamp.auth import compute_wcs
from click.testing import CliRunner
from websockets.exceptions import InvalidStatus

from tests.dropin.projects import PAGE, PROJECTS
from tests.dropin.running import ROLES, STOP_S, Client, Node, Refused, running
from tests.support.nodes import START_S, error_lines, eventually
from tests.support.wampclient import connect as connect_raw
from wampha.cli import main

pytestmark = pytest.mark.integration


@pytest.fixture
def node(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Node]:
    """Run the test's project. Check that it logs no error and stops cleanly."""
    node = Node(tmp_path, PROJECTS[request.param])
    try:
        yield node
        node.process.send_signal(signal.SIGTERM)
        node.process.wait(STOP_S)
        assert error_lines(node.log()) == []
    finally:
        node.process.kill()
        node.process.wait(STOP_S)


def project(name: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("node", [name], indirect=True, ids=[name])


@project("a page and its router")
def test_the_page_is_served_beside_the_router(node: Node) -> None:
    with node.client() as client:
        client.subscribe("org.tide.news")
    assert node.http("/") == (200, PAGE)
    assert node.http("/info")[0] == 200
    assert node.http("/none")[0] == 404
    assert node.http("/../.crossbar/config.json")[0] == 400
    said = json.loads((node.folder / ".crossbar" / "node.pid").read_text())
    assert said["pid"] == node.process.pid
    assert CliRunner().invoke(main, ["stop", "--cbdir", str(node.folder / ".crossbar")]).exit_code == 0
    assert not (node.folder / ".crossbar" / "node.pid").exists()


def test_a_node_runs_where_its_pid_file_cannot_be_written(tmp_path: Path) -> None:
    """A directory takes the file's place, because permissions would not stop root."""
    blocked = replace(PROJECTS["a role that may little"], files={".crossbar/node.pid/kept": ""})
    with running(tmp_path, blocked) as node, node.client() as client:
        client.subscribe("org.tide.news")
    assert error_lines(node.log()) == []
    assert (tmp_path / ".crossbar/node.pid/kept").exists()


@project("a port from the environment")
def test_the_port_comes_from_the_environment(node: Node) -> None:
    with node.client() as client:
        assert client.role == "anonymous"


@project("websocket at any path, in the oldest form")
def test_websocket_is_at_any_path(node: Node) -> None:
    for path in ("/", "/ws", "/any/other?x=1"):
        with node.client(path) as client:
            client.subscribe("org.tide.news")


@project("everything on one port, in YAML")
def test_pages_websocket_and_rawsocket_share_a_port(node: Node) -> None:
    with node.client() as client, connect_raw(node.port, "rawsocket", "cbor") as raw:
        assert client.role == "anonymous"
        raw.send([1, "realm1", {"roles": ROLES}])
        welcome = raw.receive()
        assert welcome[0] == 2
        told = [client.authextra, welcome[2]["authextra"]]
        assert [each.pop("x_cb_peer").rpartition(":")[0] for each in told] == ["tcp4:127.0.0.1"] * 2
        number = told[0]["x_cb_pid"]
        assert told == [{"x_cb_node": "wampha", "x_cb_worker": "worker001", "x_cb_pid": number}] * 2
        assert number > 4194304  # no process has such an id
    assert node.http("/") == (200, PAGE)


@project("a component in the router")
def test_a_component_answers_with_the_role_of_the_file(node: Node) -> None:
    with node.client() as client:
        assert node.answer(client, "org.tide.height", "Brest") == "Brest: 3 m"


@project("an authenticator of its own")
def test_the_application_authenticator_admits_users(node: Node) -> None:
    def log_in(ticket: str) -> Client:
        return node.client(authmethods=["ticket"], authid="joe", proof=lambda _: ticket)

    with log_in("ebb") as client:
        assert client.role == "sailor"
        assert client.authextra["x_cb_node"] == "wampha"
    with pytest.raises(Refused) as refused:
        log_in("flow")
    assert refused.value.args == ("org.tide.error.stranger", "nobody knows joe")


@project("a container and a program")
def test_containers_and_programs_run_beside_the_node(node: Node) -> None:
    with node.client() as client:
        assert node.answer(client, "org.tide.height", "Brest") == "Brest: 4 m"
        assert node.answer(client, "org.tide.ship") == "Argo"


@project("a web application that publishes by POST")
def test_a_web_application_publishes_by_post(node: Node) -> None:
    event = {"topic": "org.tide.news", "args": ["ebb"]}
    with node.client() as client:
        client.subscribe("org.tide.news")
        assert node.http("/publish", event)[0] == 200
        assert client.next()[4] == ["ebb"]
        assert node.http("/signed", event)[0] in (400, 401)
        assert node.http(f"/signed?{signature(event)}", event)[0] == 200
        assert client.next()[4] == ["ebb"]
    assert eventually(lambda: node.http("/master") == (200, "harbour master: /master"), START_S, "the page", node.log)


def signature(event: Any) -> str:
    """Return a query string, signed as Crossbar's client signs it."""
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    signed = hmac.new(b"a deep secret", digestmod=hashlib.sha256)
    for part in ("buoy", now, "1", "7", json.dumps(event)):
        signed.update(part.encode())
    digest = base64.urlsafe_b64encode(signed.digest()).decode()
    return urlencode({"key": "buoy", "timestamp": now, "seq": 1, "nonce": 7, "signature": digest})


@project("passwords, and a way in for servers")
def test_each_path_has_its_own_logins(node: Node) -> None:
    def proof(secret: str) -> Any:
        return lambda extra: compute_wcs(secret.encode(), extra["challenge"].encode()).decode()

    with node.client(authmethods=["wampcra"], authid="ada", proof=proof("high water")) as client:
        assert client.role == "sailor"
    with node.client("/inside") as client:
        assert client.role == "server"
    with pytest.raises(Refused):
        node.client(authmethods=["anonymous"])
    with pytest.raises(InvalidStatus):
        node.client("/elsewhere")


@project("addresses that lead elsewhere")
def test_redirects_keep_their_targets(node: Node) -> None:
    with node.client():
        assert node.http("/") == (200, PAGE)
    assert json.loads(node.http("/charts/depths")[1]) == {"metres": [3, 5]}


@project("a socket for local programs")
def test_a_socket_for_local_programs(node: Node) -> None:
    with node.client():
        assert (node.folder / "tides.sock").is_socket()


@project("a role that may little")
def test_what_is_not_granted_is_refused(node: Node) -> None:
    with node.client() as client:
        client.subscribe("org.tide.news")
        with pytest.raises(Refused, match=r"wamp\.error\.not_authorized"):
            client.subscribe("org.tide.logbook")


def test_a_node_that_cannot_start_says_why_in_a_line(tmp_path: Path) -> None:
    def start(*arguments: str) -> tuple[int, str]:
        command = [sys.executable, "-m", "wampha", "start", *arguments]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=START_S, check=False)
        return done.returncode, done.stderr

    assert start("--cbdir", "none") == (
        1, f"wampha: {tmp_path}/none: there is no such directory; set the node directory with --cbdir\n",
    )  # fmt: skip
    (tmp_path / "config.json").write_text('{"version": 7, "workers": []}')
    status, words = start("--loglevel", "warn", "--color", "false")
    assert status == 1 and "version: is 7; the supported versions are 1 and 2" in words


def test_a_reload_with_a_slip_keeps_the_login(tmp_path: Path) -> None:
    with running(tmp_path, PROJECTS["passwords, and a way in for servers"]) as node, node.client("/inside"):
        file = tmp_path / ".crossbar" / "config.json"
        file.write_text(file.read_text().replace('"sailor"', '"anonymous"').replace('"auth"', '"Auth"', 1))
        node.process.send_signal(signal.SIGHUP)
        eventually(lambda: "paths.ws.Auth: is unknown here" in node.log(), START_S, "the refusal", node.log)
        with pytest.raises(Refused):
            Client(node.port)
