"""Real nodes serve files from ZIP archives: a Crossbar.io configuration that fetches one, and two workers."""

from __future__ import annotations

import hashlib
import http.client
import io
import json
import os
import signal
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final
from zipfile import ZIP_DEFLATED, ZipFile

import pytest

from tests.support import warm
from tests.support.nodes import (
    START_S,
    STOP_S,
    NodeProcess,
    client_settings,
    error_lines,
    eventually,
    free_ports,
    serves,
)

SCRIPT: Final = b"var autobahn = {};\n" * 2000
EVERYTHING: Final = {"call": True, "register": True, "publish": True, "subscribe": True}


def zipped(**files: bytes) -> bytes:
    """Return an archive in GitHub's layout. In a name, `__` stands for a dot."""
    content = io.BytesIO()
    with ZipFile(content, "w", ZIP_DEFLATED) as archive:
        archive.writestr("app-1.0/", b"")
        for name, data in files.items():
            archive.writestr(f"app-1.0/{name.replace('__', '.')}", data)
    return content.getvalue()


def ask(port: int, path: str, **headers: str) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=START_S)
    try:
        connection.request("GET", path, headers=headers)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


class Origin(ThreadingHTTPServer):
    """Serves the archive once the test allows it."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Answer)
        self.content: Final = zipped(autobahn__min__js=SCRIPT)
        self.may_answer: Final = threading.Event()
        self.asked = 0


class _Answer(BaseHTTPRequestHandler):
    server: Origin

    def do_GET(self) -> None:
        self.server.asked += 1
        self.server.may_answer.wait(START_S)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.server.content)

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def origin() -> Iterator[Origin]:
    with Origin() as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.may_answer.set()
        server.shutdown()
        thread.join()


def crossbar_node(folder: Path, port: int, origin: Origin) -> Path:
    """Create the node directory of a project whose pages load Autobahn|JS from an archive."""
    archive = {
        **{"type": "archive", "archive": "autobahn.zip", "object_prefix": "app-1.0", "cache": True, "download": True},
        **{"default_object": "autobahn.min.js", "mime_types": {".min.js": "text/javascript"}},
        "origin": f"http://127.0.0.1:{origin.server_port}/v1.zip",
        "hashes": [hashlib.sha256(origin.content).hexdigest()],
    }
    web = {
        **{"type": "web", "endpoint": {"type": "tcp", "port": port, "interface": "127.0.0.1"}},
        "paths": {"/": {"type": "nodeinfo"}, "ws": {"type": "websocket"}, "autobahn": archive},
    }
    role = {"name": "anonymous", "permissions": [{"uri": "", "match": "prefix", "allow": EVERYTHING}]}
    router = {"type": "router", "realms": [{"name": "realm1", "roles": [role]}], "transports": [web]}
    node = folder / ".crossbar"
    node.mkdir()
    (node / "config.json").write_text(json.dumps({"version": 2, "workers": [router]}))
    return node


def test_a_crossbar_node_serves_while_it_fetches_its_archive(tmp_path: Path, origin: Origin) -> None:
    (port,) = free_ports(1)
    node, log = crossbar_node(tmp_path, port, origin), tmp_path / "log"
    command = [str(Path(sys.executable).with_name("wampha")), "start", "--cbdir", str(node)]
    with log.open("wb") as out:
        process = warm.Popen[bytes](
            command, cwd=tmp_path, env={**os.environ, "no_proxy": "127.0.0.1"}, stdout=out, stderr=out
        )
    try:
        eventually(lambda: origin.asked, START_S, "the node asks for the archive", log.read_text)
        eventually(lambda: serves(port), START_S, "a session", log.read_text)
        assert not (node / "autobahn.zip").exists()
        with ThreadPoolExecutor() as threads:
            early = threads.submit(ask, port, "/autobahn/autobahn.min.js")
            origin.may_answer.set()
            assert early.result(START_S) == (200, SCRIPT)
        assert ask(port, "/autobahn/", Range="bytes=4-11") == (206, b"autobahn")
        assert (node / "autobahn.zip").read_bytes() == origin.content
        assert origin.asked == 1
        process.send_signal(signal.SIGTERM)
        process.wait(STOP_S)
        assert error_lines(log.read_text()) == []
    finally:
        process.kill()
        process.wait(STOP_S)


def test_all_workers_serve_the_current_archive(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    place = tmp_path / "app.zip"
    place.write_bytes(zipped(index__html=b"old", app__js=SCRIPT))
    settings = client_settings(port)
    paths = [{"path": "/", "type": "archive", "archive": place.name, "folder": "app-1.0"}]
    settings["listeners"] = [{**settings["listeners"][0], "paths": paths}]
    settings["node"] = {"name": "a", "workers": 2, "drain": {"spread_s": 0.0, "answer_s": 0.2, "deadline_s": 6.0}}
    node = NodeProcess(tmp_path, "a", port, settings)

    def answers() -> set[tuple[int, bytes]]:
        """Ask over enough connections to reach both workers, except once in 30,000 runs."""
        return {ask(port, "/") for _ in range(16)}

    with node.serving():
        assert answers() == {(200, b"old")}
        assert ask(port, "/app.js") == (200, SCRIPT)
        new = tmp_path / "new.zip"
        new.write_bytes(zipped(index__html=b"new"))
        new.replace(place)
        assert answers() == {(200, b"new")}
        assert ask(port, "/app.js")[0] == 404
        config = tmp_path / "a.yaml"
        config.write_text(config.read_text().replace('"app-1.0"', '"app-2.0"'))
        os.kill(node.pid, signal.SIGHUP)
        node.wait_for_log(r"listeners\[.*\].paths\[/\].folder")
        assert answers() == {(200, b"new")}, "a folder changes with the next start"
        place.unlink()
        assert answers() == {(503, b"The archive for this path cannot be read. See the node's log.\n")}
