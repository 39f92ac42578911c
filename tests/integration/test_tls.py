"""TLS for clients: versions and ciphers, client certificates, and certificate renewal without dropping sessions."""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import socket
import ssl
from collections.abc import Callable, Iterator
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any, Final

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.support.longpoll import LongPollClient
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, eventually, free_ports
from tests.support.tlsoffers import (
    FORWARD_SECRET_AEAD,
    HANDSHAKE_FAILURE,
    NEW_SUITES,
    OLD_SUITES,
    PROTOCOL_VERSION,
    SSL3,
    TLS10,
    TLS11,
    TLS12,
    TLS13,
    ask,
    client_hello,
    suites_of,
)
from tests.support.wampclient import (
    ERROR,
    HELLO,
    INVOCATION,
    REGISTER,
    REGISTERED,
    ROLES,
    TRANSPORTS,
    YIELD,
    Connection,
    ConnectionEndedError,
    RawSocketConnection,
    WebSocketConnection,
)
from wampha.cli.configure.certs import CA, Authority, write

ECDHE_CBC: Final = {0xC009, 0xC00A, 0xC023, 0xC024}  # among Twisted's defaults: older ciphers with forward secrecy
WELCOME, ABORT, CHALLENGE, AUTHENTICATE = 2, 3, 4, 5
KINDS: Final = {"websocket": WebSocketConnection, "rawsocket": RawSocketConnection}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create a server certificate, and client certificates that are known, unknown, expired or from another CA."""
    folder = tmp_path_factory.mktemp("tls")
    authority, stranger = Authority.new(30), Authority.new(30, "another CA")
    write(folder, CA, authority.key, authority.certificate)
    write(folder, "other-ca", stranger.key, stranger.certificate)
    write(folder, "server", *authority.sign("localhost", ["127.0.0.1"], 30))
    write(folder, "joe", *authority.sign("joe", [], 30))
    write(folder, "eva", *authority.sign("eva", [], 30))
    write(folder, "late", *authority.sign("late", [], 0))
    write(folder, "foreign", *stranger.sign("foreign", [], 30))
    write(folder, "rsa", *with_rsa_key(authority))
    return folder


def with_rsa_key(authority: Authority) -> tuple[Any, x509.Certificate]:
    """Return an RSA key and a server certificate, which would allow all old key exchanges."""
    key, model = rsa.generate_private_key(65537, 2048), authority.sign("localhost", [], 30)[1]
    builder = x509.CertificateBuilder(model.issuer, model.subject, key.public_key(), model.serial_number)
    builder = builder.not_valid_before(model.not_valid_before_utc).not_valid_after(model.not_valid_after_utc)
    return key, builder.sign(authority.key, hashes.SHA256())


def fingerprint(path: Path) -> str:
    """Return the certificate's fingerprint in the format that authenticators receive."""
    return x509.load_pem_x509_certificate(path.read_bytes()).fingerprint(hashes.SHA256()).hex(":").upper()


@pytest.fixture
def node(tmp_path: Path, folder: Path) -> Iterator[Callable[..., NodeProcess]]:
    """Yield a factory for a TLS node. Its files are copies that the test may change."""
    made: list[NodeProcess] = []

    def make(auth: dict[str, Any] | None = None, **tls: Any) -> NodeProcess:
        shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
        (port,) = free_ports(1)
        settings = {
            "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
            "listeners": [
                {
                    "endpoint": f"tcp:{port}:interface=127.0.0.1",
                    "tls": {"certificate": "server.pem", "key": "server.key", **tls},
                    "auth": auth or {"anonymous": {"role": "anonymous"}},
                    "paths": [{"path": "/lp", "type": "longpoll"}],
                }
            ],
        }
        node = NodeProcess(tmp_path, "node", port, settings).launch()
        made.append(node)
        eventually(lambda: "accepts" in node.log(), START_S, "a listener", node.log)
        return node

    yield make
    for each in made:
        each.end()
        each.check_log()


def context(folder: Path, client: str | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=str(folder / "ca.pem"))
    if client:
        context.load_cert_chain(folder / f"{client}.pem", folder / f"{client}.key")
    return context


class Encrypted:
    """A client over TLS."""

    def __init__(
        self, node: NodeProcess, how: ssl.SSLContext, transport: str = "rawsocket", name: str = "localhost"
    ) -> None:
        kind: Any = KINDS[transport]
        plain = socket.create_connection(("127.0.0.1", node.port), timeout=10)
        secure = how.wrap_socket(plain, server_hostname=name)
        self.version = secure.version()
        self.cipher = secure.cipher()
        self.chosen = secure.selected_alpn_protocol()
        self.shown = secure.getpeercert(binary_form=True)
        self.connection: Connection = kind(node.port, transport, "json", secure)

    def join(self, **details: Any) -> list[Any]:
        self.connection.send([HELLO, "realm1", {"roles": ROLES, **details}])
        return self.connection.receive()

    def __enter__(self) -> Encrypted:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()


def refused(node: NodeProcess, how: ssl.SSLContext, why: str, name: str = "localhost") -> None:
    """Check that the client is refused and that the log gives the reason."""
    before = node.log().count("TLS handshake")
    with pytest.raises((OSError, ConnectionEndedError)), Encrypted(node, how, name=name) as client:
        client.join()
    eventually(lambda: node.log().count("TLS handshake") > before, 5, "a line about the handshake", node.log)
    handshakes = [line for line in node.log().splitlines() if "TLS handshake" in line]
    assert why in handshakes[-1], node.log()


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_clients_join_over_tls(node: Callable[..., NodeProcess], folder: Path, transport: str) -> None:
    how = context(folder)
    how.set_alpn_protocols(["h2", "http/1.1"])  # as browsers do; the node picks none and still accepts
    with Encrypted(node(), how, transport) as client:
        assert (client.version, client.chosen) == ("TLSv1.3", None)
        assert client.join()[0] == WELCOME


def offered(port: int, version: ssl.TLSVersion, ciphers: str | None = None) -> str | None:
    """Return the cipher negotiated with a client that offers only this version, or None."""
    how = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    how.check_hostname, how.verify_mode = False, ssl.CERT_NONE
    how.minimum_version = how.maximum_version = version
    if ciphers:
        how.set_ciphers(ciphers)
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=10) as plain, how.wrap_socket(plain) as secure:
            return secure.cipher()[0]  # type: ignore[index]
    except (ssl.SSLError, ConnectionResetError):
        return None


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_only_versions_and_ciphers_that_are_safe_are_offered(node: Callable[..., NodeProcess]) -> None:
    port = node().port
    weak = "AES128-SHA:AES256-SHA:AES128-GCM-SHA256:ECDHE-ECDSA-AES128-SHA:ECDHE-ECDSA-AES256-SHA384@SECLEVEL=0"
    strong = "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305"
    assert offered(port, ssl.TLSVersion.TLSv1_3)
    assert offered(port, ssl.TLSVersion.TLSv1_2, strong) in strong.split(":")
    assert offered(port, ssl.TLSVersion.TLSv1_2, weak) is None
    assert offered(port, ssl.TLSVersion.TLSv1_1, "ALL@SECLEVEL=0") is None
    assert offered(port, ssl.TLSVersion.TLSv1, "ALL@SECLEVEL=0") is None


@pytest.mark.parametrize("shown", ["server", "rsa"])
def test_all_that_is_offered_has_forward_secrecy_and_authenticated_encryption(
    node: Callable[..., NodeProcess], shown: str
) -> None:
    port = node(certificate=f"{shown}.pem", key=f"{shown}.key").port

    def dial() -> socket.socket:
        return socket.create_connection(("127.0.0.1", port), timeout=10)

    offered = suites_of(dial, TLS12)
    assert len(offered) >= 3 and set(offered) <= FORWARD_SECRET_AEAD
    assert set(suites_of(dial, TLS13)) >= {0x1301, 0x1302, 0x1303}
    weak = [suite for suite in OLD_SUITES if suite not in offered]
    assert ask(dial, client_hello(TLS12, weak)).alert == HANDSHAKE_FAILURE
    for version in (SSL3, TLS10, TLS11):
        assert ask(dial, client_hello(version, OLD_SUITES)).alert == PROTOCOL_VERSION
    compressing = client_hello(TLS12, OLD_SUITES, compressions=b"\1\0")
    assert ask(dial, compressing).suite in offered, "and it does not compress, which `ask` sees to"


def test_only_tls_1_3_is_offered_if_configured(node: Callable[..., NodeProcess]) -> None:
    port = node(minimum_version="1.3").port

    def dial() -> socket.socket:
        return socket.create_connection(("127.0.0.1", port), timeout=10)

    for version in (SSL3, TLS10, TLS11, TLS12):
        assert ask(dial, client_hello(version, (*OLD_SUITES, *NEW_SUITES))).alert == PROTOCOL_VERSION
    assert suites_of(dial, TLS13)


def test_a_version_below_the_minimum_is_refused_and_logged(node: Callable[..., NodeProcess], folder: Path) -> None:
    running = node(minimum_version="1.3")
    old = context(folder)
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    refused(running, old, "unsupported protocol")


@pytest.mark.parametrize(
    ("client", "why"),
    [(None, "did not return a certificate"), ("foreign", "certificate verify failed"), ("late", "verify failed")],
)
def test_a_client_without_a_good_certificate_is_refused_where_one_is_required(
    node: Callable[..., NodeProcess], folder: Path, client: str | None, why: str
) -> None:
    refused(node(client_ca="ca.pem"), context(folder, client), why)


def test_a_client_that_does_not_trust_the_server_refuses_to_connect(
    node: Callable[..., NodeProcess], folder: Path
) -> None:
    how = ssl.create_default_context(cafile=str(folder / "other-ca.pem"))
    refused(node(), how, "unknown ca")


@pytest.mark.parametrize(
    ("shown", "name", "why"),
    [("server", "elsewhere.example.org", "bad certificate"), ("late", "late", "certificate expired")],
    ids=["wrong name", "expired"],
)
def test_a_client_refuses_a_wrong_server_certificate(
    node: Callable[..., NodeProcess], folder: Path, shown: str, name: str, why: str
) -> None:
    refused(node(certificate=f"{shown}.pem", key=f"{shown}.key"), context(folder), why, name)


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_client_is_identified_by_its_certificate(
    node: Callable[..., NodeProcess], folder: Path, transport: str
) -> None:
    joe = {"certificate-sha256": fingerprint(folder / "joe.pem"), "role": "anonymous"}
    auth = {"tls": {"principals": {"joe@example.org": joe}}}
    running = node(auth, client_ca="ca.pem", client_certificate="optional")
    with Encrypted(running, context(folder, "joe"), transport) as client:
        code, _, details = client.join(authmethods=["tls"])
        assert (code, details["authid"], details["authmethod"]) == (WELCOME, "joe@example.org", "tls")
    for who in ("eva", None):
        with Encrypted(running, context(folder, who), transport) as client:
            assert client.join(authmethods=["tls"])[::2] == [ABORT, "wamp.error.authentication_failed"]


def test_a_sha1_fingerprint_admits_only_its_certificate(node: Callable[..., NodeProcess], folder: Path) -> None:
    certificate = ssl.PEM_cert_to_DER_cert((folder / "joe.pem").read_text())
    joe = {"certificate-sha1": hashlib.sha1(certificate).hexdigest(), "role": "anonymous"}
    running = node({"tls": {"principals": {"joe@example.org": joe}}}, client_ca="ca.pem", client_certificate="optional")
    with Encrypted(running, context(folder, "joe")) as client:
        code, _, details = client.join(authmethods=["tls"])
        assert (code, details["authid"]) == (WELCOME, "joe@example.org")
    with Encrypted(running, context(folder, "eva")) as client:
        assert client.join(authmethods=["tls"])[::2] == [ABORT, "wamp.error.authentication_failed"]


def test_a_long_poll_client_is_identified_by_its_certificate(node: Callable[..., NodeProcess], folder: Path) -> None:
    joe = {"certificate-sha256": fingerprint(folder / "joe.pem"), "role": "anonymous"}
    running = node({"tls": {"principals": {"joe": joe}}}, client_ca="ca.pem", client_certificate="optional")

    def client(who: str) -> LongPollClient:
        how = context(folder, who)
        return LongPollClient(0, connect=lambda: HTTPSConnection("localhost", running.port, timeout=20, context=how))

    welcome = client("joe").join(authmethods=["tls"]).welcome
    assert (welcome["authid"], welcome["authmethod"]) == ("joe", "tls")
    with pytest.raises(AssertionError, match="wrong credentials"):
        client("eva").join(authmethods=["tls"])


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_an_authenticator_decides_on_certificate_and_anonymous_logins(
    node: Callable[..., NodeProcess], folder: Path, transport: str
) -> None:
    asked = {"type": "dynamic", "authenticator": "com.example.authenticate"}
    tickets = {"principals": {"authenticator": {"ticket": "t", "role": "anonymous"}}}
    running = node(
        {"ticket": tickets, "tls": asked, "anonymous": asked}, client_ca="ca.pem", client_certificate="optional"
    )
    with Encrypted(running, context(folder)) as authenticator:
        assert authenticator.join(authmethods=["ticket"], authid="authenticator")[0] == CHALLENGE
        authenticator.connection.send([AUTHENTICATE, "t", {}])
        assert authenticator.connection.receive()[0] == WELCOME
        authenticator.connection.send([REGISTER, 1, {}, "com.example.authenticate"])
        assert authenticator.connection.receive()[0] == REGISTERED
        for method, who, said, outcome in [
            ("tls", "joe", {"role": "anonymous", "authid": "joe@example.org"}, (WELCOME, "joe@example.org")),
            ("tls", "eva", None, (ABORT, "com.no")),
            ("anonymous", None, {"role": "anonymous"}, (WELCOME, None)),
            ("anonymous", None, {"role": 5}, (ABORT, "wamp.error.authentication_failed")),
        ]:
            with Encrypted(running, context(folder, who), transport) as client:
                client.connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": [method]}])
                _, invocation, _, _, (_, _, details) = authenticator.connection.receive()
                assert details["authmethod"] == method
                shown = details["transport"].get("client_cert")
                assert (shown and shown["sha256"]) == (who and fingerprint(folder / f"{who}.pem"))
                answer = [YIELD, invocation, {}, [said]] if said else [ERROR, INVOCATION, invocation, {}, "com.no"]
                authenticator.connection.send(answer)
                code, _, last = client.connection.receive()
                if code == WELCOME:
                    assert (last["authmethod"], last["authprovider"]) == (method, "dynamic")
                    last = last["authid"] if method == "tls" else None
                assert (code, last) == outcome


def test_a_tls_endpoint_offers_only_current_versions_with_forward_secrecy(tmp_path: Path, folder: Path) -> None:
    (port,) = free_ports(1)
    files = f"privateKey={folder / 'server.key'}:certKey={folder / 'server.pem'}"
    settings = {
        "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
        "listeners": [
            {"endpoint": f"ssl:{port}:interface=127.0.0.1:{files}", "auth": {"anonymous": {"role": "anonymous"}}}
        ],
    }
    running = NodeProcess(tmp_path, "node", port, settings).launch()
    try:
        eventually(lambda: "accepts" in running.log(), START_S, "a listener", running.log)
        with Encrypted(running, context(folder)) as client:
            assert client.join()[0] == WELCOME

        def dial() -> socket.socket:
            return socket.create_connection(("127.0.0.1", port), timeout=10)

        for version in (SSL3, TLS10, TLS11):
            assert ask(dial, client_hello(version, OLD_SUITES)).alert == PROTOCOL_VERSION
        assert set(suites_of(dial, TLS12)) <= FORWARD_SECRET_AEAD | ECDHE_CBC
    finally:
        running.end()


def test_new_certificates_are_shown_after_sighup_and_no_session_is_dropped(
    node: Callable[..., NodeProcess], folder: Path, tmp_path: Path
) -> None:
    running = node()
    with Encrypted(running, context(folder)) as before:
        assert before.join()[0] == WELCOME
        authority = Authority.load(folder)
        (tmp_path / "server.key").unlink()
        write(tmp_path, "server", *authority.sign("localhost", ["127.0.0.1"], 60))
        os.kill(running.pid, signal.SIGHUP)
        section = r"listeners\[tcp:\S+\].tls"
        running.wait_for_log(rf"changed: {section}.certificate \(file content\), {section}.key \(file content\)$")
        with Encrypted(running, context(folder)) as after:
            assert after.join()[0] == WELCOME
            assert after.shown != before.shown
        before.connection.send([32, 1, {}, "com.topic"])
        assert before.connection.receive()[0] == 33


def test_mismatched_files_leave_the_old_certificate_in_place(
    node: Callable[..., NodeProcess], folder: Path, tmp_path: Path
) -> None:
    running = node()
    running.expect_log("reload failed, keeping the old configuration")
    running.expect_log(r"yaml:\d+:\d+: listeners\[0\].tls.key: .*server.key is not a PEM private key")
    shutil.copy(folder / "joe.key", tmp_path / "server.key")
    os.kill(running.pid, signal.SIGHUP)
    eventually(lambda: "keeping the old configuration" in running.log(), 5, "the refusal", running.log)
    with Encrypted(running, context(folder)) as client:
        assert client.join()[0] == WELCOME
