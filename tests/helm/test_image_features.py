"""Each kind of path, component and HTTPS client works in the read-only image, which leaves out parts of Python."""

from __future__ import annotations

import http.client
import io
import json
import queue
import shutil
import ssl
import subprocess
import sys
import threading
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final, get_args

import pytest

from tests.helm.balancer import Balancer, Target
from tests.helm.containers import START_S, Container, Network, run_once
from tests.helm.images import ROOT, build
from tests.support import mqtt
from tests.support.longpoll import LongPollClient
from tests.support.nodes import ALL_RIGHTS, error_lines, eventually
from tests.support.plugins import rules
from tests.support.wampclient import (
    CALL,
    EVENT,
    HELLO,
    PUBLISH,
    REGISTER,
    ROLES,
    SUBSCRIBE,
    WELCOME,
    AnsweredError,
    ConnectionEndedError,
    Session,
    connect,
)
from wampha.cli.configure.certs import Authority, write
from wampha.config import components
from wampha.config.paths import AnyPath

CA_FILE: Final = "/etc/ssl/certs/ca-certificates.crt"
PATIENCE_S: Final = 2 * START_S  # a dozen Python processes start at once
JOINS: Final = {"realm": "realm1", "role": ALL_RIGHTS["name"]}
OPEN: Final = {"anonymous": {"role": ALL_RIGHTS["name"]}}
WITH_MQTT: Final = {"protocols": ["websocket", "rawsocket", "mqtt"], "mqtt": {"realm": "realm1"}}
TEXTS: Final = {"windows-1252": "5 €", "iso-8859-2": "Łódź", "koi8-r": "мир", "shift_jis": "世界", "gb2312": "你好"}
LARGE: Final = b"0123456789" * 300_000  # the node unpacks a file of this size into /tmp
PAGE: Final = b"<p>page</p>"


def paths(plain: str, secure: str) -> list[dict[str, Any]]:
    """Return one path of each kind. The arguments are the URLs of the web servers outside the container."""
    kinds: dict[str, dict[str, Any]] = {
        "longpoll": {},
        "static": {"directory": "www"},
        "archive": {"archive": "/tmp/site.zip", "origin": f"{secure}/site.zip"},
        "json": {"value": {"a": 1}},
        "redirect": {"url": "/json", "status": 307},
        "info": {},
        "proxy": {"url": plain},
        "publisher": JOINS,
        "caller": JOINS,
        "webhook": {**JOINS, "topic": "test.webhook"},
        "wsgi": {"module": "parts"},
        "resource": {"class": "parts.Page"},
    }
    named = [{"path": f"/{kind}", "type": kind, **more} for kind, more in kinds.items()]
    return [{"path": "/ws", "type": "websocket"}, *named]


def programs(secure: str) -> list[dict[str, Any]]:
    """Return one component of each kind."""
    forwarded = [{"topic": "test.forwarded", "url": f"{secure}/hook"}]
    kinds: dict[str, dict[str, Any]] = {
        "command": {"command": "python3 parts.py", "inherit": ["PATH"]},
        "class": {"class": "parts.Backend", "extra": {"kind": "class"}},
        "callbacks": {"callbacks": {"join": "parts.joined"}},
        "create": {"create": "parts.create", "procedure": "test.authenticate"},
        "callee": {"class": "wampha.components.to_http.Callee", "extra": {"procedure": "test.get", "baseurl": secure}},
        "forwarder": {"class": "wampha.components.to_http.Forwarder", "extra": {"subscriptions": forwarded}},
    }
    client = {"class": "parts.Backend", "extra": {"kind": "router"}, "router": {"url": "wss://localhost:8443/ws"}}
    local = [{"name": name, **JOINS, **more} for name, more in kinds.items()]
    return [*local, {"name": "router", "realm": "realm1", **client}]


def settings(plain: str, secure: str) -> dict[str, Any]:
    ticket = {"type": "dynamic", "authenticator": "test.authenticate"}
    return {
        "node": {"workers": 2, "data_dir": None, "run_dir": "/run/wampha"},
        "plugins": [{"name": "rules", "module": "rules.wasm"}],
        "realms": [
            {"name": "realm1", "roles": [ALL_RIGHTS], "session_details": "crossbar"},
            {"name": "asked", "roles": [{"name": ALL_RIGHTS["name"], "authorizer": "wampha.plugin.rules.authorize"}]},
        ],
        "listeners": [
            {"endpoint": "tcp:8080", "auth": {**OPEN, "ticket": ticket}, "paths": paths(plain, secure), **WITH_MQTT},
            {"endpoint": "tcp:8443", "auth": OPEN, "tls": {"certificate": "localhost.pem", "key": "localhost.key"}},
        ],
        "monitoring": {"endpoint": "ssl:9180:privateKey=/etc/wampha/localhost.key:certKey=/etc/wampha/localhost.pem"},
        "components": programs(secure),
    }


class Outside(BaseHTTPRequestHandler):
    """A web server outside the container. It serves an archive, and a text for each charset."""

    posted: Final[queue.Queue[Any]] = queue.Queue()

    def do_GET(self) -> None:
        name = self.path.removeprefix("/")
        if name in TEXTS:
            return self._answer(TEXTS[name].encode(name), f"text/plain; charset={name}")
        content = io.BytesIO()
        with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr("index.html", PAGE)
            archive.writestr("large.txt", LARGE)
        return self._answer(content.getvalue(), "application/zip")

    def do_POST(self) -> None:
        self.posted.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self._answer(b"", "text/plain")

    def _answer(self, body: bytes, content_type: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """Suppress the request log."""


@contextmanager
def serving(network: Network, context: ssl.SSLContext | None) -> Iterator[str]:
    """Run `Outside` on the containers' network, and yield its URL."""
    with network.host.inside():
        server = ThreadingHTTPServer(("", 0), Outside)
    if context is not None:
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    with server:
        yield f"{'https' if context else 'http'}://{network.address(1)}:{server.server_address[1]}"
        server.shutdown()


@dataclass(frozen=True)
class Node:
    """A running container, and the local port that leads to its first listener."""

    container: Container
    port: int

    def request(self, path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes]:
        """Send a GET request, or a POST request if there is a body."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=START_S)) as connection:
            method = "GET" if body is None else "POST"
            connection.request(method, path, body, {"Content-Type": "application/json", **headers})
            answer = connection.getresponse()
            return answer.status, answer.read()

    def is_complete(self) -> bool:
        """Return True if all components have joined, and the web programs answer."""
        assert self.container.state()["Running"], self.container.logs()
        with suppress(OSError, http.client.HTTPException, ConnectionEndedError, AnsweredError):
            with Session(self.port) as session:
                names = ("command", "class", "callbacks", "router", "authenticate", "get")
                found = [session.call("wamp.registration.lookup", [f"test.{name}"]) for name in names]
                found.append(session.call("wamp.subscription.lookup", ["test.forwarded"]))
            return all(each[0][0] for each in found) and self.request("/wsgi")[0] == self.request("/resource")[0] == 200
        return False


@pytest.fixture(scope="module")
def node(containers: None, network: Network, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Run the image as the manual says: read-only, with /tmp, and with a private CA in place of the public ones."""
    image = build(target="plugins")  # it adds only wasmtime
    folder = tmp_path_factory.mktemp("features")
    authority = Authority.new(30)
    write(folder, "ca", authority.key, authority.certificate)
    write(folder, "localhost", *authority.sign("localhost", [network.address(1)], 10))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "localhost.pem", folder / "localhost.key")
    shutil.copy(Path(__file__).with_name("programs") / "parts.py", folder)
    (folder / "rules.wasm").write_bytes(rules())
    (folder / "www").mkdir()
    (folder / "www" / "index.html").write_bytes(PAGE)
    with ExitStack() as stack:
        plain, secure = (stack.enter_context(serving(network, each)) for each in (None, context))
        (folder / "config.yaml").write_text(json.dumps(settings(plain, secure)))
        for path in (folder, *folder.rglob("*")):
            shutil.chown(path, 10001)
        container = network.run(
            *("features", image, "--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--no-healthcheck"),
            *("--tmpfs", "/run/wampha:mode=1777", "--tmpfs", "/tmp:mode=1777"),
            *("--volume", f"{folder}:/etc/wampha:ro", "--volume", f"{folder}/ca.pem:{CA_FILE}:ro"),
        )
        stack.callback(container.remove)
        target = Target(container.name, container.address(), 8080)
        node = Node(container, stack.enter_context(Balancer(network.host, lambda: [target])).port)
        eventually(node.is_complete, PATIENCE_S, "all programs run", container.logs, poll_s=0.5)
        yield node
        assert error_lines(container.logs()) == []


@pytest.fixture
def session(node: Node) -> Iterator[Session]:
    with Session(node.port) as joined:
        yield joined


def test_the_configuration_has_each_kind_of_path_and_component() -> None:
    kinds = {get_args(each.model_fields["type"].annotation)[0] for each in get_args(get_args(AnyPath)[0])}
    assert {path["type"] for path in paths("", "")} == kinds
    assert {each["name"] for each in programs("")} >= {kind.rstrip("_") for kind in components._KINDS}


# ---- paths


@pytest.mark.parametrize(
    ("path", "status", "content"),
    [
        ("/static/", 200, PAGE),
        ("/json", 200, b'"a"'),
        ("/redirect", 307, b""),
        ("/info", 200, b"WAMP"),
        ("/proxy/koi8-r", 200, TEXTS["koi8-r"].encode("koi8-r")),
        ("/resource", 200, b"resource"),
    ],
)
def test_a_path_answers(node: Node, path: str, status: int, content: bytes) -> None:
    answer = node.request(path)
    assert answer[0] == status and content in answer[1], answer


def test_a_wsgi_application_takes_a_body_that_needs_a_temporary_file(node: Node) -> None:
    assert node.request("/wsgi", b"x" * 300_000) == (200, b"300000")


def test_an_archive_is_downloaded_over_https_and_serves_ranges(node: Node) -> None:
    assert node.request("/archive/") == (200, PAGE)
    assert node.request("/archive/large.txt", Range="bytes=2900003-2900005") == (206, b"345")


def test_long_poll_and_the_http_bridge_reach_the_realm(node: Node, session: Session) -> None:
    session.subscribe("test.", match="prefix")
    LongPollClient(node.port, "/longpoll").join().send(PUBLISH, 1, {}, "test.polled", ["polled"])
    assert session.next(EVENT)[4] == ["polled"]
    assert node.request("/publisher", b'{"topic": "test.posted", "args": ["posted"]}')[0] == 200
    assert session.next(EVENT)[4] == ["posted"]
    assert node.request("/webhook", b'"hooked"')[0] == 202
    assert session.next(EVENT)[4][0]["body"] == '"hooked"'
    assert json.loads(node.request("/caller", b'{"procedure": "test.class"}')[1])["args"] == ["class"]


def test_a_plug_in_decides_and_may_trap(node: Node) -> None:
    for _ in range(4):  # at either worker
        with Session(node.port, realm="asked") as asked:
            for mark in "NTSL":
                with pytest.raises(AnsweredError):
                    asked.publish(f"test.!{mark}")
            asked.publish("test.allowed")


def test_a_kept_mqtt_session_gets_a_wamp_event(node: Node, session: Session) -> None:
    with mqtt.connect(node.port, "lamp", 4, clean=False) as device:
        device.subscribe("lamp/set", options=1)
        device.disconnect()
    session.publish("lamp.set", ["ON"])
    with mqtt.connect(node.port, "lamp", 4, clean=False) as device:
        assert device.message().payload == b"ON"


# ---- components and HTTPS clients


@pytest.mark.parametrize("kind", ["command", "class", "callbacks", "router"])
def test_a_component_answers(session: Session, kind: str) -> None:
    assert session.call(f"test.{kind}") == [[kind]]


def test_a_created_function_checks_a_login(node: Node) -> None:
    with connect(node.port) as connection:
        connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": "joe"}])
        connection.receive()
        connection.send([5, "secret", {}])  # AUTHENTICATE
        assert connection.receive()[0] == WELCOME


@pytest.mark.parametrize("charset", TEXTS)
def test_a_callee_decodes_an_https_response(session: Session, charset: str) -> None:
    ((answer,),) = session.call("test.get", [], {"url": f"/{charset}"})
    assert answer["content"] == TEXTS[charset]


def test_a_forwarder_posts_over_https(session: Session) -> None:
    session.publish("test.forwarded", [1])
    assert Outside.posted.get(timeout=START_S) == {"args": [1], "kwargs": {}}


def test_a_component_finds_the_cas_without_the_environment_of_the_node(session: Session) -> None:
    assert session.call("test.authorities") == [[1]]


def test_the_commands_trust_the_cas_of_the_image(node: Node) -> None:
    assert node.container.exec("wampha", "call", "--raw", "--url", "wss://localhost:8443/ws", "test.class") == "class"
    # A busy machine can make the node report a problem, so the exit status may be 1.
    told = node.container.exec("wampha", "status", "--json", "--url", "https://localhost:9180", check=False)
    assert "nodes" in json.loads(told)


def test_the_image_trusts_the_public_cas(image: str) -> None:
    count = "import ssl; print(ssl.create_default_context().cert_store_stats()['x509_ca'])"
    assert int(run_once(image, "--entrypoint", json.dumps(["python3", "-c", count])).output) > 100


def test_the_check_of_the_build_names_each_missing_module(tmp_path: Path) -> None:
    child = tmp_path / "wampha/extensions/uplinks/child"
    child.mkdir(parents=True)
    (child / "library.py").write_text("def use_own_library(): pass")
    for name, text in {"__init__": "", "first": "import gone", "later": "def f():\n    from json import lost"}.items():
        (tmp_path / "wampha" / f"{name}.py").write_text(text)
    command = [sys.executable, "-S", ROOT / "packaging" / "image" / "import_all.py"]
    ended = subprocess.run(command, env={"PYTHONPATH": str(tmp_path)}, capture_output=True, text=True, check=False)
    assert ended.returncode == 1
    assert "wampha.first: No module named 'gone'" in ended.stderr and "'json.lost'" in ended.stderr


# ---- workers


@pytest.mark.parametrize("transport", ["websocket", "rawsocket"])
def test_requests_in_one_write_take_effect_in_order_at_each_worker(node: Node, transport: str) -> None:
    workers: set[str] = set()

    def attempt() -> bool:
        with Session(node.port, transport, after=4) as session:
            name = f"test.order.{session.id}"
            session.connection.send_many(
                [
                    [SUBSCRIBE, 1, {}, name],
                    [PUBLISH, 2, {"exclude_me": False}, name, ["event"]],
                    [REGISTER, 3, {}, name],
                    [CALL, 4, {}, name, ["result"]],
                ]
            )
            assert session.next(EVENT)[4] == ["event"]
            session.answer_invocation()
            assert session.answer(4)[3] == ["result"]
            workers.add(session.welcome["authextra"]["x_cb_worker"])
        return len(workers) == 2

    eventually(attempt, START_S, "a session at each worker")
