"""Commands without a file or URL find the running nodes of `wampha dev`, and never take it for another router."""

from __future__ import annotations

import errno
import os
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import click
import pytest

from tests.support.disk_errors import failing_stat
from tests.support.ports import free_ports
from wampha.cli.client.target import Target, router_options
from wampha.cli.dev_clusters import DevCluster, DevNode, cluster_paused_at, directory_prefix
from wampha.cli.exit_status import Exit
from wampha.cli.launch import child, dev
from wampha.cli.operate import admin
from wampha.cli.operate.admin_client import NotListening
from wampha.config.local_cluster import LocalCluster

LOGIN = ("--authid", "ann", "--ticket", "secret")
MONITORING = "http://127.0.0.1:9180"  # never contacted


class Machine(ExitStack):
    """A machine with imitated clusters, on which a free port is the default one for clients."""

    def __init__(self) -> None:
        super().__init__()
        (self.port,) = free_ports(1)
        self.default = f"ws://127.0.0.1:{self.port}/ws"

    def start_dev(
        self, *, has_defaults: bool = False, started_in: str = "", node1: str = "ended", prefix: str = "wampha-"
    ) -> Path:
        """Return the directory of a new cluster, whose node2 runs and whose node3 is paused."""
        directory = Path(tempfile.mkdtemp(prefix=prefix))
        url, dashboard = (self.default, f"{MONITORING}/") if has_defaults else ("ws://node1/ws", "")
        earlier = ["ws://another-listener/ws"] if has_defaults else []
        nodes = [
            DevNode("node1", [*earlier, url], dashboard, node1 == "paused"),
            DevNode("node2", [*earlier, "ws://node2/ws"], "", False),
            DevNode("node3", [*earlier, "ws://node3/ws"], "", True),
        ]
        DevCluster(str(directory), started_in or str(Path.cwd()), nodes).save()
        for name in ("node1", "node2"):
            (directory / name).mkdir()
            server = self.enter_context(socket.socket(socket.AF_UNIX))
            server.bind(str(directory / name / "admin.sock"))
            if name == "node2" or node1 != "ended":
                server.listen()
        return directory

    def use_default_port(self) -> None:
        self.enter_context(socket.create_server(("127.0.0.1", self.port)))

    def target(self, *arguments: str) -> Any:
        command = click.command("client")(router_options(lambda target: target))
        next(option for option in command.params if option.name == "urls").default = self.default
        return command.main(arguments, standalone_mode=False)


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Machine]:
    with tempfile.TemporaryDirectory() as directory, Machine() as made:
        monkeypatch.setattr(tempfile, "tempdir", directory)
        monkeypatch.setattr(admin, "DEFAULT_SOCKET", tmp_path / "admin.sock")
        yield made


def further_hosts(target: Target) -> list[str]:
    return [url.host for url in target.urls_to_try()][1:]


def status_source(*arguments: str) -> Any:
    command = click.command("status")(admin.status_options(lambda config, url: admin.StatusSource(url, config)))
    return command.main(arguments, standalone_mode=False)


def only_sockets(where: str | Path) -> Path:
    if isinstance(where, str):
        raise NotListening(Exit.UNREACHABLE)
    return where


@pytest.mark.parametrize("node1", ["running", "paused", "ended"])
def test_a_login_fails_over_within_the_cluster_at_the_default_url(machine: Machine, node1: str) -> None:
    machine.start_dev(has_defaults=True, started_in="/elsewhere", node1=node1)
    if node1 != "ended":
        machine.use_default_port()
    target = machine.target(*LOGIN)
    hosts = [url.host for url in target.urls_to_try()]
    assert hosts == (["node2", "127.0.0.1"] if node1 == "paused" else ["127.0.0.1", "node2"])
    assert further_hosts(machine.target("--url", machine.default)) == []
    machine.close()
    assert further_hosts(target) == [], "another program may have the ports now"


def test_a_cluster_on_other_ports_gets_no_credentials(machine: Machine) -> None:
    machine.start_dev()
    assert further_hosts(machine.target()) == ["node2"]
    assert further_hosts(machine.target(*LOGIN)) == []
    assert further_hosts(machine.target("--private-key", "ab" * 32)) == [], "this login needs no authid"


@pytest.mark.parametrize("has_defaults", [False, True])
def test_a_client_of_another_router_stays_with_it(machine: Machine, has_defaults: bool) -> None:
    machine.start_dev(has_defaults=has_defaults)
    machine.use_default_port()
    assert further_hosts(machine.target()) == []


@pytest.mark.parametrize("node1", ["paused", "ended"])
def test_operators_commands_find_the_cluster_of_their_directory(machine: Machine, node1: str) -> None:
    node2 = machine.start_dev(node1=node1) / "node2/admin.sock"
    assert admin.socket_path(None, None) == status_source().ask(only_sockets) == node2
    admin.DEFAULT_SOCKET.touch()
    assert admin.socket_path(None, None) == admin.DEFAULT_SOCKET


def test_a_command_for_another_users_node_does_not_act_on_the_cluster(machine: Machine) -> None:
    machine.start_dev()
    with failing_stat(admin.DEFAULT_SOCKET, errno.EACCES):
        assert admin.socket_path(None, None) == admin.DEFAULT_SOCKET


def test_a_command_for_a_stopped_node_does_not_act_on_another_files_cluster(machine: Machine, tmp_path: Path) -> None:
    machine.start_dev()
    config = tmp_path / "node.yaml"
    config.write_text(f"node: {{run_dir: '{tmp_path}/run'}}")
    assert admin.socket_path(None, config) == tmp_path / "run/admin.sock"


@pytest.mark.parametrize("isolated", [False, True])
def test_the_console_records_a_pause_unless_it_is_isolated(machine: Machine, isolated: bool) -> None:
    directory = machine.start_dev(node1="running")
    next(directory.glob("*.json")).unlink()
    with (
        closing(LocalCluster(None, directory, count=2, isolated=True, timeout_s=1)) as files,
        patch.dict(os.environ),
        patch.object(child.subprocess, "Popen", return_value=Mock(poll=lambda: None)),
        patch.object(child, "signal_group"),
        patch.object(dev, "_why_unready", return_value=None),
        patch.object(dev.Console, "_input", return_value=["pause node1"]),
    ):
        dev.Console(files, directory, as_json=False, isolated=isolated).run([])
    assert admin.socket_path(None, None) == (admin.DEFAULT_SOCKET if isolated else directory / "node2/admin.sock")


def test_the_console_forgets_the_pause_of_a_node_that_has_died(machine: Machine) -> None:
    directory = machine.start_dev()
    node1 = Mock(poll=lambda: None)

    def commands(console: dev.Console) -> Iterator[str]:
        yield "pause node1"
        assert cluster_paused_at(files.nodes["node1"]["urls"][0])
        node1.poll = lambda: -9
        console._watch()

    with (
        closing(LocalCluster(None, directory, count=2, isolated=True, timeout_s=1)) as files,
        patch.dict(os.environ),
        patch.object(child.subprocess, "Popen", side_effect=[node1, Mock(poll=lambda: None)]),
        patch.object(child, "signal_group"),
        patch.object(dev, "_why_unready", return_value=None),
        patch.object(dev.Console, "_input", commands),
    ):
        dev.Console(files, directory, as_json=False, isolated=False).run([])
        assert cluster_paused_at(files.nodes["node1"]["urls"][0]) is None


def test_a_cluster_may_stop_during_the_search(machine: Machine) -> None:
    machine.start_dev()
    target = machine.target()
    with patch.object(Path, "glob", side_effect=FileNotFoundError):  # Python 3.11 raises it for a vanishing directory
        assert further_hosts(target) == []


def test_the_status_finds_the_cluster_at_the_default_url_from_anywhere(machine: Machine) -> None:
    directory = machine.start_dev(has_defaults=True, started_in="/elsewhere")
    assert status_source().ask(only_sockets) == directory / "node2/admin.sock"


@pytest.mark.parametrize("node1", ["running", "paused"])
def test_the_status_skips_a_paused_node_unless_its_url_is_given(machine: Machine, tmp_path: Path, node1: str) -> None:
    config = tmp_path / "node.yaml"
    config.write_text("monitoring: {endpoint: 'tcp:9180:interface=0.0.0.0'}")
    directory = machine.start_dev(has_defaults=True, node1=node1, prefix=directory_prefix(config))
    node2 = str(directory / "node2/admin.sock")
    asked = [status_source().ask(str), status_source("-c", str(config)).ask(str)]
    assert asked == ([node2, node2] if node1 == "paused" else [MONITORING, "http://0.0.0.0:9180"])
    assert status_source("--url", MONITORING).ask(str) == MONITORING


def test_a_pause_does_not_divert_the_status_from_another_node_of_the_file(machine: Machine, tmp_path: Path) -> None:
    config = tmp_path / "node.yaml"
    machine.start_dev(has_defaults=True, node1="paused", prefix=directory_prefix(config))
    config.write_text("monitoring: {endpoint: 'tcp:19180'}")
    assert status_source("-c", str(config)).ask(str) == "http://127.0.0.1:19180"
    config.write_text("monitoring: {endpoint: 'tcp:9180:interface=127.0.0.2'}")
    assert status_source("-c", str(config)).ask(str) == "http://127.0.0.2:9180"
    config.write_text(f"{{monitoring: null, node: {{run_dir: '{tmp_path}'}}}}")
    (tmp_path / "admin.sock").touch()
    assert status_source("-c", str(config)).ask(Path) == tmp_path / "admin.sock"


def test_a_command_that_finds_no_node_names_other_clusters_once(machine: Machine, capsys) -> None:
    machine.start_dev(started_in="/elsewhere")
    admin.socket_path(None, None)
    assert capsys.readouterr().err.count("/elsewhere") == 1
    watching = status_source()
    for _ in range(2):
        with pytest.raises(NotListening):
            watching.ask(only_sockets)
    assert capsys.readouterr().err.count("/elsewhere") == 1


def test_a_command_for_a_known_node_names_no_other_cluster(machine: Machine, tmp_path: Path, capsys) -> None:
    machine.start_dev(started_in="/elsewhere")
    config = tmp_path / "node.yaml"
    config.write_text(f"node: {{run_dir: '{tmp_path}/run'}}")
    admin.socket_path(None, config)
    watching = status_source()
    watching.ask(str)
    with pytest.raises(NotListening):
        watching.ask(only_sockets)
    assert capsys.readouterr().err == ""


def test_the_check_of_one_dead_node_fails(machine: Machine, tmp_path: Path) -> None:
    machine.start_dev()
    config = tmp_path / "node.yaml"
    config.write_text("node: {name: a}")
    watching = status_source()
    watching.ask(str)
    for source in (status_source("--url", MONITORING), status_source("-c", str(config)), watching):
        with pytest.raises(NotListening):
            source.ask(only_sockets)


@pytest.mark.parametrize("doubt", ["elsewhere", "several", "writable"])
def test_a_doubtful_cluster_is_not_used(machine: Machine, doubt: str) -> None:
    directory = machine.start_dev(started_in="/elsewhere" if doubt == "elsewhere" else "")
    if doubt == "several":
        machine.start_dev()
    if doubt == "writable":
        directory.chmod(0o777)
    assert further_hosts(machine.target()) == []
    assert admin.socket_path(None, None) == admin.DEFAULT_SOCKET
    with pytest.raises(NotListening):
        status_source().ask(only_sockets)
