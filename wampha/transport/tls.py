"""TLS of a listener: its certificates, which clients' certificates it trusts, and channel binding."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from OpenSSL import SSL
from twisted.internet.interfaces import IOpenSSLServerConnectionCreator
from twisted.protocols.tls import BufferingTLSTransport, TLSMemoryBIOFactory
from zope.interface import implementer

from wampha.auth.steps import (
    CHANNEL_BINDINGS,
    TLS_EXPORTER,
    TLS_SERVER_END_POINT,
    TLS_UNIQUE,
    Certificate,
    check_binding,
    unbound,
)
from wampha.logger import Logger, LogRateLimit
from wampha.metrics import Counters
from wampha.routing.ports import Clock
from wampha.sockets import over_tls
from wampha.tls import TlsTransport, common_name, context, digests, error_text, expires, files_of, trust_ca

VERSIONS: Final = {"1.2": SSL.TLS1_2_VERSION, "1.3": SSL.TLS1_3_VERSION}
# TLS 1.2 only with forward secrecy and authenticated encryption (RFC 9325); TLS 1.3 has nothing else.
_CIPHERS: Final = b"ECDHE+AESGCM:ECDHE+CHACHA20"
_IT_DOES_NOT_TRUST: Final = "it does not know who signed the certificate of this listener"
# What people ask most about, by the end of OpenSSL's words.
_MEANINGS: Final = {
    "http request": "it connects by ws:// or http://, and this listener speaks TLS: wss:// or https://",
    "alert certificate unknown": _IT_DOES_NOT_TRUST,  # so say browsers
    "alert unknown ca": _IT_DOES_NOT_TRUST,
}


@implementer(IOpenSSLServerConnectionCreator)
class Certificates:
    """The TLS side of one listener. Sessions are never resumed: so each client is judged by the present files."""

    def __init__(self, tls: Any) -> None:
        """`tls`: a `config.tls.Tls`. Raises CertificateError."""
        self._context = context_of(tls)
        self.expires = expires(tls)
        self.digests = digests(tls)  # of the files that hold, by key

    def prepare(self, tls: Any) -> Callable[[], None]:
        """Read the files of `tls`; raises CertificateError. What is returned makes them hold from now on."""
        fresh, end, content = context_of(tls), expires(tls), digests(tls)

        def use() -> None:
            self._context, self.expires, self.digests = fresh, end, content

        return use

    def serverConnectionForTLS(self, tlsProtocol: Any) -> SSL.Connection:  # noqa: N802, N803 - Twisted's names
        """The TLS state of a new connection."""
        return SSL.Connection(self._context, None)


class ClientTransport(TlsTransport, BufferingTLSTransport):
    """TLS below one client."""


class TlsFactory(TLSMemoryBIOFactory):
    """Makes those of one listener."""

    protocol = ClientTransport


class FailedHandshakes:
    """TLS handshakes that came to nothing: counted, and said once in a while, with how many there were."""

    _log = Logger(namespace="wampha.transport")

    def __init__(self, *, counters: Counters, clock: Clock) -> None:
        self._counters: Final = counters
        self._lines: Final = LogRateLimit(clock)

    def add(self, peer: str, error: SSL.Error) -> None:
        """One has failed."""
        self._counters.add("tls_handshakes_failed")
        count = self._lines.due()
        if count:
            words = error_text(error)
            meaning = next((f" ({_MEANINGS[end]})" for end in _MEANINGS if words.endswith(end)), "")
            self._log.warn(
                "{count} TLS handshake(s) failed; the last with {peer}: {why}{meaning}",
                count=count,
                peer=peer,
                why=words,
                meaning=meaning,
            )


def client_certificate(transport: Any) -> Certificate | None:
    """The certificate that the client has shown and TLS has checked, if there is one."""
    shown = transport.getPeerCertificate() if hasattr(transport, "getPeerCertificate") else None
    if shown is None:
        return None
    certificate = shown.to_cryptography()
    return Certificate(
        sha1=certificate.fingerprint(hashes.SHA1()).hex(),
        sha256=certificate.fingerprint(hashes.SHA256()).hex(),
        common_name=common_name(shown),
    )


def context_of(tls: Any) -> SSL.Context:
    """A server's context by a `config.tls.Tls`; raises CertificateError."""
    made = context(SSL.TLS_SERVER_METHOD, VERSIONS[tls.minimum_version], tls)
    made.set_cipher_list(_CIPHERS)
    if tls.client_ca:
        for path in files_of(tls.client_ca):
            trust_ca(made, "client_ca", path)
        required = SSL.VERIFY_FAIL_IF_NO_PEER_CERT if tls.client_certificate == "required" else 0
        made.set_verify(SSL.VERIFY_PEER | required, None)
    return made


# ---- channel binding: what only the two ends of one TLS channel know; a proof bound to it is worth nothing elsewhere

_TLS_1_3: Final = "TLSv1.3"
_LABEL: Final = b"EXPORTER-Channel-Binding"  # RFC 9266, section 2: with an empty context, 32 bytes
_LENGTH: Final = 32
_TOO_WEAK: Final = ("md5", "sha1")  # RFC 5929, section 4.1: SHA-256 takes their place


def channel_data(transport: Any, binding: str) -> bytes:
    """What belongs to a TLS channel by this kind of binding; raises SessionRefused, saying why there is nothing.

    `tls-unique` is the first Finished message (RFC 5929), which is the client's, since no session is ever resumed.
    """
    check_binding(binding, (*CHANNEL_BINDINGS, TLS_SERVER_END_POINT))
    if not over_tls(transport):
        raise unbound("it needs TLS between client and router, with no proxy that ends it in between")
    connection = transport.getHandle()
    if binding == TLS_SERVER_END_POINT:
        return _digest(connection.get_certificate().to_cryptography())
    version = connection.get_protocol_version_name()
    if binding == TLS_UNIQUE:
        if version == _TLS_1_3:
            raise unbound(f"{TLS_UNIQUE} is not defined for TLS 1.3; ask for {TLS_EXPORTER}, or connect with TLS 1.2")
        finished: bytes = connection.get_peer_finished()
        return finished
    # Of older versions only with an extended master secret, which OpenSSL does not let us see (RFC 9266, section 4).
    if version != _TLS_1_3:
        raise unbound(f"{TLS_EXPORTER} needs TLS 1.3; ask for {TLS_UNIQUE}")
    exported: bytes = connection.export_keying_material(_LABEL, _LENGTH)
    return exported


def _digest(shown: x509.Certificate) -> bytes:
    """Of the router's own certificate, by the hash function of its signature (RFC 5929, section 4.1)."""
    function = shown.signature_hash_algorithm
    if function is None:
        raise unbound(f"{TLS_SERVER_END_POINT} is not defined for the signature of this router's certificate")
    name = "sha256" if function.name in _TOO_WEAK else function.name
    return hashlib.new(name, shown.public_bytes(serialization.Encoding.DER)).digest()
