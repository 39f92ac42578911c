"""Read the PROXY protocol header, versions 1 and 2 (HAProxy's proxy-protocol.txt), that precedes a client's data.

Twisted's parser does not fit. It closes connections whose header arrives in pieces, accepts any text as a version 1
address, and stays between the socket and the protocol.
"""

from __future__ import annotations

import ipaddress
import re
import typing
from typing import Any, Final, cast

import attrs
from twisted.internet.address import UNIXAddress
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from wampha.system.sockets import has_unread_data
from wampha.transport.connection_limits import ConnectionLimit
from wampha.transport.listener_context import Ended, OpeningConnection, Service
from wampha.transport.proxies.forwarded_client import ForwardedClient, ForwardingError, excerpt, introduce, make_peer
from wampha.transport.proxies.trusted_proxies import TrustedProxies

_LINE_START: Final = b"PROXY "
_LINE_MAX: Final = 107  # size of a version 1 header, including CRLF (section 2.1)
_LINE: Final = re.compile(r"PROXY TCP([46]) ([0-9A-Fa-f:.]+) ([0-9A-Fa-f:.]+) (0|[1-9][0-9]{0,4}) (0|[1-9][0-9]{0,4})")
_PORT_MAX: Final = 65535

_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
_FIXED: Final = 16  # size of the fixed part of version 2
_HEADER_MAX: Final = 4096  # bytes, as in nginx; an IPv6 client's header needs 52
_LOCAL: Final = 0x20  # the proxy's own connection, such as a health check
_PROXY: Final = 0x21
_UNSPECIFIED: Final = 0
_ADDRESSES: Final = {0x11: 4, 0x21: 16}  # TCP over IPv4 and IPv6 -> address size
_UNIX: Final = 0x31
_UNIX_BYTES: Final = 216
_TLS: Final = 0x20  # type of the TLV that reports the client's use of TLS
_TLS_CLIENT: Final = 1


def read_header(data: bytes) -> tuple[ForwardedClient | None, int] | None:
    """Return the client that a header names and the header's length, or None if more data is needed.

    The client is None for the proxy's own connection. Raises ForwardingError as soon as the data cannot be a header.
    """
    if data.startswith(_SIGNATURE[: len(data)]):
        return _read_binary(data)
    if data.startswith(_LINE_START[: len(data)]):
        return _read_line(data)
    raise ForwardingError(f"it begins with {excerpt(data[:16].decode('latin-1'))} instead of a PROXY header")


def _read_line(data: bytes) -> tuple[ForwardedClient | None, int] | None:
    end = data.find(b"\r\n", 0, _LINE_MAX)
    if end < 0:
        if len(data) >= _LINE_MAX:
            raise ForwardingError(f"a PROXY header that does not end within {_LINE_MAX} bytes")
        return None
    line = data[:end].decode("latin-1")
    if line == "PROXY UNKNOWN" or line.startswith("PROXY UNKNOWN "):
        return None, end + 2
    found = _LINE.fullmatch(line)
    if found is not None and max(int(found[4]), int(found[5])) <= _PORT_MAX:
        kind = ipaddress.IPv4Address if found[1] == "4" else ipaddress.IPv6Address
        try:
            source, _ = kind(found[2]), kind(found[3])
        except ValueError:
            pass
        else:
            return ForwardedClient(make_peer(source, int(found[4]))), end + 2
    raise ForwardingError(f"{excerpt(line)} is not a valid PROXY header")


def _read_binary(data: bytes) -> tuple[ForwardedClient | None, int] | None:
    if len(data) < _FIXED:
        return None
    command = data[12]
    kind = data[13]
    length = int.from_bytes(data[14:16], "big")
    end = _FIXED + length
    if command not in (_LOCAL, _PROXY):
        raise ForwardingError(f"a PROXY header with unknown version and command 0x{command:02x}")
    if end > _HEADER_MAX:
        raise ForwardingError(f"a PROXY header of {end} bytes; the limit is {_HEADER_MAX}")
    if len(data) < end:
        return None
    if command == _LOCAL or kind == _UNSPECIFIED:
        return None, end
    body = data[_FIXED:end]
    if kind == _UNIX and length >= _UNIX_BYTES:
        return ForwardedClient(UNIXAddress(None), _uses_tls(body[_UNIX_BYTES:])), end
    size = _ADDRESSES.get(kind)
    if size is None or length < 2 * size + 4:
        raise ForwardingError(
            f"a PROXY header whose family 0x{kind:02x} is unsupported or needs more than {length} bytes"
        )
    port = int.from_bytes(body[2 * size : 2 * size + 2], "big")
    address = ipaddress.ip_address(body[:size])
    return ForwardedClient(make_peer(address, port), _uses_tls(body[2 * size + 4 :])), end


def _uses_tls(tlvs: bytes) -> bool | None:
    """Return the header's TLV flag for TLS between client and proxy, or None if it is absent (section 2.2.6)."""
    while tlvs:
        end = 3 + int.from_bytes(tlvs[1:3], "big")
        if len(tlvs) < max(end, 3):
            raise ForwardingError("a PROXY header whose last TLV is truncated")
        if tlvs[0] == _TLS and end > 3:
            return bool(tlvs[3] & _TLS_CLIENT)
        tlvs = tlvs[end:]
    return None


@attrs.define(eq=False, repr=False, slots=False)
class _HeaderReader(OpeningConnection):
    """A protocol that reads a proxy's header, then passes the connection to a protocol of the wrapped factory."""

    _service: Service
    _proxies: TrustedProxies
    _connection_limit: ConnectionLimit
    _wrapped: Factory
    _data = b""
    _done = False

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Count the connection toward the node's limit. A proxy is exempt from the limit per address."""
        self.refusal = self._connection_limit.enter(cast(Any, self.transport).getPeer(), proxy=True)
        if self.refusal == "":
            self.force_close()
        else:
            self._service.deadlines.add(self)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if self._done:
            return
        self._data += data
        try:
            header = read_header(self._data)
        except ForwardingError as problem:
            self._done = True
            self._proxies.refused(self.transport, problem)
            self.force_close()
            return
        if header is not None:
            self._hand_over(*header)

    def _hand_over(self, client: ForwardedClient | None, end: int) -> None:
        transport = cast(Any, self.transport)
        self._done = True
        self._service.deadlines.discard(self)
        self._connection_limit.leave(transport.getPeer(), refused=self.refusal is not None)
        if client is not None:
            introduce(transport, client)
        protocol: Any = self._wrapped.buildProtocol(transport.getPeer())
        if protocol is None:
            protocol = Protocol()
            transport.loseConnection()
        transport.protocol = protocol
        protocol.makeConnection(transport)
        if self._data[end:] and not transport.disconnecting:
            protocol.dataReceived(self._data[end:])

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        self._service.deadlines.discard(self)
        self._service.on_closed(cast(Ended, self))

    def tick(self, frozen: bool) -> None:
        """Close the connection if the header is overdue. Time does not count while the node has no lease."""
        if frozen or self._done:
            return
        self._age += 1
        if self._age > self._service.deadlines.opening and not has_unread_data(self.transport):
            self._done = True
            self._service.counters.add("opening_timeouts")
            self._proxies.refused(self.transport, ForwardingError("no complete PROXY header within opening_timeout_s"))
            self.force_close()


class Admission(typing.Protocol):
    def rejects(self) -> bool:
        """Return True, and count a refusal, if the node has had no lease for 1.5 s or is out of file descriptors."""


@attrs.define(eq=False, repr=False, slots=False, kw_only=True)
class ProxyProtocolFactory(Factory):
    """A factory that reads the header of trusted proxies, and passes other connections straight to `wrapped`."""

    noisy = False

    _service: Service
    _proxies: TrustedProxies
    _connection_limit: ConnectionLimit
    _wrapped: Factory
    _admission: Admission

    def logPrefix(self) -> str:  # noqa: N802 - Twisted's name
        return cast(Any, self._wrapped).logPrefix()  # type: ignore[no-any-return]

    def buildProtocol(self, addr: IAddress | None) -> Any:  # noqa: N802 - Twisted's name
        if not self._proxies.trusts(addr):
            return self._wrapped.buildProtocol(cast(Any, addr))
        if self._admission.rejects():
            return None
        return _HeaderReader(self._service, self._proxies, self._connection_limit, self._wrapped)
