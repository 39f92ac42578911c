"""Three nodes run the configuration of docs/operate/production.md, with other addresses."""

from __future__ import annotations

import re
import ssl
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest
import yaml
from click.testing import CliRunner

from tests.support.commands import LIMIT_S, commands
from tests.support.nodes import NodeProcess, eventually, free_ports
from tools.docs.commands import command_at
from wampha_client.blocking import Client

PAGE: Final = (Path(__file__).parents[2] / "docs/operate/production.md").read_text()
NAMES: Final = ("node-0", "node-1", "node-2")
PORTS: Final = ("8071", "8443", "8883", "9180")
PASSWORD: Final = "0123456789abcdef"


def output_of(line: str, given: str = "") -> str:
    name, *arguments = line.split()
    result = CliRunner().invoke(command_at((name,)), arguments, input=given)
    assert result.exit_code == 0, result.output
    return result.output


def create_files() -> None:
    for line in re.findall(r"^\$ wampha ((?:certs|keygen) .*)$", PAGE, flags=re.MULTILINE):
        output_of(line)
    Path("token.secret").write_text(2 * PASSWORD)
    Path("token.secret").chmod(0o640)
    output_of("certs public router")
    Path("public/router.pem").rename("fullchain.pem")
    Path("public/router.key").rename("privkey.pem")
    hashed = yaml.safe_load(output_of("hash", PASSWORD))["ticket_hash"]
    for name in re.findall(r"`(\w+\.hash)`", PAGE):
        Path(name).write_text(hashed)
        Path(name).chmod(0o640)


def settings_of(name: str, ports: dict[str, dict[str, int]]) -> Any:
    text = "".join(re.findall(r"^```yaml\n(.*?)^```$", PAGE, flags=re.MULTILINE | re.DOTALL))
    text = re.sub(r"node-0(?=.*# per node)", name, text)
    text = re.sub(r"(node-\d)\.example\.net:(\d+)", lambda found: f"127.0.0.1:{ports[found[1]][found[2]]}", text)
    text = re.sub(r"tcp:(\d+)", lambda found: f"tcp:{ports[name][found[1]]}:interface=127.0.0.1", text)
    return yaml.safe_load(text)


def test_the_cluster_is_healthy_and_serves_events_jobs_tokens_and_backups(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    tmp_path = tmp_path_factory.mktemp("page")  # short enough for the admin sockets
    monkeypatch.chdir(tmp_path)
    create_files()
    free = iter(free_ports(len(NAMES) * len(PORTS)))
    ports = {name: {port: next(free) for port in PORTS} for name in NAMES}
    nodes = [NodeProcess(tmp_path, name, ports[name]["8443"], settings_of(name, ports)) for name in NAMES]
    with ExitStack() as stack, commands(tmp_path) as run:
        for node in nodes:
            stack.callback(node.launch().kill)
        assert "warning" not in output_of("check node-0.yaml")
        for node in nodes:
            node.wait_for_log("serves")
        urls, tls = [f"wss://127.0.0.1:{nodes[0].port}/ws"], ssl.create_default_context(cafile="public/ca.pem")
        with Client(urls, realm="app", authid="backend", ticket=PASSWORD, tls=tls, proxy=False) as backend:
            assert backend.publish("user.ann.inbox", key="1") == backend.publish("user.ann.inbox", key="1")
            backend.publish("jobs.report", "monthly")
        assert "jobs.report" in run("jobs", "reports", "--json", "-c", str(tmp_path / "node-0.yaml")).out
        token = output_of("token -c node-0.yaml --sign ann").strip()
        with Client(urls, realm="app", token=lambda: token, tls=tls, proxy=False) as user:
            assert user.call("wampha.session.renew", token)["expires_in_s"] > 0
        assert run("backup", str(tmp_path / "Mon.backup"), "-c", str(tmp_path / "node-0.yaml")).code == 0
        status = ("status", "--strict", "-c", str(tmp_path / "node-0.yaml"))
        eventually(lambda: run(*status).code == 0, LIMIT_S, "a healthy cluster", nodes[0].log)
        for node in nodes:
            node.check_log()
