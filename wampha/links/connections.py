"""Accepts and opens connections to other nodes, tracks them until they close, and reads their round-trip times."""

from __future__ import annotations

import random
import socket
import struct
from typing import Any, Final, NoReturn, Protocol

import attrs
from twisted.internet import defer
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory
from twisted.python.failure import Failure

from wampha.base.metrics import ROUND_TRIP_S, Counters, Distribution
from wampha.errors import StartError
from wampha.limits import Limits
from wampha.links.dialer import TcpEndpoints
from wampha.links.encryption import EncryptedTransport, Encryption
from wampha.links.handshake import NONCE_BYTES, Channel, Handshake, Membership, Refusal
from wampha.links.link import Link, LinkEvents, State
from wampha.links.split_clusters import LeasePeriod, LeasePeriodTracker
from wampha.system.sockets import cannot_listen, system_socket
from wampha.system.twisted_internals import stop_listening

# Two fields of Linux's tcp_info, in microseconds: tcpi_rtt (smoothed) and tcpi_min_rtt (the last five minutes).
_RTT: Final = struct.Struct("=68xI76xI")
_RETRANSMITS: Final = struct.Struct("=2xB")  # tcpi_retransmits: timeouts since the last acknowledgement
_TCP_INFO: Final[int | None] = getattr(socket, "TCP_INFO", None)


class RoundTrips(Distribution):
    """The distribution of a link's round-trip time as the kernel smooths it, sampled every 0.5 s."""

    __slots__ = ("shortest_s",)

    def __init__(self) -> None:
        super().__init__(ROUND_TRIP_S)
        self.shortest_s = 0.0

    def update(self, smoothed_s: float, shortest_s: float) -> None:
        self.add(smoothed_s)
        self.shortest_s = shortest_s


def round_trip_s(transport: Any) -> tuple[float, float] | None:
    """Return the kernel's smoothed and minimum round-trip time of a connection, or None if unavailable.

    On a quiet link, delayed TCP acknowledgements can add 40 ms to the smoothed value.
    """
    found = _tcp_info(transport, _RTT)
    return None if found is None else (found[0] / 1e6, found[1] / 1e6)


def is_retransmitting(transport: Any) -> bool:
    """Return True if the kernel knows that the connection's packets do not reach the peer at the moment."""
    return any(_tcp_info(transport, _RETRANSMITS) or ())


def _tcp_info(transport: Any, fields: struct.Struct) -> tuple[int, ...] | None:
    connection = system_socket(transport)
    if _TCP_INFO is None or not isinstance(connection, socket.socket):  # a simulated or closed transport
        return None
    try:
        return fields.unpack(connection.getsockopt(socket.IPPROTO_TCP, _TCP_INFO, fields.size))
    except (OSError, struct.error):  # closed, or not TCP
        return None


class Identified(Protocol):
    def identity(self) -> tuple[int, int]:
        """Return two random ids: that of this node's Raft state (`life`), and its id as a member (`incarnation`)."""

    def serving_cluster(self) -> int | None:
        """Return the id of the cluster in which this node may serve clients now, or None if it holds no lease."""


@attrs.define(eq=False, repr=False)
class Connections:
    """Creates a `Link` for each dialled or accepted connection, and tracks it until it closes.

    `events` receives the events of all links, and must call `on_closed` for each closed link.
    """

    _membership: Membership
    _node: Identified
    _rng: random.Random
    _endpoints: TcpEndpoints
    _events: LinkEvents
    _limits: Limits
    _counters: Counters
    _encryption: Encryption | None
    _lease_period: LeasePeriodTracker
    _links: dict[Link, None] = attrs.field(init=False, factory=dict)  # oldest first
    _port: Any = attrs.field(init=False, default=None)
    _closed: defer.Deferred[None] | None = attrs.field(init=False, default=None)

    @property
    def all(self) -> tuple[Link, ...]:
        """All links whose connection still exists, oldest first."""
        return tuple(self._links)

    def lease_period(self) -> LeasePeriod | None:
        """Record whether this node holds a lease now, and return the period in which it has held leases, or None.

        The handshake uses that period to detect nodes of a separate cluster. Call this at least every 0.5 s.
        """
        return self._lease_period.sample(self._node.serving_cluster())

    # ---- opening

    def listen(self, endpoint_string: str) -> defer.Deferred[str]:
        """Listen for peers on a Twisted endpoint string. Fire with the bound `host:port`, or fail with StartError."""

        def listen() -> Any:
            return self._endpoints.server(endpoint_string).listen(self._encrypted(_Acceptor(self), dials=False))

        def bound(port: Any) -> str:
            self._port = port
            address = port.getHost()
            return f"{getattr(address, 'host', address)}:{getattr(address, 'port', '')}"

        def failed(failure: Failure) -> NoReturn:
            failure.trap(CannotListenError, ValueError)  # type: ignore[no-untyped-call]  # of Twisted
            raise StartError(f"cluster.listen: {cannot_listen(endpoint_string, failure.value)}")

        listening: defer.Deferred[str] = defer.maybeDeferred(listen).addCallbacks(bound, failed)
        return listening

    def dial(self, address: str, name: str, channel: Channel) -> defer.Deferred[Any]:
        """Make one attempt to connect to the peer `name` for one channel. Fire with the link, before its handshake."""
        opener = self._encrypted(_Opener(self, name, channel), dials=True)
        dialled: defer.Deferred[Any] = self._endpoints.client(address).connect(opener)
        return dialled.addCallback(_unwrap_link)

    def connect(self, tunnel: Any, name: str = "", channel: Channel | None = None) -> Link:
        """Start a link over a detour, as the dialer if the peer's `name` is given. Never call this after `close`."""
        factory = _Opener(self, name, channel) if channel else _Acceptor(self)
        protocol = tunnel.protocol = self._encrypted(factory, dials=bool(channel)).buildProtocol(None)
        link: Link = _unwrap_link(protocol)
        link.via = tunnel.via
        protocol.makeConnection(tunnel)
        return link

    def _encrypted(self, factory: _Acceptor, *, dials: bool) -> Any:
        if self._encryption is None or (dials and not self._encryption.dials):
            return factory
        return self._encryption.wrap(factory, dials=dials)

    def new_link(self, expects: str = "", channel: Channel | None = None) -> Link | None:
        """Create the link for a new connection to another node, or return None after `close`.

        For a dialled connection, pass the peer's name (`expects`) and the channel. For an accepted one, pass nothing.
        """
        if self.closing:
            return None
        handshake = Handshake(
            membership=self._membership,
            identity=self._node.identity(),
            nonce=self._rng.randbytes(NONCE_BYTES),
            expects=expects,
            channel=channel,
            lease_period=self.lease_period(),
        )
        link = Link(handshake=handshake, events=self._events, limits=self._limits, counters=self._counters)
        if channel is None:
            self._make_room()
        self._links[link] = None
        return link

    def _make_room(self) -> None:
        """At the limit of incoming handshakes, close the oldest, so that idle connections cannot lock out nodes."""
        pending = [link for link in self._links if link.state is State.HANDSHAKING and not link.handshake.expects]
        if len(pending) >= self._limits.link_handshakes_max:
            pending[0].refuse(Refusal.CROWD)

    # ---- closing

    @property
    def closing(self) -> bool:
        return self._closed is not None

    def close(self) -> defer.Deferred[None]:
        """Stop listening, and close each link after its queued data is sent. Fire when all are closed.

        Repeated calls return the same Deferred. The caller must keep ticking the links until it fires.
        """
        if self._closed is None:
            self._closed = defer.Deferred()
            for link in reversed(self.all):  # a detour needs an older link for its last frames
                link.close()
            if self._port is None:
                self._finish()
            else:
                stop_listening(self._port).addBoth(self._port_closed)
        return self._closed

    def on_closed(self, link: Link) -> None:
        self._links.pop(link, None)
        self._finish()

    def _port_closed(self, _result: object) -> None:
        self._port = None
        self._finish()

    def _finish(self) -> None:
        if self._closed is not None and not self._closed.called and not self._links and self._port is None:
            self._closed.callback(None)


def _unwrap_link(protocol: Any) -> Any:
    return protocol.wrappedProtocol if isinstance(protocol, EncryptedTransport) else protocol


class _Acceptor(Factory):
    noisy = False

    def __init__(self, connections: Connections) -> None:
        self._connections: Final = connections

    def logPrefix(self) -> str:  # noqa: N802 - Twisted's name
        return "the port for other nodes is"

    def buildProtocol(self, addr: IAddress | None) -> Link | None:  # noqa: N802 - Twisted's name
        return self._connections.new_link()


class _Opener(_Acceptor):
    def __init__(self, connections: Connections, name: str, channel: Channel) -> None:
        super().__init__(connections)
        self._name: Final = name
        self._channel: Final = channel

    def buildProtocol(self, addr: IAddress | None) -> Link | None:  # noqa: N802 - Twisted's name
        return self._connections.new_link(self._name, self._channel)
