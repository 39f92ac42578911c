"""The PROXY protocol, versions 1 and 2 (HAProxy's proxy-protocol.txt): a header before all that the client sends.

Twisted's own parser closes connections whose header comes in pieces, takes any text for an address in version 1, and
would stay between the socket and what reads it.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from typing import Any, Final, cast

from twisted.internet.address import UNIXAddress
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from wampha.sockets import has_spoken
from wampha.transport.connection_limits import ConnectionLimit
from wampha.transport.forwarded_client import ForwardedClient, ForwardingError, introduce, made_peer, shown
from wampha.transport.listener_context import Ended, Service
from wampha.transport.trusted_proxies import TrustedProxies

_FIRST: Final = b"PROXY "
_LINE_MAX: Final = 107  # bytes of version 1, its end included (section 2.1)
_LINE: Final = re.compile(r"PROXY TCP([46]) ([0-9A-Fa-f:.]+) ([0-9A-Fa-f:.]+) (0|[1-9][0-9]{0,4}) (0|[1-9][0-9]{0,4})")
_PORT_MAX: Final = 65535

_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
_FIXED: Final = 16  # bytes of version 2 that are always there
_HEADER_MAX: Final = 4096  # bytes; nginx takes no more either, and a client's address needs 52
_LOCAL: Final = 0x20  # the proxy speaks for itself, as when it looks whether we are well
_PROXY: Final = 0x21
_UNSPECIFIED: Final = 0
_ADDRESSES: Final = {0x11: 4, 0x21: 16}  # TCP over IPv4 and IPv6: bytes of an address
_UNIX: Final = 0x31
_UNIX_BYTES: Final = 216
_TLS: Final = 0x20  # type of the part that says whether the client came by TLS
_TLS_CLIENT: Final = 1


def read_header(data: bytes) -> tuple[ForwardedClient | None, int] | None:
    """The client that a header names (None: the proxy itself), and where the header ends; None: more must come.

    Raises ForwardingError as soon as it can be none.
    """
    if data.startswith(_SIGNATURE[: len(data)]):
        return _read_binary(data)
    if data.startswith(_FIRST[: len(data)]):
        return _read_line(data)
    raise ForwardingError(f"it begins with {shown(data[:16].decode('latin-1'))} and no PROXY header")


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
            return ForwardedClient(made_peer(source, int(found[4]))), end + 2
    raise ForwardingError(f"{shown(line)} is no PROXY header")


def _read_binary(data: bytes) -> tuple[ForwardedClient | None, int] | None:
    if len(data) < _FIXED:
        return None
    command, kind, length = data[12], data[13], int.from_bytes(data[14:16], "big")
    end = _FIXED + length
    if command not in (_LOCAL, _PROXY):
        raise ForwardingError(f"a PROXY header with version and command 0x{command:02x}, which nobody knows")
    if end > _HEADER_MAX:
        raise ForwardingError(f"a PROXY header of {end} bytes; {_HEADER_MAX} are taken")
    if len(data) < end:
        return None
    if command == _LOCAL or kind == _UNSPECIFIED:
        return None, end
    told = data[_FIXED:end]
    if kind == _UNIX and length >= _UNIX_BYTES:
        return ForwardedClient(UNIXAddress(None), _by_tls(told[_UNIX_BYTES:])), end
    size = _ADDRESSES.get(kind)
    if size is None or length < 2 * size + 4:
        raise ForwardingError(f"a PROXY header with family 0x{kind:02x} and {length} bytes of addresses")
    port = int.from_bytes(told[2 * size : 2 * size + 2], "big")
    address = ipaddress.ip_address(told[:size])
    return ForwardedClient(made_peer(address, port), _by_tls(told[2 * size + 4 :])), end


def _by_tls(parts: bytes) -> bool | None:
    """Whether the client speaks TLS with the proxy; None: it does not say (section 2.2.6)."""
    while parts:
        end = 3 + int.from_bytes(parts[1:3], "big")
        if len(parts) < max(end, 3):
            raise ForwardingError("a PROXY header whose last part is cut")
        if parts[0] == _TLS and end > 3:
            return bool(parts[3] & _TLS_CLIENT)
        parts = parts[end:]
    return None


class _HeaderReader(Protocol):
    """A proxy's connection until its header has come; then whoever was behind it all the time has it."""

    spoke = 0
    opening = True
    refusal: str | None = None

    def __init__(
        self, service: Service, proxies: TrustedProxies, connection_limit: ConnectionLimit, behind: Factory
    ) -> None:
        self._service: Final = service
        self._proxies: Final = proxies
        self._connection_limit: Final = connection_limit
        self._behind: Final = behind
        self._data = b""
        self._age = 0
        self._done = False

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Count it as the proxy's."""
        self.refusal = self._connection_limit.enter(cast(Any, self.transport).getPeer(), proxy=True)
        if self.refusal == "":
            self.cut()
        else:
            self._service.deadlines.add(self)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """A part of the header, or all of it and what the client has sent."""
        if self._done:
            return
        self._data += data
        try:
            header = read_header(self._data)
        except ForwardingError as problem:
            self._done = True
            self._proxies.refused(self.transport, problem)
            self.cut()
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
        real: Any = self._behind.buildProtocol(transport.getPeer())
        if real is None:
            real = Protocol()
            transport.loseConnection()
        transport.protocol = real
        real.makeConnection(transport)
        if self._data[end:] and not transport.disconnecting:
            real.dataReceived(self._data[end:])

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """Gone before it said for whom it speaks."""
        self._service.deadlines.discard(self)
        self._service.gone(cast(Ended, self))

    def tick(self, frozen: bool) -> None:
        """Count the time without a whole header; not while nothing is read."""
        if frozen or self._done:
            return
        self._age += 1
        if self._age > self._service.deadlines.opening and not has_spoken(self.transport):
            self._done = True
            self._service.counters.add("opening_timeouts")
            self._proxies.refused(self.transport, ForwardingError("no whole PROXY header within opening_timeout_s"))
            self.cut()

    def finish(self) -> None:
        """Close: nothing has been exchanged."""
        self.cut()

    def cut(self) -> None:
        """Drop the connection."""
        cast(Any, self.transport).abortConnection()


class ProxyProtocolFactory(Factory):
    """Reads the header of trusted proxies; everybody else comes as without it."""

    noisy = False

    def __init__(
        self,
        *,
        service: Service,
        proxies: TrustedProxies,
        connection_limit: ConnectionLimit,
        behind: Factory,
        rejecting: Callable[[], bool],
    ) -> None:
        """`behind` makes what speaks with the clients; `rejecting`: whether there is no place for a connection."""
        self._service: Final = service
        self._proxies: Final = proxies
        self._connection_limit: Final = connection_limit
        self._behind: Final = behind
        self._turns_away: Final = rejecting

    def logPrefix(self) -> str:  # noqa: N802 - Twisted's name
        """What Twisted's lines about the port begin with."""
        return cast(Any, self._behind).logPrefix()  # type: ignore[no-any-return]

    def buildProtocol(self, addr: IAddress | None) -> Any:  # noqa: N802 - Twisted's name
        """A new connection."""
        if not self._proxies.trusts(addr):
            return self._behind.buildProtocol(cast(Any, addr))
        if self._turns_away():
            return None
        return _HeaderReader(self._service, self._proxies, self._connection_limit, self._behind)
