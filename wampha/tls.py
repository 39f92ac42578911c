"""What TLS for clients and TLS between nodes have in common: files, contexts, and words for what went wrong."""

from __future__ import annotations

import contextlib
import hashlib
import math
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from cryptography import x509
from cryptography.x509.oid import NameOID
from OpenSSL import SSL, crypto
from twisted.internet import ssl
from twisted.protocols.tls import TLSMemoryBIOProtocol
from twisted.python.failure import Failure

from wampha.errors import WamphaError

_FILES: Final = ("certificate", "chain_certificates", "key", "client_ca", "ca")
_CHAIN: Final = "chain_certificates"
_OPTIONS: Final = SSL.OP_NO_COMPRESSION | SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_TICKET | SSL.OP_CIPHER_SERVER_PREFERENCE
_END: Final = "-----END CERTIFICATE-----"
# Who renews certificates by a program does so when a third of their time is left.
_LATE_S: Final = 14 * 86400.0
_LATE_PART: Final = 0.1


class CertificateError(WamphaError):
    """A file cannot be used; `key` is that of the configuration."""

    def __init__(self, key: str, sentence: str) -> None:
        super().__init__(sentence)
        self.key: Final = key


class TlsTransport(TLSMemoryBIOProtocol):
    """Twisted's. An error that ends it has a traceback, which would keep all that had to do with the connection."""

    def _tlsShutdownFinished(self, reason: Failure | None) -> None:  # noqa: N802 - Twisted's name
        if reason is not None and reason.value is not None:
            reason.tb = reason.value.__traceback__ = None
        super()._tlsShutdownFinished(reason)  # type: ignore[no-untyped-call]  # of Twisted


def context(method: int, minimum_version: int, files: Any) -> SSL.Context:
    """A context that shows `files.certificate` and never resumes a session; raises CertificateError."""
    made = SSL.Context(method)
    made.set_min_proto_version(minimum_version)
    made.set_options(_OPTIONS)
    made.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    read("certificate", files.certificate)
    read("key", files.key)
    try:
        if chain := getattr(files, _CHAIN, ()):
            _show_chain(made, files.certificate, chain)
        else:
            made.use_certificate_chain_file(files.certificate)
    except (SSL.Error, ValueError):
        raise CertificateError("certificate", f"{files.certificate} holds no certificate in PEM format") from None
    try:
        made.use_privatekey_file(files.key)
        made.check_privatekey()
    except SSL.Error:
        raise CertificateError(
            "key", f"{files.key} is no private key in PEM format that fits {files.certificate}"
        ) from None
    return made


def _show_chain(made: SSL.Context, certificate: str, chain: Iterable[str]) -> None:
    """Show the certificates of these files behind those of the first; raises CertificateError."""
    own, *signers = x509.load_pem_x509_certificates(read("certificate", certificate))
    for path in chain:
        try:
            signers += x509.load_pem_x509_certificates(read(_CHAIN, path))
        except ValueError:
            raise CertificateError(_CHAIN, f"{path} holds no certificate in PEM format") from None
    # OpenSSL shows either the chain of one file or what is added one by one, so all are added.
    made.use_certificate(own)
    for each in signers:
        made.add_extra_chain_cert(each)


def files_of(named: str | Sequence[str] | None) -> Sequence[str]:
    """The files that a key names, which may have one, a list, or none."""
    return (named,) if isinstance(named, str) else named or ()


def digests(files: Any) -> dict[str, bytes]:
    """What tells the present content of each file of a `tls` section from another, by its key; raises as `read`."""
    named = {key: paths for key in _FILES if (paths := files_of(getattr(files, key, None)))}
    return {key: hashlib.sha256(b"\n".join(read(key, path) for path in paths)).digest() for key, paths in named.items()}


class Expiry(NamedTuple):
    """When a certificate ends, and since when a new one is late, in seconds since 1970."""

    expires_at: float = math.inf
    overdue_at: float = math.inf


def expires(files: Any) -> Expiry:
    """When the first certificate that a `tls` section shows ends, or between nodes the last authority in `ca`.

    OpenSSL has accepted the files before, so that they are used in any case; one that cannot be read never ends.
    """
    shown = [each for path in (files.certificate, *getattr(files, _CHAIN, ())) for each in _expiries(path)]
    believed = [each for path in files_of(getattr(files, "ca", None)) for each in _expiries(path)]
    return min([*shown, max(believed, default=Expiry())], default=Expiry())


def _expiries(path: str) -> list[Expiry]:
    try:
        certificates = x509.load_pem_x509_certificates(Path(path).read_bytes())
    except (OSError, ValueError):
        return []
    spans = ((each.not_valid_before_utc.timestamp(), each.not_valid_after_utc.timestamp()) for each in certificates)
    return [Expiry(end, end - min(_LATE_S, _LATE_PART * (end - begin))) for begin, end in spans]


def out_of_date(path: str, now: float) -> str | None:
    """Why nobody believes the certificates in a file at `now`, in seconds since 1970; None if that is no reason."""
    with contextlib.suppress(OSError, ValueError):
        for each in x509.load_pem_x509_certificates(Path(path).read_bytes()):
            if now >= each.not_valid_after_utc.timestamp():
                end = f"{each.not_valid_after_utc:%Y-%m-%d}"
                return f"{path} ended on {end}, and nobody believes it any more; put a new one there"
            if now < each.not_valid_before_utc.timestamp():
                begin = f"{each.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
                return f"{path} begins on {begin}, and nobody believes it before; is the clock of this machine right?"
    return None


def trust_ca(made: SSL.Context, key: str, path: str) -> None:
    """Believe whom the authorities in a file have signed; raises CertificateError, for `key` of the configuration."""
    read(key, path)
    try:
        made.load_verify_locations(path)
    except SSL.Error:
        raise CertificateError(key, f"{path} holds no certificate in PEM format") from None


def read(key: str, path: str) -> bytes:
    """The bytes of a file; raises CertificateError, for `key` of the configuration."""
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise CertificateError(key, f"{path} cannot be read: {error.strerror}") from None


def common_name(certificate: crypto.X509) -> str:
    """Whose certificate it is, by the first common name; empty if there is none, or none that can be read."""
    try:
        return str(certificate.to_cryptography().subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value)
    except (IndexError, ValueError):
        return ""


def error_text(error: SSL.Error) -> str:
    """OpenSSL's words for what was wrong, e.g. `unsupported protocol` or `tlsv1 alert unknown ca`."""
    reasons = [entry[2] for entry in error.args[0]] if error.args and isinstance(error.args[0], list) else []
    return ", ".join(filter(None, reasons)) or "the connection was closed"


# ---- for clients of ours


def certificates_in(path: Path) -> list[Any]:
    """Those of a PEM file, as Twisted has them; raises OSError, or ValueError or OpenSSL's error if it has none."""
    *texts, _ = path.read_text().split(_END)
    if not texts:
        raise ValueError(f"{path} has no certificate")
    load: Any = ssl.Certificate.loadPEM
    return [load(text + _END) for text in texts]


def own_certificate(certificate: Path, key: Path) -> Any:
    """What a client shows, with its key; raises likewise."""
    load: Any = ssl.PrivateCertificate.loadPEM
    return load(f"{certificate.read_text()}\n{key.read_text()}")
