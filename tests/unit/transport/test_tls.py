"""A listener's TLS files, their expiry, and the logging of failed handshakes."""

from __future__ import annotations

import contextlib
import math
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from OpenSSL import SSL, crypto
from twisted.internet.task import Clock
from twisted.logger import LogEvent, globalLogPublisher

from wampha.base.metrics import Counters
from wampha.cli.configure.certs import CA, Authority, write
from wampha.config.tls import Tls
from wampha.links.authorities import CLIENT_CA
from wampha.system.clock import ReactorClock
from wampha.system.logger import LogRateLimit
from wampha.system.tls import CertificateError, common_name, digests, expires
from wampha.transport.tls import Certificates, FailedHandshakes, context_of


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    authority = Authority.new(1)
    write(tmp_path, CA, authority.key, authority.certificate)
    write(tmp_path, "a", *authority.sign("a", ["127.0.0.1"], 1))
    write(tmp_path, "b", *authority.sign("b", [], 1))
    (tmp_path / "text").write_text("no certificate")
    return tmp_path


def tls(folder: Path, **files: str) -> Tls:
    named = {"certificate": "a.pem", "key": "a.key", "client_ca": "ca.pem", **files}
    return Tls(**{key: str(folder / file) for key, file in named.items()})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("files", "key", "words"),
    [
        ({"certificate": "none.pem"}, "certificate", "none.pem cannot be read: No such file"),
        ({"certificate": "text"}, "certificate", "text holds no certificate"),
        ({"key": "none.key"}, "key", "none.key cannot be read"),
        ({"key": "b.key"}, "key", "b.key is not a PEM private key that matches"),
        ({"key": "text"}, "key", "text is not a PEM private key"),
        ({"client_ca": "none.pem"}, "client_ca", "none.pem cannot be read"),
        ({"client_ca": "text"}, "client_ca", "text holds no certificate"),
    ],
)
def test_an_unusable_file_is_reported_with_a_reason(folder: Path, files: dict[str, str], key: str, words: str) -> None:
    with pytest.raises(CertificateError, match=words) as caught:
        Certificates(tls(folder, **files))
    assert caught.value.key == key


def test_the_earliest_expiry_of_a_chain_follows_the_file(folder: Path) -> None:
    authority = Authority.load(folder)
    key, long = authority.sign("a", [], 300)
    (folder / "a.key").unlink()
    write(folder, "a", key, long)
    certificates = Certificates(tls(folder))
    assert certificates.expires.expires_at == long.not_valid_after_utc.timestamp()
    with (folder / "a.pem").open("ab") as chain:
        chain.write((folder / "ca.pem").read_bytes())
    use = certificates.prepare(tls(folder))
    assert certificates.expires.expires_at == long.not_valid_after_utc.timestamp()
    use()
    assert certificates.expires.expires_at == authority.certificate.not_valid_after_utc.timestamp()
    assert all(
        expires(SimpleNamespace(certificate=str(folder / name))).expires_at == math.inf for name in ("text", "none")
    )


def test_a_chain_may_be_in_separate_files(folder: Path) -> None:
    """Many CAs deliver separate files. Clients must get the whole chain."""
    root, middle = Authority.new(1, "root"), Authority.new(2, "middle")
    write(folder, "root", root.key, root.certificate)
    write(folder, "middle", middle.key, middle.certificate)
    chained = tls(folder).model_copy(
        update={"client_ca": None, "chain_certificates": (str(folder / "middle.pem"), str(folder / "root.pem"))}
    )
    assert [common_name(each) for each in shown_chain(context_of(chained))] == ["a", "middle", "root"]
    with (folder / "a.pem").open("ab") as more:
        more.write((folder / "ca.pem").read_bytes())
    assert [common_name(each) for each in shown_chain(context_of(chained))] == ["a", CLIENT_CA, "middle", "root"]
    assert expires(chained).expires_at == root.certificate.not_valid_after_utc.timestamp()
    assert set(digests(chained)) >= {"certificate", "key", "chain_certificates"}
    with pytest.raises(CertificateError, match="text holds no certificate"):
        context_of(chained.model_copy(update={"chain_certificates": (str(folder / "text"),)}))


def shown_chain(server: SSL.Context) -> list[crypto.X509]:
    """Return the chain that a client receives in an in-memory handshake."""
    ends = SSL.Connection(server, None), SSL.Connection(SSL.Context(SSL.TLS_CLIENT_METHOD), None)
    ends[0].set_accept_state()
    ends[1].set_connect_state()
    for _ in range(4):
        for one, other in (ends, ends[::-1]):
            with contextlib.suppress(SSL.WantReadError):
                one.do_handshake()
            with contextlib.suppress(SSL.WantReadError):
                other.bio_write(one.bio_read(65536))
    return ends[1].get_peer_cert_chain() or []


def test_the_common_name_is_read_without_deprecated_pyopenssl_calls(folder: Path) -> None:
    """Deprecation warnings are errors in this test."""
    shown = crypto.load_certificate(crypto.FILETYPE_PEM, (folder / "a.pem").read_bytes())
    assert common_name(shown) == "a"
    key = ec.generate_private_key(ec.SECP256R1())
    nobody = x509.CertificateBuilder(x509.Name([]), x509.Name([]), key.public_key(), 1, *2 * [datetime(2026, 1, 1)])
    assert common_name(crypto.X509.from_cryptography(nobody.sign(key, hashes.SHA256()))) == ""


def test_a_failed_reload_keeps_the_old_certificates(folder: Path) -> None:
    certificates = Certificates(tls(folder))
    before = certificates.serverConnectionForTLS(None).get_context()
    (folder / "a.key").write_text("gone")
    with pytest.raises(CertificateError):
        certificates.prepare(tls(folder))
    assert certificates.serverConnectionForTLS(None).get_context() is before


def test_failed_handshakes_are_counted_and_logged_with_a_rate_limit() -> None:
    counters, clock, lines = Counters(), Clock(), list[LogEvent]()
    handshakes = FailedHandshakes(counters=counters, clock=ReactorClock(clock))
    globalLogPublisher.addObserver(lines.append)
    try:
        clock.advance(1)
        for _ in range(5):
            handshakes.add("tcp4:192.0.2.1:5", SSL.Error([("ssl", "", "no shared cipher")]))
        clock.advance(LogRateLimit.EVERY_S)
        handshakes.add("tcp4:192.0.2.1:6", SSL.Error())
        clock.advance(LogRateLimit.EVERY_S)
        handshakes.add("tcp4:192.0.2.1:7", SSL.Error([("ssl", "", "http request")]))
    finally:
        globalLogPublisher.removeObserver(lines.append)
    assert [(line["count"], line["why"]) for line in lines] == [
        (1, "no shared cipher"),
        (5, "the connection was closed"),
        (1, "http request"),
    ]
    assert [line["meaning"][:23] for line in lines] == [" (the client has none o", "", " (the client uses ws://"]
    assert counters["tls_handshakes_failed"] == 7


def test_renewal_is_overdue_at_two_weeks_or_a_tenth_of_the_validity(folder: Path) -> None:
    day = 86400.0
    for days, late_days in ((300, 14.0), (10, 1.0)):
        authority = Authority.new(days)
        (folder / "ca.key").unlink()
        write(folder, "ca", authority.key, authority.certificate)
        found = expires(SimpleNamespace(certificate=str(folder / "ca.pem")))
        assert found.expires_at - found.overdue_at == pytest.approx(late_days * day, abs=1000)


def test_links_expire_with_the_last_trusted_ca(folder: Path) -> None:
    short, long = Authority.new(2), Authority.new(3)
    (folder / "both.pem").write_bytes(
        b"".join(each.certificate.public_bytes(serialization.Encoding.PEM) for each in (short, long))
    )
    key, certificate = long.sign("c", [], 300)
    write(folder, "c", key, certificate)
    links = SimpleNamespace(certificate=str(folder / "c.pem"), ca=str(folder / "both.pem"))
    assert expires(links).expires_at == long.certificate.not_valid_after_utc.timestamp()


@pytest.mark.parametrize("ciphers", ["AES128-SHA1", "eNULL:aNULL:@SECLEVEL=0"])
def test_a_list_without_a_usable_cipher_is_refused(folder: Path, ciphers: str) -> None:
    with pytest.raises(CertificateError, match="no usable cipher") as caught:
        context_of(tls(folder).model_copy(update={"ciphers": ciphers}))
    assert caught.value.key == "ciphers"


@pytest.mark.parametrize("ciphers", ["DEFAULT", "DEFAULT:@SECLEVEL=0", "ALL:eNULL:@SECLEVEL=0"])
def test_a_wide_list_adds_only_ciphers_with_a_certificate_and_encryption(folder: Path, ciphers: str) -> None:
    names = SSL.Connection(context_of(tls(folder).model_copy(update={"ciphers": ciphers}))).get_cipher_list()
    assert "AES128-SHA" in names and not [each for each in names if "NULL" in each or each.startswith(("ADH", "AECDH"))]
