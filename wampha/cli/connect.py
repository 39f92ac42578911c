"""Connecting to a router: TCP or TLS, WebSocket or RawSocket, one URL after the other."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from typing import Any, Final

from autobahn.twisted.rawsocket import WampRawSocketClientFactory, WampRawSocketClientProtocol
from autobahn.twisted.websocket import WampWebSocketClientFactory, WampWebSocketClientProtocol
from autobahn.wamp.serializer import CBORSerializer, JsonSerializer, MsgPackSerializer
from OpenSSL import SSL
from service_identity import VerificationError
from twisted.internet import defer, error, ssl
from twisted.internet.endpoints import HostnameEndpoint, UNIXClientEndpoint, wrapClientTLS
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator
from zope.interface import implementer

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.forward_proxy import ForwardProxy, ProxyFailed, ThroughProxy, proxy_for
from wampha.cli.session import AWAY, Lost, Refused, Session
from wampha.cli.target import DEFAULT_URL, Target, Trust, Url
from wampha.cli.values import harmless
from wampha.tls import certificates_in, own_certificate

PING_S: Final = 15.0  # of silence, after which a WebSocket server is asked whether it lives, and so long may answer
_UPGRADE_FAILED: Final = re.compile(r"upgrade failed \[(\d+)\]")  # Autobahn's words
_UNTOLD: Final = "it does not want this connection, and its log may say why"
_REASON_MAX: Final = 300  # characters; nodes have shorter sentences
_DROPPED: Final = "peer dropped"
_SERIALIZERS: Final[dict[str, Any]] = {"json": JsonSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}


class _Told:
    """Tells the session when, and why, its connection is gone: Autobahn says so only to sessions that were opened."""

    factory: Any
    wasNotCleanReason: str | None = None  # noqa: N815 - Autobahn's name
    remoteCloseReason: str | None = None  # noqa: N815 - Autobahn's name

    def connectionLost(self, reason: Any) -> None:  # noqa: N802 - Twisted's name
        super().connectionLost(reason)  # type: ignore[misc]  # of the protocol beside
        self.factory.session.lost(self._why(reason.value))

    def _why(self, failure: BaseException) -> str:
        said = self.wasNotCleanReason
        if self.remoteCloseReason:
            return f"the router says: {self.remoteCloseReason}"
        if refused := _UPGRADE_FAILED.search(said or ""):
            why = (
                "nothing speaks WebSocket at that path; nodes do at /ws and /"
                if refused[1] == "404"
                else self._reason()
            )
            return f"it answers {refused[1]}: {why}"
        closed = isinstance(failure, error.ConnectionDone | error.ConnectionLost)
        if closed and not self.factory.session.opened and (said is None or _DROPPED in said):
            return _NO_HANDSHAKE[self.factory.encrypted]
        if closed and said is not None and _DROPPED in said:
            return "it was closed without a farewell"
        return _words(failure, said)

    def _reason(self) -> str:
        """Why an answer in HTTP opens no WebSocket."""
        return _UNTOLD


class _WebSocket(_Told, WampWebSocketClientProtocol):  # type: ignore[misc]  # untyped in Autobahn
    http_headers: dict[str, str]
    data: bytes

    def _reason(self) -> str:
        """Nodes say it in the answer's body, which has come with the head or not at all."""
        body = self.data.partition(b"\r\n\r\n")[2].decode("utf-8", "replace").strip()
        if not body or not self.http_headers.get("content-type", "").startswith("text/plain"):
            return _UNTOLD  # what a proxy says is a page
        return harmless(body.splitlines()[0][:_REASON_MAX])


class _RawSocket(_Told, WampRawSocketClientProtocol):  # type: ignore[misc]  # untyped in Autobahn
    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        super().connectionMade()  # type: ignore[no-untyped-call]  # in Autobahn
        transport: Any = self.transport
        transport.setTcpKeepAlive(True)  # RawSocket's own pings are unknown to Autobahn


def _factory(url: Url, target: Target, session: Session) -> Any:
    make: Any = WampWebSocketClientFactory if url.websocket else WampRawSocketClientFactory
    serializer = _SERIALIZERS[target.serializer]()
    if not url.websocket:
        factory = make(lambda: session, serializer=serializer)
        factory.protocol = _RawSocket
    else:
        text = url.text if url.path is None else f"{url.scheme}://localhost/ws"
        factory = make(lambda: session, url=text, serializers=[serializer])
        factory.protocol = _WebSocket
        factory.setProtocolOptions(
            openHandshakeTimeout=target.connect_timeout_s,
            closeHandshakeTimeout=1,
            autoPingInterval=PING_S,
            autoPingTimeout=PING_S,
            autoPingRestartOnAnyTraffic=True,
        )
    factory.session, factory.encrypted = session, url.encrypted
    return factory


async def connect(reactor: Any, target: Target) -> Session:
    """A session that has joined, at the first URL of the target that has one for us.

    Raises CommandFailed: UNREACHABLE with one sentence per URL, or REFUSED.
    """
    failures = []
    for url in target.urls:
        try:
            return await _join(reactor, url, target)
        except Lost as lost:
            failures.append(f"{url}: {lost}")
        except Refused as refused:
            if refused.reason not in AWAY:
                raise CommandFailed(Exit.REFUSED, f"{url} refuses: {refused}") from None
            failures.append(f"{url}: {refused}")
    hint = "; --url says where a router is" if [url.text for url in target.urls] == [DEFAULT_URL] else ""
    raise CommandFailed(Exit.UNREACHABLE, "cannot connect to " + "; ".join(failures) + hint)


async def _join(reactor: Any, url: Url, target: Target) -> Session:
    """By the proxy if there is one, else directly: not every host that is near stands in NO_PROXY.

    Raises Lost or Refused.
    """
    try:
        proxy = None if url.path is not None else proxy_for(url.scheme, url.host, url.port)
        if proxy is not None:
            return await _join_by(reactor, url, target, proxy)
        failed = None
    except (ProxyFailed, Lost) as failure:
        failed = failure
    try:
        return await _join_by(reactor, url, target, None)
    except Lost as lost:
        raise Lost(f"{failed}; and without it: {lost}") if failed else lost from None


async def _join_by(reactor: Any, url: Url, target: Target, proxy: ForwardProxy | None) -> Session:
    """Raises Lost, Refused or ProxyFailed."""
    session = Session(target)
    endpoint = _endpoint(reactor, url, target, proxy)
    try:
        await endpoint.connect(_factory(url, target, session)).addTimeout(target.connect_timeout_s, reactor)
    except (error.ConnectError, error.DNSLookupError, defer.TimeoutError, OSError, ValueError) as failure:
        raise Lost(f"{proxy}: {_words(failure)}" if proxy else _words(failure)) from None
    try:
        await session.joined.addTimeout(target.connect_timeout_s, reactor)
    except defer.TimeoutError:
        session.abandon()
        raise Lost(f"it accepts connections, but lets nobody join within {target.connect_timeout_s:g} s") from None
    except defer.CancelledError:
        session.abandon()
        raise
    except Lost as lost:
        raise Lost(f"{lost} (by {proxy})") if proxy else lost from None
    return session


def _endpoint(reactor: Any, url: Url, target: Target, proxy: ForwardProxy | None) -> Any:
    if url.path is not None:
        return UNIXClientEndpoint(reactor, url.path, timeout=target.connect_timeout_s)  # type: ignore[no-untyped-call]
    host, port = (url.host, url.port) if proxy is None else (proxy.host, proxy.port)
    endpoint: Any = HostnameEndpoint(reactor, host, port, timeout=target.connect_timeout_s)
    if proxy is not None:
        if proxy.encrypted:
            endpoint = wrapClientTLS(ssl.optionsForClientTLS(proxy.host), endpoint)
        endpoint = ThroughProxy(proxy, endpoint, url.host, url.port)
    return wrapClientTLS(_creator(url.host, target.trust), endpoint) if url.encrypted else endpoint


def _creator(host: str, trust: Trust) -> Any:
    """What makes TLS connections to `host`. Raises CommandFailed for files that are no certificates."""
    try:
        own = own_certificate(trust.certificate, trust.key) if trust.certificate and trust.key else None
        if trust.insecure or trust.server:
            return _WithoutAuthority(host, own, certificates_in(trust.server)[0] if trust.server else None)
        authority = None
        if trust.authority is not None:
            root: Any = ssl.trustRootFromCertificates
            authority = root(certificates_in(trust.authority))
        return ssl.optionsForClientTLS(host, trustRoot=authority, clientCertificate=own)
    except (SSL.Error, ValueError) as wrong:
        raise CommandFailed(Exit.USAGE, f"the TLS files cannot be used: {_openssl(wrong)}") from None


@implementer(IOpenSSLClientConnectionCreator)
class _WithoutAuthority:
    """TLS that accepts only the `expected` server certificate, or any certificate if that is None."""

    def __init__(self, host: str, own: Any, expected: Any) -> None:
        given = {} if own is None else {"privateKey": own.privateKey.original, "certificate": own.original}
        make: Any = ssl.CertificateOptions
        self._context: Final = make(verify=False, **given).getContext()
        if expected is not None:
            wanted = expected.original.to_cryptography()
            # OpenSSL asks about each certificate of the chain; the server's own has depth 0.
            self._context.set_verify(
                SSL.VERIFY_PEER, lambda _, shown, _error, depth, _ok: depth > 0 or shown.to_cryptography() == wanted
            )
        self._host: Final = host

    def clientConnectionForTLS(self, protocol: Any) -> Any:  # noqa: N802 - Twisted's name
        """Return the connection for a new protocol."""
        connection = SSL.Connection(self._context, None)
        connection.set_tlsext_host_name(self._host.encode("idna"))
        return connection


_NO_HANDSHAKE: Final = {
    True: "it closes the connection during the handshake; is it one without TLS (ws://, rs://)?",
    False: "it closes the connection during the handshake; is it one with TLS (wss://, rss://), or no router?",
}


def _words(failure: BaseException, autobahn: str | None = None) -> str:
    """Why a connection failed or ended, for people."""
    if isinstance(failure, SSL.Error):
        return f"TLS: {_openssl(failure)}"
    if isinstance(failure, VerificationError):
        return "TLS: its certificate is for another name"
    for kind, words in _WORDS:
        if isinstance(failure, kind):
            return words
    if isinstance(failure, error.ConnectError) and isinstance(failure.osError, int):
        return os.strerror(failure.osError).lower()
    if autobahn:
        return autobahn
    return str(failure) or type(failure).__name__


_WORDS: Final[Iterable[tuple[type[BaseException], str]]] = (
    (error.ConnectionRefusedError, "connection refused; nothing listens there"),
    (error.DNSLookupError, "there is no such host"),
    (error.TimeoutError, "no answer"),
    (defer.TimeoutError, "no answer"),
)


_HINTS: Final = {
    "verify failed": "; name its authority with --ca FILE, or check that it has not expired and matches --server-cert",
    "wrong version number": "; is it one without TLS (ws://, rs://)?",
}


def _openssl(failure: BaseException) -> str:
    """OpenSSL's own words, and what helps."""
    if isinstance(failure, SSL.Error) and failure.args and isinstance(failure.args[0], list):
        words = ", ".join(sorted({entry[-1] for entry in failure.args[0] if entry[-1]}))
        hint = "".join(hint for part, hint in _HINTS.items() if part in words)
        return (words or "broken off") + hint
    return str(failure)
