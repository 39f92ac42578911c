"""Packages, devices and browsers log in again after their authenticator has crashed."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.proxy import running
from tests.integration.feeds import switch
from tests.released.stored import Browser
from tests.support import mqtt
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.proxies import BreakingLine
from tests.support.releases import ROOT
from tests.support.wampclient import WELCOME
from wampha_client.asyncio import Client

HERE: Final = Path(__file__).parent
PROGRAMS: Final = {"javascript": ["node", HERE / "crashes.mjs"], "python": [sys.executable, "-u", HERE / "crashes.py"]}
FAILED: Final = "wamp.error.authentication_failed"
AUTHENTICATOR: Final = """
import json
from pathlib import Path

def create(config, _):
    def authenticate(realm, authid, details):
        password = json.loads(Path(config["users"]).read_text())[authid]
        assert details.get("ticket", password) == password
        return {"role": "anonymous", "secret": password}
    return authenticate
"""


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the authenticator's database. It crashes while this file is missing, and for a wrong ticket."""
    return tmp_path_factory.mktemp("node") / "users.json"


@pytest.fixture(scope="module")
def node(users: Path) -> Iterator[NodeProcess]:
    users.with_name("logins.py").write_text(AUTHENTICATOR)
    (port,) = free_ports(1)
    dynamic = {"type": "dynamic", "authenticator": "login"}
    auth = {"anonymous": {"role": "anonymous"}, "ticket": dynamic, "wampcra": dynamic, "cookie": {}}
    component = {"name": "login", "create": "logins.create", "procedure": "login", "extra": {"users": str(users)}}
    settings = {
        "listeners": [
            {"endpoint": f"tcp:{port}:interface=127.0.0.1", "protocols": ["websocket", "mqtt"], "auth": auth}
        ],
        "realms": [{"name": REALM, "roles": [ALL_RIGHTS]}],
        "components": [{**component, "realm": REALM, "role": "anonymous"}],
        "limits": {"identity_failures_max": 100},  # all tests use one name
    }
    with NodeProcess(users.parent, "node", port, settings).serving() as serving:
        serving.expect_log(r"\] login: ")
        yield serving


def restore(users: Path, name: str = "ann") -> None:
    users.write_text(json.dumps({name: "password"}))


@contextmanager
def package(language: str, url: str, output: Path, **login: Any) -> Iterator[Callable[[str, int], None]]:
    """Run a client. Yield a function that waits until it has printed a line that many times."""

    def wait_for(line: str, count: int) -> None:
        eventually(lambda: output.read_text().split().count(line) >= count, START_S, line, output.read_text)

    command = [*PROGRAMS[language], json.dumps({"urls": [url], "realm": REALM, "authid": "ann", **login})]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "clients/python/src")}
    with output.open("w") as file, subprocess.Popen(command, stdout=file, env=environment) as process:
        try:
            yield wait_for
        finally:
            process.kill()


@pytest.mark.parametrize("option", ["ticket", "secret"])
@pytest.mark.parametrize("language", PROGRAMS)
def test_a_package_returns_after_a_crash_and_closes_after_a_denial(
    node: NodeProcess, users: Path, language: str, option: str, tmp_path: Path
) -> None:
    def reconnect() -> None:
        switch([line], up=False)
        switch([line], up=True)

    restore(users)
    with (
        running(BreakingLine(node.port, ())) as line,
        package(language, line.url, tmp_path / "output", **{option: "password"}) as wait_for,
    ):
        wait_for("connected", 1)
        users.unlink()
        reconnect()
        wait_for(FAILED, 2)
        restore(users)
        wait_for("connected", 2)
        restore(users, "bob")
        reconnect()
        wait_for("closed", 1)


@pytest.mark.parametrize("language", PROGRAMS)
def test_a_first_login_fails_at_once(node: NodeProcess, users: Path, language: str, tmp_path: Path) -> None:
    restore(users)
    with package(language, node.url, tmp_path / "output", ticket="wrong") as wait_for:
        wait_for("closed", 1)
        wait_for(FAILED, 1)


@pytest.mark.parametrize(("version", "bad_password"), [(4, 4), (5, 0x86)])
def test_a_device_gets_a_refusing_connack_only_for_a_denial(
    node: NodeProcess, users: Path, version: int, bad_password: int
) -> None:
    def log_in(name: str, expected: int = 0) -> None:
        mqtt.connect(node.port, "lamp", version, reason=expected, username=name, password="password").close()

    users.unlink(missing_ok=True)
    with pytest.raises(EOFError):
        log_in("ann")
    restore(users)
    log_in("ann")
    log_in("bob", bad_password)


def test_a_packages_key_error_denies_only_if_it_is_about_the_authid(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    auth = {"anonymous": {"role": "login"}, "ticket": {"type": "dynamic", "authenticator": "login"}}
    role = {"name": "login", "permissions": [{"uri": "login", "allow": {"register": True}}]}
    listener = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "protocols": ["websocket", "mqtt"], "auth": auth}
    settings = {"listeners": [listener], "realms": [{"name": REALM, "roles": [role]}]}
    records: dict[str, Any] = {"damaged": {}}

    def expect_denial(name: str) -> None:
        mqtt.connect(port, "lamp", 4, reason=4, username=name, password="password").close()

    async def log_in(url: str) -> None:
        async with Client([url], realm=REALM, on_error=lambda _: None) as backend:
            await backend.register("login", lambda call: records[call.args[1]]["role"]).ready()
            await asyncio.to_thread(expect_denial, "stranger")
            with pytest.raises(EOFError):
                await asyncio.to_thread(expect_denial, "damaged")

    with NodeProcess(tmp_path, "node", port, settings).serving() as node:
        asyncio.run(log_in(node.url))


def test_a_cookie_outlasts_a_crash(node: NodeProcess, users: Path) -> None:
    restore(users)
    with Browser(node.port) as first:
        first.log_in("ticket", "ann")
    users.unlink()
    with Browser(node.port, first.cookie) as browser:
        assert browser.hello("cookie")[1]["x_may_retry"] is True
    restore(users)
    with Browser(node.port, first.cookie) as browser:
        assert browser.hello("cookie")[0] == WELCOME
