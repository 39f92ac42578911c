"""Issuing CAs, revocation lists and removed CAs, on a running node."""

from __future__ import annotations

import json
import os
import signal
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from http.client import HTTPSConnection
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import pytest
from cryptography import x509
from OpenSSL import SSL

from tests.support import mqtt
from tests.support.longpoll import LongPollClient
from tests.support.nodes import START_S, Cluster, eventually, free_ports
from tests.support.pki import IS_CA, Chain, crl, issue, pem, save
from tests.support.wampclient import ABORT, GOODBYE, HELLO, ROLES, WELCOME, ConnectionEndedError, WebSocketConnection
from wampha.cli.operate.admin_client import admin_request
from wampha.extensions.tokens.fetch import tls_context
from wampha.system.tls import ClientTls

ROOT: Final = issue("root", IS_CA)
DEVICES, STAFF, LAPTOPS = (issue(name, IS_CA, by=ROOT) for name in ("devices", "staff", "laptops"))
LAMP, ANN = issue("lamp", by=DEVICES), issue("Users ann", by=STAFF)
FILES: Final = {"cas": pem(DEVICES[0], STAFF[0]), "list": crl(DEVICES)}
GONE: Final = "wamp.error.no_such_principal"
DROPPED: Final = (ConnectionError, ssl.SSLError, ConnectionEndedError)


class Site:
    """Two nodes whose second listeners take client certificates."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.cluster, self.ports, self.opened = folder, Cluster(folder, 1), free_ports(2), ExitStack()
        self.nodes = [self.cluster["a"], self.cluster.observer("b")]
        self.write(nodes=pem(LAPTOPS[0]))
        for node, port in zip(self.nodes, self.ports, strict=True):
            own = save(folder, node.name, issue(node.name, by=LAPTOPS))
            node.settings["cluster"]["tls"] = {**own, "ca": "nodes"}
            node.settings["node"]["run_dir"] = str(folder / f"run-{node.name}")
            node.settings["realms"][0]["resumable_sessions"] = {}
            listener = {
                "endpoint": f"tcp:{port}:interface=127.0.0.1",
                "protocols": ["websocket", "mqtt"],
                "mqtt": {"realm": "realm1"},
                "tls": {**own, "client_ca": "cas", "crl": "list", "client_certificate": "optional"},
                "auth": {"tls": {"role": "anonymous"}, "anonymous": {"role": "anonymous"}},
                "paths": [{"path": "/lp", "type": "longpoll"}],
            }
            node.settings["listeners"].append(listener)

    def write(self, **files: bytes) -> None:
        for name, content in (FILES | files).items():
            (self.folder / name).write_bytes(content)

    def reload(self, **files: bytes) -> None:
        self.write(**files)
        node, line = self.nodes[0], "reloaded the configuration"
        before = node.log().count(line)
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: node.log().count(line) > before, START_S, "a reload", node.log)

    def context(self, chain: Chain) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if chain:
            context.load_cert_chain(*save(self.folder, "client", chain).values())
        return context

    def dial(self, context: ssl.SSLContext, at: int = 0, **options: Any) -> ssl.SSLSocket:
        plain = socket.create_connection(("127.0.0.1", self.ports[at]), START_S)
        return self.opened.enter_context(context.wrap_socket(plain, **options))

    def join(self, chain: Chain, at: int = 0, **details: Any) -> tuple[WebSocketConnection, list[Any]]:
        connection = WebSocketConnection(self.ports[at], "websocket", "json", self.dial(self.context(chain), at))
        connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["tls"], **details}])
        return connection, connection.receive()

    def poller(self, chain: Chain) -> LongPollClient:
        """Open a long-poll connection, whose later requests have no certificate."""
        context = self.context(chain)
        client = LongPollClient(
            0, connect=lambda: HTTPSConnection("127.0.0.1", self.ports[0], timeout=20, context=context)
        )
        context = self.context(())
        return client


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("revocation"))
    try:
        site.cluster.start()
        yield site
    finally:
        for node in site.nodes:
            node.kill()  # a drain would wait for the long-poll clients
        site.cluster.tear_down()


@pytest.fixture
def site(running: Site) -> Iterator[Site]:
    running.reload()
    with running.opened:
        yield running


def test_a_dry_run_counts_the_sessions_of_a_revoked_certificate(site: Site) -> None:
    stolen = issue("stolen", by=DEVICES)
    site.join(stolen)
    site.join(ANN)
    site.write(list=crl(DEVICES, stolen))
    found = json.loads(admin_request(site.folder / "run-a" / "admin.sock", "/reload-dry-run"))
    assert found["sessions_ended"] == 1
    assert found["changed"][0].endswith(".tls.crl (file content)")
    assert site.join(stolen)[1][0] == WELCOME


def test_an_issuing_ca_is_trusted_without_its_siblings(site: Site) -> None:
    assert site.join(LAMP)[1][0] == site.join(LAMP[:1])[1][0] == WELCOME
    with pytest.raises(DROPPED):
        site.join(issue("lamp", by=LAPTOPS))


def test_outgoing_connections_trust_an_issuing_ca(site: Site) -> None:
    context = tls_context(pem(LAPTOPS[0]).decode())
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # these CAs state no key usage
    site.dial(context, server_hostname="a")
    protocol = SimpleNamespace(factory=SimpleNamespace(wrappedFactory=None))
    prepared = ClientTls("a", [site.folder / "nodes"], None).clientConnectionForTLS(protocol)
    with socket.create_connection(("127.0.0.1", site.ports[0])) as plain:
        connection = SSL.Connection(prepared.get_context(), plain)
        connection.set_connect_state()
        connection.do_handshake()


def test_a_node_that_has_not_loaded_the_new_list_differs(site: Site) -> None:
    outdated = site.nodes[1]
    site.reload(list=crl(DEVICES, LAMP))
    eventually(lambda: outdated.status()["differing_keys"] == {"a": ["listeners.tls.crl"]}, START_S, "a difference")
    assert outdated.status()["config"]["differing"] == {}
    site.reload()
    eventually(lambda: outdated.status()["differing_keys"] == {}, START_S, "agreement")


def test_all_common_names_count(site: Site) -> None:
    names = [site.join(issue(each, by=STAFF))[1][2]["authid"] for each in ("Users ann", "ann Users", "ann ann")]
    assert names == ["Users,ann", "ann,Users", "ann"]


@pytest.mark.parametrize(
    "files",
    [{"list": crl(DEVICES, LAMP)}, {"list": crl(ROOT, DEVICES)}, {"cas": pem(STAFF[0])}],
    ids=["leaf", "ca", "removed"],
)
def test_a_reload_ends_the_sessions_of_an_untrusted_certificate(site: Site, files: dict[str, bytes]) -> None:
    sessions = [site.join(LAMP, resumable=True)[0], site.join(LAMP, authmethods=["anonymous"])[0]]
    polling, late, other = site.poller(LAMP).join(authmethods=["tls"]), site.poller(LAMP), site.join(ANN)[0]
    device = mqtt.connect(site.dial(site.context(LAMP)), "lamp")
    site.reload(**files)
    assert [each.receive()[::2] for each in (*sessions, polling)] == [[GOODBYE, GONE]] * 3
    assert [each.kind for each in device.until_closed()] == [mqtt.DISCONNECT]
    late.send(HELLO, "realm1", {"roles": ROLES, "authmethods": ["tls"]})
    with pytest.raises(AssertionError, match="has ended"):
        late.receive()
    with pytest.raises(DROPPED):
        site.join(LAMP, authmethods=["cookie", "anonymous"])
    other.send([32, 1, {}, "com.topic"])
    assert other.receive()[0] == 33


def test_a_revoked_certificate_keeps_no_connection_and_no_tls_session(site: Site) -> None:
    web = site.dial(context := site.context(LAMP))

    def is_dropped(connection: ssl.SSLSocket) -> bool:
        try:
            connection.sendall(b"OPTIONS /lp/open HTTP/1.1\r\nHost: a\r\n\r\n")
            return not connection.recv(9999)
        except DROPPED:
            return True

    assert not is_dropped(web) and not is_dropped(web)
    session = web.session
    site.reload(list=crl(DEVICES, LAMP))
    assert is_dropped(site.dial(context, session=session))
    eventually(lambda: is_dropped(web), START_S, "the open connection is closed")


@pytest.mark.parametrize("at", [0, 1])
def test_a_resume_token_does_not_replace_the_certificate(site: Site, at: int) -> None:
    connection, (_, session, details) = site.join(LAMP, resumable=True)
    connection.close()
    token = {"resume-session": session, "resume-token": details["resume_token"]}
    assert [site.join(each, at, **token)[1][::2] for each in ((), ANN)] == [[ABORT, GONE]] * 2
    assert site.join(issue("lamp", by=DEVICES), at, **token)[1][:2] == [WELCOME, session]


def test_an_expired_list_still_applies_and_is_reported(site: Site) -> None:
    site.reload(list=crl(DEVICES, LAMP, days=-1))
    assert site.join(issue("fan", by=DEVICES))[1][0] == WELCOME
    with pytest.raises(DROPPED):
        site.join(LAMP)
    status = site.nodes[0].status()
    assert status["certificates"]["crl"] and "crl expired on" in status["certificates_late"][0]


def test_an_unusable_renewal_is_a_problem_until_it_is_repaired(site: Site) -> None:
    for extensions in ([x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH])], []):
        save(site.folder, "a", issue("a", *extensions, by=LAPTOPS))
        site.reload()
        assert ("certificate_unusable" in str(site.nodes[0].status()["problems"])) == bool(extensions)
