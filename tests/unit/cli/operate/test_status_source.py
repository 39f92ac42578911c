"""`status` and `problems` ask a node of `wampha dev` only if nothing listens at an address that is no given URL."""

from __future__ import annotations

import json
import socketserver
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.support.ports import free_ports
from wampha.cli import main
from wampha.cli.dev_clusters import directory_prefix
from wampha.cli.exit_status import Exit
from wampha.cli.operate.problems import problems
from wampha.cli.operate.status import status

pytestmark = pytest.mark.parametrize("command", ["status", "problems"])


@contextmanager
def _node(address: Path | int, name: str, http_status: int = 200) -> Iterator[None]:
    """Answer each request at a Unix socket or a local port with a status that has this node name."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(http_status)
            self.end_headers()
            self.wfile.write(json.dumps({"node": name, "nodes": [], "problems": []}).encode())

    server: socketserver.BaseServer
    if isinstance(address, Path):
        server = socketserver.UnixStreamServer(str(address), Handler)
    else:
        server = HTTPServer(("127.0.0.1", address), Handler)
    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def _dev(config: Path | None) -> Iterator[None]:
    with tempfile.TemporaryDirectory(prefix=directory_prefix(config)) as directory:
        Path(directory, "node2").mkdir()
        with _node(Path(directory, "node2", "admin.sock"), "of-dev"):
            yield


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Make a free port the default monitoring port, and hide the real clusters of `wampha dev`."""
    (free,) = free_ports(1)
    for option in (*status.params, *problems.params):
        if option.name == "url":
            monkeypatch.setattr(option, "default", f"http://127.0.0.1:{free}")
    tmp_path_factory.getbasetemp()  # pytest must not create it in the directory below
    with tempfile.TemporaryDirectory() as directory:
        monkeypatch.setattr(tempfile, "tempdir", directory)
        yield free


def test_a_file_finds_only_its_own_cluster(command: str, port: int, tmp_path: Path) -> None:
    config = tmp_path / "a.yaml"
    config.write_text(f"monitoring: {{endpoint: 'tcp:{port}'}}")
    arguments = [command, "--json", "-c", str(config)]
    with _dev(None):
        assert CliRunner().invoke(main, arguments).exit_code == Exit.UNREACHABLE
    with _dev(config):
        assert "of-dev" in CliRunner().invoke(main, arguments).stdout


def test_only_the_default_url_is_replaced(command: str, port: int) -> None:
    url = f"http://127.0.0.1:{port}"
    with _dev(None):
        assert "of-dev" in CliRunner().invoke(main, [command, "--json"]).stdout
        assert CliRunner().invoke(main, [command, "--url", url]).exit_code == Exit.UNREACHABLE
        assert CliRunner().invoke(main, [command], env={"WAMPHA_MONITORING": url}).exit_code == Exit.UNREACHABLE


@pytest.mark.parametrize("http_status", [200, 503])
def test_a_listening_node_is_preferred_even_if_it_fails(command: str, port: int, http_status: int) -> None:
    with _dev(None), _node(port, "real", http_status):
        result = CliRunner().invoke(main, [command, "--json"])
    assert "of-dev" not in result.output
    assert (result.exit_code == Exit.DONE) == (http_status == 200)
