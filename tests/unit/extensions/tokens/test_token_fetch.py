"""Fetch keys from a mock provider over real HTTP."""

from __future__ import annotations

import gc
import json
import socket
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.support.provider import DISCOVERY, Provider
from tests.support.threaded_server import serving
from tests.unit.extensions.tokens.files import write
from wampha.config.load import load
from wampha.extensions.tokens import fetch as module
from wampha.extensions.tokens.fetch import DOCUMENT_BYTES_MAX, Source, fetch
from wampha.extensions.tokens.keys import KeysUnusable


@pytest.fixture
def server() -> Iterator[Provider]:
    with Provider() as provider:
        yield provider


def source(server: Provider, **changes: Any) -> Source:
    return Source(server.url, None, False, None, None)._replace(**changes)


def document(value: Any) -> tuple[int, dict[str, str], bytes]:
    return 200, {}, json.dumps(value).encode()


@pytest.mark.parametrize(
    ("header", "refresh_s"), [("no-cache", 300), ("public, max-age=900", 900), ("max-age=99999", 3600)]
)
def test_discovery_and_a_redirect_lead_to_the_keys(server: Provider, header: str, refresh_s: int) -> None:
    server.replies["/jwks"] = (302, {"Location": "/moved"}, b"")
    server.replies["/moved"] = (200, {"Cache-Control": header}, json.dumps(server.jwks()).encode())
    assert fetch(source(server)) == (server.jwks()["keys"], refresh_s)


@pytest.mark.limit("DOCUMENT_BYTES_MAX", "KEY_REDIRECTS_MAX")
@pytest.mark.parametrize(
    ("path", "reply", "error"),
    [
        (DISCOVERY, document({"issuer": "other", "jwks_uri": "x"}), "is for issuer 'other'"),
        (DISCOVERY, document([]), "no jwks_uri"),
        ("/jwks", (503, {}, b""), "HTTP status 503"),
        ("/jwks", (200, {}, b"<html>"), "is not JSON"),
        ("/jwks", (200, {}, b"[" * 100_000), "is not JSON"),
        ("/jwks", (200, {}, b" " * (DOCUMENT_BYTES_MAX + 1)), "is larger than"),
        ("/jwks", (302, {"Location": "/jwks"}, b""), "redirected more than 3 times"),
        ("/jwks", (302, {"Location": "file:///nonexistent"}, b""), "starts with https://"),
    ],
    ids=range(8),
)
def test_a_bad_reply_is_explained(server: Provider, path: str, reply: Any, error: str) -> None:
    server.replies[path] = reply
    with pytest.raises(KeysUnusable, match=error):
        fetch(source(server))


def test_a_silent_or_stopped_provider_is_explained(server: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "FETCH_S", 0.05)
    server.answering.clear()
    with pytest.raises(KeysUnusable, match="timed out"):
        fetch(source(server))
    server.stop()
    with pytest.raises(KeysUnusable, match="cannot get") as raised:
        fetch(source(server, jwks_url=server.jwks_url + "?apikey=hidden"))
    assert "hidden" not in str(raised.value)


def test_a_private_ca_is_trusted_only_if_configured_and_https_never_falls_back(
    server: Provider, tmp_path: Path
) -> None:
    ca, context = certificate_for_localhost(tmp_path)
    with Provider(tls=context) as secure:
        with pytest.raises(KeysUnusable, match="CERTIFICATE_VERIFY_FAILED"):
            fetch(source(secure))
        assert fetch(source(secure, ca=ca)).jwks
        secure.replies["/jwks"] = (302, {"Location": server.jwks_url}, b"")
        with pytest.raises(KeysUnusable, match="should start with https://"):
            fetch(source(secure, ca=ca))
    assert server.fetches == 0


def test_a_private_ca_needs_no_key_usage(tmp_path: Path) -> None:
    """`openssl req -x509` creates such a CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=company")
    builder = certificate_builder(name, name, key).add_extension(x509.BasicConstraints(True, None), critical=True)
    ca = builder.sign(key, SHA256()).public_bytes(Encoding.PEM).decode()
    _, context = certificate_for_localhost(tmp_path, issuer=name, issuer_key=key)
    with Provider(tls=context) as secure:
        assert fetch(source(secure, ca=ca)).jwks


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # Debian 12's Python leaves a proxy's refusal to the collector
def test_a_proxy_gets_the_request_and_no_error_shows_its_password(server: Provider) -> None:
    requests: list[bytes] = []

    def refuse(client: socket.socket) -> None:
        requests.append(client.recv(10_000))
        client.sendall(b"HTTP/1.1 403 Forbidden\r\n\r\n")

    with serving(refuse) as port, pytest.raises(KeysUnusable, match="403") as raised:
        fetch(source(server, issuer=f"https://localhost:{server.port}", proxy=f"http://u:hidden@127.0.0.1:{port}"))
    assert requests[0].startswith(b"CONNECT localhost:%d " % server.port)
    assert "hidden" not in str(raised.value)
    del raised
    gc.collect()


def certificate_builder(issuer: x509.Name, name: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    now, day = datetime.now(UTC), timedelta(days=1)
    return x509.CertificateBuilder(issuer, name, key.public_key(), 1, now - day, now + day)


def certificate_for_localhost(
    folder: Path, issuer: x509.Name | None = None, issuer_key: ec.EllipticCurvePrivateKey | None = None
) -> tuple[str, ssl.SSLContext]:
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=localhost")
    builder = certificate_builder(issuer or name, name, key)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    pem = builder.sign(issuer_key or key, SHA256()).public_bytes(Encoding.PEM)
    (folder / "both.pem").write_bytes(pem + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "both.pem")
    return pem.decode(), context


@pytest.mark.parametrize("allow_http", [True, False])
def test_only_allow_http_follows_a_redirect_to_another_machine_without_tls(
    server: Provider, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, allow_http: bool
) -> None:
    elsewhere = "http://keys.invalid/jwks"
    server.replies["/jwks"] = (302, {"Location": elsewhere}, b"")
    issuer = {"issuer": server.url, "audience": "app", "role": "user", "allow_http": allow_http}
    settings = load(write(tmp_path, {"main": issuer}))
    opener_of = module._opener

    def open_only_the_mock(source: Source, url: str) -> Any:
        if url == elsewhere:
            raise KeysUnusable("would be fetched")
        return opener_of(source, url)

    monkeypatch.setattr(module, "_opener", open_only_the_mock)
    with pytest.raises(KeysUnusable, match="would be fetched" if allow_http else "allow_http"):
        fetch(Source.of(settings.tokens["main"]))
