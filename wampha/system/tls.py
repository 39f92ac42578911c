"""Load certificates and build TLS contexts, both for client connections and for links between nodes."""

from __future__ import annotations

import contextlib
import hashlib
import math
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol, cast

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.x509.oid import NameOID
from OpenSSL import SSL, crypto
from twisted.internet import ssl
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator
from zope.interface import implementer

from wampha.errors import WamphaError

_FILES: Final = ("certificate", "chain_certificates", "key", "client_ca", "crl", "ca")
_CHAIN: Final = "chain_certificates"
_OPTIONS: Final = SSL.OP_NO_COMPRESSION | SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_TICKET | SSL.OP_CIPHER_SERVER_PREFERENCE
_PEM_END: Final = "-----END CERTIFICATE-----"
# Automatic renewal usually runs with a third of the validity left. Renewal is overdue when less than both of these is
# left.
_OVERDUE_S: Final = 14 * 86400.0
_OVERDUE_FRACTION: Final = 0.1


class TlsFiles(Protocol):
    """The settings that the `tls` sections of listeners and links share (`config/tls.py`)."""

    @property
    def certificate(self) -> str: ...
    @property
    def key(self) -> str: ...


class CertificateError(WamphaError):
    """A certificate or key file is unusable. `key` names the setting that refers to the file."""

    def __init__(self, key: str, message: str) -> None:
        super().__init__(message)
        self.key: Final = key


def context(method: int, minimum_version: int, files: TlsFiles) -> SSL.Context:
    """Build a TLS context with the certificate and key that the `tls` section `files` names.

    It verifies no peer, and has no TLS session resumption. Raises CertificateError.
    """
    tls_context = SSL.Context(method)
    tls_context.set_min_proto_version(minimum_version)
    tls_context.set_options(_OPTIONS)
    tls_context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    read("certificate", files.certificate)
    read("key", files.key)
    try:
        if chain := getattr(files, _CHAIN, ()):
            _use_chain(tls_context, files.certificate, chain)
        else:
            tls_context.use_certificate_chain_file(files.certificate)
    except (SSL.Error, ValueError):
        raise CertificateError("certificate", f"{files.certificate} holds no certificate in PEM format") from None
    try:
        tls_context.use_privatekey_file(files.key)
        tls_context.check_privatekey()
    except SSL.Error:
        raise CertificateError(
            "key", f"{files.key} is not a PEM private key that matches {files.certificate}"
        ) from None
    return tls_context


def _use_chain(tls_context: SSL.Context, certificate: str, chain: Iterable[str]) -> None:
    """Make the context present the certificates of `certificate`, then those of `chain`. Raises CertificateError."""
    own, *signers = x509.load_pem_x509_certificates(read("certificate", certificate))
    for path in chain:
        try:
            signers += x509.load_pem_x509_certificates(read(_CHAIN, path))
        except ValueError:
            raise CertificateError(_CHAIN, f"{path} holds no certificate in PEM format") from None
    # OpenSSL presents either the chain of one file or certificates added one by one, so add them all.
    tls_context.use_certificate(own)
    for each in signers:
        tls_context.add_extra_chain_cert(each)


def files_of(named: str | Sequence[str] | None) -> Sequence[str]:
    """Return the paths in a setting's value, which is one path, a list, or None."""
    return (named,) if isinstance(named, str) else named or ()


def digests(files: TlsFiles) -> dict[str, bytes]:
    """Return a hash of the file contents for each file setting of a `tls` section. Raises CertificateError."""
    named = {key: paths for key in _FILES if (paths := files_of(getattr(files, key, None)))}
    return {key: hashlib.sha256(b"\n".join(read(key, path) for path in paths)).digest() for key, paths in named.items()}


class Expiry(NamedTuple):
    """The times at which a certificate expires and its renewal becomes overdue, in seconds since 1970."""

    expires_at: float = math.inf
    overdue_at: float = math.inf
    ca_of: str = ""  # for a CA: "certificate" if it signed our own certificate, or the setting that trusts it


def expires(files: TlsFiles) -> Expiry:
    """Return the earliest expiry among the certificates that a `tls` section needs.

    Those are the presented certificates, their CA if it is available, and the CAs in `client_ca`. For links between
    nodes, also include the CA in `ca` that expires last. Ignore an unreadable file, because OpenSSL has already loaded
    the files and they stay in use.
    """
    presented = read_certificates((files.certificate, *getattr(files, _CHAIN, ())))
    node_cas, client_cas = (read_certificates(files_of(getattr(files, key, None))) for key in ("ca", "client_ca"))
    # A listener's settings don't name its CA, but `wampha certs` writes it next to the certificate.
    candidates = node_cas or [*client_cas, *read_certificates([Path(files.certificate).with_name("ca.pem")])]
    issuers = [each for each in candidates if presented and has_signed(each, presented[-1])]
    return min(
        *map(_expiry, presented),
        max((_expiry(each, "certificate") for each in issuers), default=Expiry()),
        max((_expiry(each, "ca") for each in node_cas), default=Expiry()),
        _client_ca_expiry(client_cas),
    )


def _client_ca_expiry(authorities: Iterable[x509.Certificate]) -> Expiry:
    """Return the next expiry of a CA without a successor of the same name. Skip expired CAs, unless all are expired."""
    by_end = sorted(authorities, key=lambda each: each.not_valid_after_utc)
    latest = {_subject(each): _expiry(each, "client_ca") for each in by_end}.values()
    return min((each for each in latest if each.expires_at > time.time()), default=max(latest, default=Expiry()))


def _subject(certificate: x509.Certificate) -> bytes:
    try:
        return certificate.subject.public_bytes()
    except ValueError:  # OpenSSL accepts some malformed names
        return certificate.signature


def has_signed(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return authority != certificate


def read_certificates(paths: Iterable[str | Path]) -> list[x509.Certificate]:
    """Return the certificates in these files. Skip unusable files, which the TLS setup reports."""
    found = []
    for path in paths:
        with contextlib.suppress(OSError, ValueError, x509.InvalidVersion):
            found += x509.load_pem_x509_certificates(Path(path).read_bytes())
    return found


def _expiry(certificate: x509.Certificate, ca_of: str = "") -> Expiry:
    begin = certificate.not_valid_before_utc.timestamp()
    end = certificate.not_valid_after_utc.timestamp()
    return Expiry(end, end - min(_OVERDUE_S, _OVERDUE_FRACTION * (end - begin)), ca_of)


def out_of_date(path: str, now: float) -> str | None:
    """Return a message if a certificate in the file is expired or not yet valid at Unix time `now`, or else None."""
    with contextlib.suppress(OSError, ValueError):
        for each in x509.load_pem_x509_certificates(Path(path).read_bytes()):
            if now >= each.not_valid_after_utc.timestamp():
                end = f"{each.not_valid_after_utc:%Y-%m-%d}"
                return f"{path} expired on {end}, so clients and peers reject it; replace it with a new certificate"
            if now < each.not_valid_before_utc.timestamp():
                begin = f"{each.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
                return f"{path} is not valid before {begin}; check the clock of this machine"
    return None


def trust_ca(tls_context: SSL.Context, key: str, path: str) -> None:
    """Trust the CAs in a file, even without their roots. Raises CertificateError, which names the setting `key`."""
    read(key, path)
    cast(crypto.X509Store, tls_context.get_cert_store()).set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)
    try:
        tls_context.load_verify_locations(path)
    except SSL.Error:
        raise CertificateError(key, f"{path} holds no certificate in PEM format") from None


def read(key: str, path: str) -> bytes:
    """Read the file that the setting `key` names. Raises CertificateError."""
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise CertificateError(key, f"{path} cannot be read: {error.strerror}") from None


def common_name(certificate: crypto.X509) -> str:
    """Return the subject's common names, joined by commas; empty if unreadable. Each alone may be a group's name."""
    try:
        names = certificate.to_cryptography().subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        return ",".join(dict.fromkeys(str(each.value) for each in names))
    except (ValueError, x509.InvalidVersion):
        return ""


def error_text(error: SSL.Error) -> str:
    """Return OpenSSL's reason for an error, such as `unsupported protocol` or `tlsv1 alert unknown ca`."""
    reasons = [entry[2] for entry in error.args[0]] if error.args and isinstance(error.args[0], list) else []
    return ", ".join(filter(None, reasons)) or "the connection was closed"


# ---- for our own outgoing connections


@implementer(IOpenSSLClientConnectionCreator)
class ClientTls:
    """A connection creator that verifies `host` with the CAs in these files, even without roots, or the system's."""

    def __init__(self, host: str, ca_files: Iterable[str | Path], own: Any) -> None:
        cas = [each for file in ca_files for each in certificates_in(Path(file))]
        trusted = cast(Any, ssl).trustRootFromCertificates(cas) if cas else None
        self._options: Final[Any] = ssl.optionsForClientTLS(host, trustRoot=trusted, clientCertificate=own)

    def clientConnectionForTLS(self, protocol: Any) -> Any:  # noqa: N802 - Twisted's name
        connection = self._options.clientConnectionForTLS(protocol)
        connection.get_context().get_cert_store().set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)
        return connection


def certificates_in(path: Path) -> list[Any]:
    """Load the certificates of a PEM file for Twisted. Raises OSError, ValueError or an OpenSSL error."""
    *texts, _ = path.read_text().split(_PEM_END)
    if not texts:
        raise ValueError(f"{path} has no certificate")
    load: Any = ssl.Certificate.loadPEM
    return [load(text + _PEM_END) for text in texts]


def own_certificate(certificate: Path, key: Path) -> Any:
    """Load a client certificate with its private key. Raises OSError or an OpenSSL error."""
    load: Any = ssl.PrivateCertificate.loadPEM
    return load(f"{certificate.read_text()}\n{key.read_text()}")
