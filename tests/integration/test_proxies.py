"""nginx and HAProxy, configured as in the manual, pass each client's address to three nodes.

The page's other proxies are in `test_other_proxies.py`.

On loopback a client can choose its address: 127.0.0.0/8 has enough of them.
"""

from __future__ import annotations

import json
import os
import signal
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.proxies import Site, answers, haproxy_example, line, nginx, program, write_certificate
from tests.support.longpoll import LongPollClient
from tests.support.nodes import ALL_RIGHTS, MEANT, START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.wampclient import (
    ABORT,
    EVENT,
    HELLO,
    INVOCATION,
    ROLES,
    WAIT_S,
    WELCOME,
    YIELD,
    Connection,
    ConnectionEndedError,
    Session,
    WebSocketConnection,
    connect,
)

REUSING: Final = """
listen requests
    mode http
    bind 127.0.0.1:{}
    option forwardfor
    http-reuse always
    server a 127.0.0.1:{} maxconn 1
"""
NEAR: Final = "127.0.0.41"  # the address that may publish over HTTP
AUTHENTICATOR: Final = "com.example.authenticate"
CHALLENGE, AUTHENTICATE = 4, 5
FAILURES_MAX: Final = 10  # per address; lower than the number of devices on each node


@dataclass
class Place:
    """Three nodes, each with three listeners behind proxies, and the proxies' ports."""

    cluster: Cluster
    nginx: int  # HTTPS port
    haproxy: int
    haproxy_tls: int  # passes TLS through to the nodes
    haproxy_http: int  # sends all requests to node a over one connection
    forwarded: dict[str, int]  # ports of nodes a, b and c for nginx
    told: dict[str, int]  # their ports for HAProxy


def listeners(port: int, forwarded: int, told: int, encrypted: int) -> list[dict[str, Any]]:
    """Return a node's listeners: one for tests, one for nginx and two for HAProxy."""
    ticket = {"principals": {"joe": {"ticket": "right", "role": ALL_RIGHTS["name"]}}}
    proxies = {"addresses": ["127.0.0.1"], "header": "proxy-protocol"}
    anonymous = {"anonymous": {"role": ALL_RIGHTS["name"]}}
    return [
        {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": anonymous},
        {
            "endpoint": f"tcp:{forwarded}:interface=127.0.0.1",
            "protocols": ["websocket"],
            "trusted_proxies": {**proxies, "header": "x-forwarded-for"},
            "auth": {
                "ticket": {"type": "dynamic", "authenticator": AUTHENTICATOR},
                "cookie": {"login": False},
            },
            "paths": [
                {"path": "/publish", "type": "publisher", "realm": "realm1", "role": "anonymous", "networks": [NEAR]},
                {"path": "/ws/lp", "type": "longpoll", "auth": anonymous},
            ],
        },
        {
            "endpoint": f"tcp:{told}:interface=127.0.0.1",
            "trusted_proxies": proxies,
            "auth": {**anonymous, "ticket": ticket},
        },
        {
            "endpoint": f"tcp:{encrypted}:interface=127.0.0.1",
            "trusted_proxies": proxies,
            "tls": {"certificate": "proxy.pem", "key": "proxy.key"},
            "auth": anonymous,
        },
    ]


def of_haproxy(folder: Path, port: int, nodes: dict[str, int]) -> str:
    """Return the HAProxy example for these node ports, under a name of its own."""
    own = {"wampha": f"at-{port}", "bind :8080": f"bind 127.0.0.1:{port}"}
    return haproxy_example(Site.on_loopback(folder, port, nodes), "HAProxy", own)


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    haproxy = program("haproxy")
    folder = tmp_path_factory.mktemp("proxies")
    write_certificate(folder)
    cluster = Cluster(folder)
    forwarded, told, encrypted = (dict(zip("abc", free_ports(3), strict=True)) for _ in range(3))
    for node in cluster:
        ports = (forwarded[node.name], told[node.name], encrypted[node.name])
        node.settings["listeners"] = listeners(node.port, *ports)
        node.settings["realms"] = [{"name": "realm1", "roles": [MEANT]}]
        node.settings["limits"] = {"address_failures_max": FAILURES_MAX}
    made = Place(cluster, *free_ports(4), forwarded, told)
    nginx_command = nginx(Site.on_loopback(folder, made.nginx, forwarded))
    passing = of_haproxy(folder, made.haproxy, told) + of_haproxy(folder, made.haproxy_tls, encrypted)
    (folder / "haproxy.cfg").write_text(passing + REUSING.format(made.haproxy_http, forwarded["a"]))
    with ExitStack() as stack:
        log = stack.enter_context((folder / "proxies.log").open("wb"))
        stack.callback(cluster.end)
        for command in (nginx_command, [haproxy, "-db", "-f", "haproxy.cfg"]):
            process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=subprocess.STDOUT)
            stack.callback(process.wait, START_S)
            stack.callback(process.terminate)
        cluster.start()
        for port in (made.nginx, made.haproxy, made.haproxy_tls):
            eventually(partial(answers, port), START_S, "a proxy", (folder / "proxies.log").read_text)
        yield made
        cluster.check_logs()


def log_in(connection: Connection, authid: str, ticket: str, meanwhile: Callable[[], None] = lambda: None) -> list[Any]:
    """Log in with a ticket and return the router's last message."""
    connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": authid}])
    assert connection.receive()[0] == CHALLENGE
    connection.send([AUTHENTICATE, ticket, {}])
    meanwhile()
    return connection.receive()


def test_behind_haproxy_each_client_has_its_own_address(place: Place) -> None:
    ways = [
        (place.haproxy, "rawsocket", False),
        (place.haproxy, "websocket", False),
        (place.haproxy_tls, "rawsocket", True),
        (place.haproxy_tls, "websocket", True),
    ]
    with place.cluster["a"].session() as watcher:
        watcher.subscribe("wamp.session.on_join")
        for number, (port, transport, tls) in enumerate(ways, start=11):
            address = f"127.0.0.{number}"
            connected = line(port, address, tls=tls)
            told = f"tcp4:{address}:{connected.getsockname()[1]}"
            with Session(port, transport, connected=connected) as session:
                joined = next(
                    each for each in iter(lambda: watcher.next(EVENT)[4][0], None) if each["session"] == session.id
                )
                assert joined["transport"]["peer"] == told
                assert session.call("wamp.session.get", [session.id])[0][0]["transport"]["peer"] == told
                place.cluster.wait_for_log(f"{told} {transport}")


class Page(WebSocketConnection):
    """A browser connection with forged headers."""

    head = ""

    def headers(self) -> str:
        return "X-Forwarded-For: 6.6.6.6, 127.0.0.1\r\nX-Forwarded-Proto: http\r\nOrigin: https://127.0.0.1\r\n"

    def answered(self, head: str) -> None:
        self.head = head


def test_behind_nginx_address_scheme_and_host_are_correct_and_cannot_be_forged(place: Place) -> None:
    with place.cluster["b"].session() as authenticator:
        authenticator.register(AUTHENTICATOR)
        seen = []

        def answer() -> None:
            _, request, _, _, (_, authid, details) = authenticator.next(INVOCATION)[:5]
            seen.append(details["transport"])
            authenticator.connection.send([YIELD, request, {}, [{"role": "anonymous", "authid": authid}]])

        for port, address, tls in ((place.nginx, "127.0.0.21", True), (place.forwarded["c"], "127.0.0.22", False)):
            connected = line(port, address, tls=tls)
            with Page(port, "websocket", "json", connected) as browser:
                assert "; Secure" in browser.head  # the page's origin has HTTPS
                welcome = log_in(browser, "eva", "x", answer)
                assert welcome[0] == WELCOME
                peer = f"tcp4:{address}:{0 if tls else connected.getsockname()[1]}"
                assert (seen[-1]["peer"], seen[-1]["is_secure"]) == (peer, tls)
                assert "x-forwarded-for" not in seen[-1]["http_headers_received"]
                place.cluster.wait_for_log(f"{peer} websocket json")


def test_behind_nginx_a_long_poll_session_works_over_all_nodes(place: Place) -> None:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

    def dial() -> HTTPConnection:
        source = ("127.0.0.23", 0)
        return HTTPSConnection("127.0.0.1", place.nginx, timeout=WAIT_S, source_address=source, context=context)

    client = LongPollClient(0, "/ws/lp", dial).join()
    for number in range(1, 7):
        client.send(48, number, {}, "wamp.session.get", [client.session])
        assert client.receive()[3][0]["transport"]["peer"] == "tcp4:127.0.0.23:0"
    assert client.post("close")[0] == 204


def test_requests_that_share_a_connection_keep_their_own_client_addresses(place: Place) -> None:
    body, headers = b'{"topic": "com.example.x"}', {"Content-Type": "application/json", "X-Forwarded-For": NEAR}
    for address, status in ((NEAR, 200), ("127.0.0.42", 403)) * 2:
        connection = HTTPConnection("127.0.0.1", place.haproxy_http, WAIT_S, source_address=(address, 0))
        with closing(connection):
            connection.request("POST", "/publish", body, headers)
            assert connection.getresponse().status == status


def test_only_trusted_proxies_may_send_client_details_and_they_must(place: Place) -> None:
    header = b"PROXY TCP4 6.6.6.6 127.0.0.1 1 2\r\n"
    for address, sent in (("127.0.0.31", header), ("127.0.0.1", b"\x7f\xf1\0\0"), ("127.0.0.1", header[:20] + b"\r\n")):
        with line(place.told["a"], address) as stranger:
            stranger.sendall(sent + b"\x7f\xf1\0\0")
            heard = b""
            try:
                while part := stranger.recv(1000):
                    heard += part
            except ConnectionResetError:
                pass
            assert not heard.startswith(b"\x7f")
    with pytest.raises(ConnectionEndedError, match="400 Bad Request"):
        connect(place.forwarded["a"])
    place.cluster["a"].wait_for_log("refused 1 connection.*PROXY header.*127.0.0.31")
    place.cluster["a"].wait_for_log(
        "refused a trusted proxy .* did not name its client in x-forwarded-for.*tcp4:127.0.0.1:.*no X-Forwarded-For"
    )


def test_a_hundred_failing_devices_lock_out_no_other_client(place: Place) -> None:
    for device in range(1, 101):
        with connect(0, "rawsocket", connected=line(place.haproxy, f"127.0.1.{device}")) as connection:
            # the ticket was checked, so the login was not throttled
            assert log_in(connection, f"device{device}", "old")[0] == ABORT
        with connect(0, "rawsocket", connected=line(place.haproxy, "127.0.0.5")) as connection:
            assert log_in(connection, "joe", "right")[0] == WELCOME


def limit_connections(node: NodeProcess, count: int) -> None:
    node.settings["limits"]["connections_max"] = count
    node.log_path.with_suffix(".yaml").write_text(json.dumps(node.settings))
    os.kill(node.pid, signal.SIGHUP)


@pytest.fixture
def full_node(place: Place) -> Iterator[NodeProcess]:
    """Fill a node with a direct client, which no proxy counts."""
    node = place.cluster["c"]
    with node.session():
        limit_connections(node, 1)
        eventually(lambda: node.status()["full"], START_S, "the node is full", node.log)
        yield node
        limit_connections(node, 1000)
        eventually(lambda: not node.status()["full"], START_S, "the node has room", node.log)


@pytest.mark.parametrize("proxy", ["haproxy", "nginx"])
def test_the_retry_of_a_refused_client_reaches_another_node(place: Place, full_node: NodeProcess, proxy: str) -> None:
    port = getattr(place, proxy)
    refusals = full_node.status()["counters"].get("connections_refused_max", 0)
    with ExitStack() as stack:

        def is_admitted() -> bool:
            connected = line(port, "127.0.0.1", tls=proxy == "nginx")
            with suppress(ConnectionEndedError):
                stack.callback(connect(port, "websocket", connected=connected).close)
                return True
            connected.close()
            return False

        for _ in range(10):
            assert is_admitted() or is_admitted()
    assert full_node.status()["counters"]["connections_refused_max"] > refusals
