"""Run the short examples of the manual's main path. test_quickstart.py runs its whole programs."""

from __future__ import annotations

import ast
import asyncio
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from tests.support import warm
from tests.support.commands import LIMIT_S, commands, environment
from tests.support.manual import blocks, commands_of
from tests.support.nodes import ALL_RIGHTS, NodeProcess, client_settings, free_ports
from tests.support.releases import ROOT
from tools.docs.commands import command_at
from wampha.config.load import load
from wampha_client import WampError
from wampha_client.asyncio import Client


def settings_with(page: str, word: str) -> Any:
    return yaml.safe_load(next(block for block in blocks(f"docs/{page}.md", "yaml") if word in block))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a node with the fixed users, the HTTP bridge and the payload check of the pages."""
    (port,) = free_ports(1)
    settings, schema = settings_with("build/logins", "ticket_hash"), settings_with("build/permissions", "plugins")
    (realm,), (listener,) = settings["realms"], settings["listeners"]
    realm["roles"] += [{**realm["roles"][1], "name": "web"}, *schema["realms"][0]["roles"]]
    listener["auth"]["ticket"]["principals"]["clerk"] = {"ticket": "secret", "role": "clerk"}
    listener["paths"] = settings_with("build/hosting", "publisher")["listeners"][0]["paths"]
    listener["endpoint"] = f"tcp:{port}:interface=127.0.0.1"
    started = NodeProcess(tmp_path_factory.mktemp("node"), "node", port, {**settings, "plugins": schema["plugins"]})
    try:
        started.launch().wait_until_serving()
        yield started
        started.check_log()
    finally:
        started.end()


def client_of(node: NodeProcess, authid: str = "joe") -> Client:
    return Client([node.url], realm="realm1", authid=authid, ticket="secret")


async def run(code: str, client: Client, printed: asyncio.Queue[Any]) -> None:
    program = compile(code, "example", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    if coroutine := eval(program, {"client": client, "print": printed.put_nowait}):  # the manual's own code
        await coroutine


def test_the_first_event_and_call(node: NodeProcess) -> None:
    async def check() -> None:
        printed: asyncio.Queue[Any] = asyncio.Queue()
        async with client_of(node) as client:
            await run("".join(blocks("docs/start/wamp.md", "python")), client, printed)
            assert [[*await printed.get()], await printed.get()] == [[{"id": 7}], 5]

    asyncio.run(asyncio.wait_for(check(), LIMIT_S))


def test_a_subscriber_gets_the_retained_event_and_then_the_testament(node: NodeProcess) -> None:
    retaining, testament, _ = blocks("docs/build/state.md", "python")
    publish, subscribe = retaining.splitlines()

    async def check() -> None:
        printed: asyncio.Queue[Any] = asyncio.Queue()
        async with client_of(node) as watcher:
            async with client_of(node) as lamp:
                await run(f"{publish}\n{testament}", lamp, printed)
                await run(subscribe, watcher, printed)
                assert [*await printed.get()] == ["on"]
            assert [*await printed.get()] == ["offline"]

    asyncio.run(asyncio.wait_for(check(), LIMIT_S))


def test_a_device_stays_online_when_its_old_session_ends(node: NodeProcess) -> None:
    recipe = blocks("docs/build/state.md", "python")[-1]

    async def check() -> None:
        events: asyncio.Queue[Any] = asyncio.Queue()
        old = client_of(node)
        new = client_of(node)
        async with client_of(node) as watcher:
            watcher.subscribe("lamp.status", events.put_nowait, get_retained=True)
            for lamp in (old, new):
                await run(recipe, lamp, events)
                lamp.start()
                assert [*(await events.get()).args] == ["online"]
            for lamp, expected in ((old, ["offline", "online"]), (new, ["offline"])):
                await lamp.close()
                assert [(await events.get()).args[0] for _ in expected] == expected

    asyncio.run(asyncio.wait_for(check(), LIMIT_S))


def test_the_http_requests_reach_a_shared_procedure_and_a_subscriber(node: NodeProcess) -> None:
    page = (ROOT / "docs/build/hosting.md").read_text()
    publishing, calling = re.findall(r"(?m)^\$ curl .* -d '(.*)' http://127\.0\.0\.1:8080(\S+)\n(.*)$", page)

    def post(body: str, path: str, _: str) -> Any:
        url, headers = f"http://127.0.0.1:{node.port}{path}", {"Content-Type": "application/json"}
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(urllib.request.Request(url, body.encode(), headers), timeout=LIMIT_S) as response:
            return json.load(response)

    async def check() -> None:
        events: asyncio.Queue[Any] = asyncio.Queue()
        async with client_of(node) as first, client_of(node) as second:
            for copy in (first, second):
                await run("".join(blocks("docs/build/backends.md", "python")), copy, events)
                await copy.subscribe("com.example.news", events.put_nowait).ready()
            shared = await first.call("wamp.registration.lookup", "com.example.add")
            assert await first.call("wamp.registration.count_callees", shared) == 2
            assert await asyncio.to_thread(post, *calling) == json.loads(calling[2])
            assert (await asyncio.to_thread(post, *publishing)).keys() == json.loads(publishing[2]).keys()
            assert [*(await events.get()).args] == ["Hello"]

    asyncio.run(asyncio.wait_for(check(), LIMIT_S))


def test_the_schema_refuses_an_order_without_a_price(node: NodeProcess) -> None:
    async def check() -> None:
        async with client_of(node, "clerk") as clerk:
            await clerk.publish("com.shop.order", kwargs={"price": 3})
            with pytest.raises(WampError) as raised:
                await clerk.publish("com.shop.order", kwargs={"item": "tea"})
            assert raised.value.uri == "wamp.error.invalid_argument"

    asyncio.run(asyncio.wait_for(check(), LIMIT_S))


def test_the_fixed_user_publishes_from_the_command_line(node: NodeProcess, tmp_path: Path) -> None:
    (line,) = commands_of("docs/build/logins.md", "pub")
    with commands(tmp_path, WAMPHA_URL=node.url) as command:
        assert command(*shlex.split(line)).code == 0


def test_the_permissions_allow_what_the_page_asks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    page = "docs/build/permissions.md"
    for line, text in zip(commands_of(page, "may"), blocks(page, "yaml")[:2], strict=True):
        listener = {"endpoint": "tcp:8080", "auth": {"anonymous": {"role": line.split()[1]}}}
        Path("config.yaml").write_text(json.dumps({**yaml.safe_load(text), "listeners": [listener]}))
        arguments = shlex.split(line)[1:]
        allowed = CliRunner().invoke(command_at(("may",)), arguments)
        assert allowed.exit_code == 0, allowed.output
        other = [word.replace("speed", "pressure").replace("{authid}", "bob") for word in arguments]
        assert CliRunner().invoke(command_at(("may",)), other).exit_code != 0


def lines_with(page: str, start: str) -> list[str]:
    """Return a page's commands that begin with `start`."""
    found = re.findall(rf"(?m)^\$ ({start}.*)$", (ROOT / f"docs/{page}.md").read_text())
    assert found, f"{page} has no command {start}"
    return found


def output_of(line: str, folder: Path) -> str:
    """Run a command of the manual in `folder`. It must succeed."""
    program, *arguments = shlex.split(line, comments=True)
    path = Path(sys.executable).with_name(program) if program == "wampha" else program
    done = warm.run([path, *arguments], LIMIT_S, cwd=folder, env=environment())
    assert done.returncode == 0, f"{line}:\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def test_an_operator_inspects_reloads_backs_up_and_deletes(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    settings = client_settings(port)
    histories = [{"uri": uri, "match": "prefix"} for uri in ("com.orders.", "com.chat.")]
    settings["realms"][0] |= {"name": "shop", "history": histories}
    settings["node"] = {"name": "a", "run_dir": "run", "data_dir": "data"}
    node = NodeProcess(tmp_path, "config", port, settings)
    whole, history, topic = lines_with("operate/data", "wampha stored --delete")
    try:
        node.launch().wait_for_log("serves")
        with node.session(realm="shop") as session, commands(tmp_path) as command:
            for uri in ("com.chat.ann",) * 12 + ("com.orders.new",) * 2 + ("com.chat.bob",) * 3:
                session.publish(uri, [1])
            (tracing,) = commands_of("docs/operate/troubleshooting.md", "trace")
            trace = command.start(*tracing.replace("config.yaml", str(tmp_path / "config.yaml")).split())
            trace.wait_for("Tracing for 60 s. Ctrl-C stops earlier.")
            session.publish("shop.order", [1])
            trace.wait_for(r"This is not 'shop.orders'. Is one misspelt\?\s+No client subscribes to it.")
        for page in ("operate/monitoring", "operate/troubleshooting"):
            assert "All is well" in output_of(*lines_with(page, "wampha status"), tmp_path)
        output_of(*lines_with("operate/changes", "wampha reload"), tmp_path)
        output_of(*lines_with("operate/data", "wampha backup"), tmp_path)
        assert "17" in output_of(*lines_with("operate/data", "wampha stored --file"), tmp_path)
        (shown,) = re.findall(r"(?m)^Deleted .*", (ROOT / "docs/operate/data.md").read_text())
        for line, said in ((topic, shown), (history, " 2 history event"), (whole, " 3 history event")):
            assert said in output_of(line.replace(" -c ", " --yes -c "), tmp_path)
        node.check_log()
    finally:
        node.end()


def test_a_signed_token_logs_in_to_its_users_inbox(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    settings = settings_with("build/logins", "issuer")
    settings["tokens"]["users"]["secret"] = "0123456789abcdef" * 2  # as the page on development says
    settings["listeners"][0]["endpoint"] = f"tcp:{port}:interface=127.0.0.1"
    del settings["listeners"][0]["auth"]["ticket"]["principals"]
    node = NodeProcess(tmp_path, "config", port, settings)
    (signing,), (line,) = commands_of("docs/start/develop.md", "token"), commands_of("docs/build/logins.md", "sub")
    try:
        node.launch().wait_for_log("serves")
        with commands(tmp_path) as command:
            token = command(*signing.replace("alice", "ann").replace("config", f"{tmp_path}/config").split()).out
            (tmp_path / "token.txt").write_text(token)
            line = re.sub(r"wss://\S+", node.url, line).replace("token.txt", f"{tmp_path}/token.txt")
            command.start(*line.split()).wait_for("subscribed")
        node.check_log()
    finally:
        node.end()


@pytest.mark.skipif(not shutil.which("mosquitto_pub"), reason="needs the package mosquitto-clients")
def test_a_wamp_subscriber_gets_the_mqtt_message(tmp_path: Path) -> None:
    wamp, mqtt = free_ports(2)
    text = (ROOT / "config/mqtt.yaml").read_text().replace(":8080", f":{wamp}").replace(":1883", f":{mqtt}")
    (subscribing,), (publishing,) = commands_of("docs/build/mqtt.md", "sub"), lines_with("build/mqtt", "mosquitto_pub")
    node = NodeProcess(tmp_path, "node", wamp, yaml.safe_load(text))
    with node.serving(), commands(tmp_path, WAMPHA_URL=node.url) as command:
        subscriber = command.start(*subscribing.removesuffix("&").split())
        subscriber.wait_for("subscribed")
        output_of(f"{publishing} -h 127.0.0.1 -p {mqtt}", tmp_path)
        subscriber.wait_for(r'"home.lamp".*"on": ?true')


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs the package openssl")
def test_the_printed_fingerprint_fits_the_configuration(tmp_path: Path) -> None:
    output_of(*lines_with("operate/tls", "wampha certs tls/"), tmp_path)
    printed = output_of(*lines_with("operate/tls", "openssl"), tmp_path).strip().partition("=")[2]
    settings = settings_with("operate/tls", "certificate-sha256")
    settings["listeners"][0]["auth"]["tls"]["principals"]["joe"]["certificate-sha256"] = printed
    realms = [{"name": "realm1", "roles": [{**ALL_RIGHTS, "name": "user"}]}]
    (tmp_path / "config.yaml").write_text(json.dumps({**settings, "realms": realms}))
    assert load(tmp_path / "config.yaml", {}).listeners


def test_the_renewal_hook_copies_both_files_and_then_reloads(tmp_path: Path) -> None:
    (script,) = blocks("docs/operate/tls.md", "sh")
    (tmp_path / "etc").mkdir()
    for name in ("fullchain.pem", "privkey.pem"):
        (tmp_path / name).touch()
    script = script.replace("--group=wampha", f"--group={os.getgid()}").replace("/etc/wampha/", "etc/")
    script = f'systemctl() {{ stat -c "%n %a" etc/*; echo "$@"; }}\n{script}'
    variables = environment(RENEWED_LINEAGE=str(tmp_path))
    said = subprocess.check_output(["sh", "-ec", script], cwd=tmp_path, env=variables, text=True)
    assert said.splitlines() == ["etc/fullchain.pem 640", "etc/privkey.pem 640", "reload wampha"]


def test_the_files_of_other_routers_are_checked_and_converted(tmp_path: Path) -> None:
    crossbar, mosquitto = tmp_path / "crossbar", tmp_path / "mosquitto"
    shutil.copytree(ROOT / "packaging/image/node", crossbar / ".crossbar")
    for line in lines_with("migrate/crossbar", "wampha c.* .crossbar/"):
        output_of(line, crossbar)
    assert [realm.name for realm in load(crossbar / "config.yaml", {}).realms] == ["realm1"]
    mosquitto.mkdir()
    (mosquitto / "mosquitto.conf").write_text("listener 1883 127.0.0.1\nallow_anonymous true\n")
    for line in lines_with("migrate/mosquitto", "wampha c"):
        output_of(line.replace("/etc/mosquitto/", ""), mosquitto)
    assert "mqtt" in load(mosquitto / "config.yaml", {}).listeners[0].protocols
