"""Dial other nodes, and redial with exponential backoff when a connection fails or closes.

Of two nodes, only one dials, so that they open one link for each channel. Each tick compares the dialers with the
links and the peers' addresses, and starts the missing dialers. A missed event could otherwise leave two nodes without
a link forever (protocol rule 181).
"""

from __future__ import annotations

import enum
import random
from collections.abc import Collection, KeysView, Mapping
from typing import Any, Final

import attrs
from twisted.internet import defer, error
from twisted.internet.endpoints import HostnameEndpoint, TCP4ClientEndpoint, serverFromString
from twisted.python.failure import Failure

from wampha.base.clock import Cancellable, Clock
from wampha.links.handshake import CHANNELS, Channel, Membership
from wampha.links.last_addresses import Connector, LastAddresses, is_ip_address
from wampha.links.link import Link
from wampha.links.refusal_log import RefusalLog
from wampha.system.logger import reason_of

_PAUSE_MIN_S: Final = 0.1
_PAUSE_MAX_S: Final = 1.0
_PAUSE_GROWTH: Final = 1.6
CONNECT_TIMEOUT_S: Final = 2.0
_DIAL_REQUEST_TICKS: Final = 4  # 2 s; a peer that knows this node's address has dialled by then
_DIAL_REQUEST_INTERVAL_TICKS: Final = 16  # 8 s; the status forgets a refusal that is not repeated


class TcpEndpoints:
    """Creates Twisted endpoints for real sockets. Simulations replace this class."""

    def __init__(self, reactor: Any) -> None:
        self._reactor: Final = reactor

    def client(self, address: str) -> Any:
        """Return an endpoint that dials `host:port` after a fresh DNS lookup. Raise ValueError if malformed."""
        host, port = split_address(address)
        if is_ip_address(host):  # needs no resolver thread, which stuck lookups may occupy; IPv6 works too
            return TCP4ClientEndpoint(self._reactor, host, port, timeout=CONNECT_TIMEOUT_S)
        return HostnameEndpoint(self._reactor, host, port, timeout=CONNECT_TIMEOUT_S)

    def server(self, description: str) -> Any:
        """Return the listening endpoint for a Twisted endpoint string. Raise ValueError if malformed."""
        return serverFromString(self._reactor, description)  # type: ignore[no-untyped-call]  # of Twisted


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port` or `[ipv6]:port` into host and port. Raise ValueError for any other form."""
    host, colon, port = address.rpartition(":")
    if not colon or not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise ValueError(f"{address!r} is not of the form host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)


class DialerState(enum.Enum):
    IDLE = 0
    CONNECTING = 1
    CONNECTED = 2
    WAITING = 3


@attrs.define(eq=False, repr=False)
class Dialer:
    """Keeps one channel to one peer connected between `start` and `stop`, with exponential backoff and jitter."""

    _contacts: Contacts
    _name: str
    _channel: Channel
    _clock: Clock
    _rng: random.Random
    state: DialerState = attrs.field(init=False, default=DialerState.IDLE)
    _pause_s: float = attrs.field(init=False, default=_PAUSE_MIN_S)
    _attempt: defer.Deferred[Any] | None = attrs.field(init=False, default=None)
    _connection: object = attrs.field(init=False, default=None)
    _timer: Cancellable | None = attrs.field(init=False, default=None)

    def start(self) -> None:
        """Dial now, skipping any backoff delay, unless a connection or an attempt already exists."""
        if self._connection is not None:
            self.state = DialerState.CONNECTED
            return
        if self.state is DialerState.WAITING:
            self.stop()
        if self.state is DialerState.IDLE:
            self._dial()

    def stop(self) -> None:
        """Cancel the current attempt and stop redialling. An existing connection stays open."""
        self.state = DialerState.IDLE
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._attempt is not None:
            self._attempt.cancel()

    def on_closed(self, connection: object, lasted: bool) -> None:
        """Schedule a redial if `connection` was this dialer's. Reset the backoff if it was long-lived (`lasted`)."""
        if connection is not self._connection:
            return
        self._connection = None
        if lasted:
            self._pause_s = _PAUSE_MIN_S
        if self.state is DialerState.CONNECTED:
            self._wait()

    def _dial(self) -> None:
        self.state = DialerState.CONNECTING
        self._timer = None
        self._attempt = attempt = defer.maybeDeferred(self._contacts.dial, self._name, self._channel)
        attempt.addCallbacks(self._on_connection, self._on_failure)
        attempt.addBoth(self._forget)

    def _on_connection(self, connection: object) -> None:
        self._connection = connection
        self.state = DialerState.CONNECTED

    def _on_failure(self, failure: Failure) -> None:
        if self.state is DialerState.CONNECTING:
            self._contacts.on_dial_failed(self._name, self._channel, failure)
            self._wait()

    def _forget(self, _result: object) -> None:
        self._attempt = None

    def _wait(self) -> None:
        self.state = DialerState.WAITING
        self._timer = self._clock.call_later(self._pause_s * self._rng.uniform(0.5, 1.0), self._dial)
        self._pause_s = min(_PAUSE_MAX_S, self._pause_s * _PAUSE_GROWTH)


@attrs.define(eq=False, repr=False, kw_only=True)
class Contacts:
    """Tracks the addresses of peers, and runs a dialer for each peer and channel that this node must dial.

    `Membership.dials` decides which node dials the control channel. That node dials the data channel while the control
    link is up. When the voters change, an open link keeps its direction. Each tick compares the dialers with the links,
    so a missed event stops no dialer for long (protocol rule 181).

    After a node restarts at a new address, DNS may cache the old address, or a negative answer, for up to 30 s. So a
    node that waits to be dialled sends a dial request: it connects to the peer, which refuses the connection and dials
    the source address. This needs certificates, because a dialer sends its proof of the secret first. An
    unauthenticated peer must not be able to request that proof.

    Without certificates the peer only refuses the request. That still reveals settings that differ, such as a voter
    list in which this node is missing, so that the peer would never dial.
    """

    _membership: Membership
    _voters: Mapping[str, str]  # name -> host:port
    _clock: Clock
    _rng: random.Random
    _connections: Connector
    _refusals: RefusalLog
    _current: Mapping[tuple[str, Channel], Link]  # a live view of the open link for each peer and channel
    _active: bool = attrs.field(init=False, default=False)
    _addresses: dict[str, str] = attrs.field(init=False)  # peer -> host:port
    _announced: dict[str, str] = attrs.field(init=False, factory=dict)  # member -> the address in the tables
    _dialers: dict[tuple[str, Channel], Dialer] = attrs.field(init=False, factory=dict)
    # peer -> source host of its dial request, until a connection to it fails or closes
    _requested_from: dict[str, str] = attrs.field(init=False, factory=dict)
    # peer that must dial this node -> ticks without a link
    _awaited: dict[str, int] = attrs.field(init=False, factory=dict)
    _own_requests: set[defer.Deferred[Any]] = attrs.field(init=False, factory=set)  # dial requests in progress

    _last_addresses: LastAddresses = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._addresses = dict(self._voters)
        self._last_addresses = LastAddresses(self._connections, self._clock)

    def peers(self) -> KeysView[str]:
        """Return the names of all voters, possibly including this node, and of the observers with a known address."""
        return self._addresses.keys()

    def on_linked(self, name: str, ip_address: str) -> None:
        """Remember the IP address of a peer that completed a handshake, to dial it there if DNS fails later."""
        if name in self._addresses:
            self._last_addresses.remember(self._addresses[name], ip_address)

    def describe_missing(self, name: str) -> str:
        """Tell the operator why the peer `name` has no link: return the last dial error, or that the peer must dial."""
        own = self._membership
        if not own.dials(own.name, name):
            return f"has no link to {name}, which must connect to this node at {own.address}"
        return f"has no link to {name}{self.describe_direct(name)}"

    def describe_direct(self, name: str) -> str:
        """Return the end of a message that says why the direct link to the peer `name` fails, if that is known."""
        own = self._membership
        if not own.dials(own.name, name):
            return f": {name} must connect to this node at {own.address}"
        reason = self._refusals.last_error(name)
        return f": {reason}" if reason else ""

    def start(self) -> None:
        self._active = True
        for voter in sorted(self._membership.voters):
            self.keep_connected(voter)

    def stop(self) -> None:
        """Stop all dialers and dial requests. Existing connections stay open."""
        self._active = False
        for dialer in self._dialers.values():
            dialer.stop()
        for request in tuple(self._own_requests):
            request.cancel()

    def keep_connected(self, name: str, *, at_once: bool = True) -> None:
        """Run the peer's dialers that this node needs now, and stop the others. `at_once` skips their backoff."""
        for channel in CHANNELS:
            dialer = self._dialers.get((name, channel))
            if not self._must_dial(name, channel):
                if dialer is not None:
                    dialer.stop()
                continue
            if dialer is None:
                dialer = self._dialers[name, channel] = Dialer(self, name, channel, self._clock, self._rng)
            if at_once or dialer.state is DialerState.IDLE:
                dialer.start()

    def _must_dial(self, name: str, channel: Channel) -> bool:
        own = self._membership
        control = self._current.get((name, Channel.CONTROL))
        if not self._active or name not in self._addresses or name == own.name:
            return False
        if (link := self._current.get((name, channel))) and link.is_pinned:
            return False
        if control is None or control.via:
            return own.dials(own.name, name) and (channel is Channel.CONTROL or control is not None)
        return bool(control.handshake.expects) and (channel is Channel.DATA or own.dials(own.name, name))

    def dial(self, name: str, channel: Channel) -> defer.Deferred[Any]:
        """Make one attempt to connect to a peer. If it has asked to be dialled, use the IP address of that request."""
        address = self._addresses[name]
        if name in self._requested_from:
            address = f"[{self._requested_from[name]}]:{split_address(address)[1]}"
        return self._last_addresses.dial(address, name, channel)

    def dial_beside(self, link: Link, channel: Channel) -> defer.Deferred[Any]:
        """Make one attempt to connect where this node has dialled `link`. It needs no DNS, and affects no redial."""
        name = link.peer.name
        address = link.address if link.host else self._addresses[name]
        return self._connections.dial(address, name, channel)

    def tick(self) -> None:
        """Repair the dialers, and ask each peer that should dial this node, but has no direct link, to do so.

        Call this every 0.5 s. Requests go out after 2, 4 and 8 seconds without a link, and then every 8 seconds.
        """
        own = self._membership
        peers = [name for name in self._addresses if name != own.name]
        for name in peers:
            self.keep_connected(name, at_once=False)
        unlinked = [name for name in peers if not (link := self._current.get((name, Channel.CONTROL))) or link.via]
        self._awaited = {name: self._awaited.get(name, 0) + 1 for name in unlinked if not own.dials(own.name, name)}
        for name, ticks in tuple(self._awaited.items()):
            due = ticks in (_DIAL_REQUEST_TICKS, 2 * _DIAL_REQUEST_TICKS) or ticks % _DIAL_REQUEST_INTERVAL_TICKS == 0
            if due and self._active:
                self._send_dial_request(name)

    def _send_dial_request(self, name: str) -> None:
        """Connect to a peer to ask it to dial this node. Ignore a failure: a peer that is down dials when it starts."""
        request = defer.maybeDeferred(self._last_addresses.dial, self._addresses[name], name, Channel.CONTROL)
        self._own_requests.add(request)
        request.addBoth(lambda _: self._own_requests.discard(request))

    def on_dial_request(self, name: str, host: str) -> None:
        """Dial the peer `name` now at `host`, the IP address from which it has asked to be dialled.

        Do nothing if this node is already connected to the peer, or is not the side that dials.
        """
        if self._is_dialling(name) and name in self._addresses:
            self._requested_from[name] = host
            self._dial_again(name)

    def readdress(self, voters: Mapping[str, str]) -> None:
        """Update the voters, and redial disconnected ones whose address changed. Links stay open.

        A removed voter is an observer from now on, and is forgotten unless it is a member.
        """
        removed = self._voters.keys() - voters.keys()
        self._voters = voters
        for name in sorted(removed):
            self.set_address(name, self._announced.get(name))
        for name, address in voters.items():
            if self._addresses.get(name) != address:
                self._addresses[name] = address
                self._requested_from.pop(name, None)
                if self._is_dialling(name):
                    self._dial_again(name)

    def _is_dialling(self, name: str) -> bool:
        """Return True if this node must dial the peer and has no control connection to it."""
        dialer = self._dialers.get((name, Channel.CONTROL))
        return self._active and dialer is not None and dialer.state in (DialerState.CONNECTING, DialerState.WAITING)

    def _dial_again(self, name: str) -> None:
        dialer = self._dialers[name, Channel.CONTROL]
        dialer.stop()  # an attempt at the old address may take a long time to fail
        dialer.start()

    def on_dial_failed(self, name: str, channel: Channel, failure: Failure) -> None:
        if channel is Channel.CONTROL:
            self._requested_from.pop(name, None)
        is_silent = isinstance(failure.value, error.TimeoutError)  # Twisted calls that a "user timeout"
        reason = f"no answer within {CONNECT_TIMEOUT_S:g} s" if is_silent else reason_of(failure)
        self._refusals.log_error(name, f"{self._addresses.get(name)} cannot be reached: {reason}")

    def on_closed(self, name: str, channel: Channel, connection: object, lasted: bool) -> None:
        """Make the dialer of a closed connection redial. Reset the backoff if it was long-lived (`lasted`)."""
        dialer = self._dialers.get((name, channel))
        if dialer is None:  # the connection was only a dial request
            return
        if channel is Channel.CONTROL:
            self._requested_from.pop(name, None)
        dialer.on_closed(connection, lasted)

    def set_address(self, name: str, address: str | None) -> None:
        """Set a peer's address, and connect if this side dials. None means that the peer left: stop dialling.

        For a voter, `address` is ignored: it keeps its configured address, and dialling never stops.
        """
        self._announced.pop(name, None)
        if address is not None:
            self._announced[name] = address
        if name not in self._membership.voters:
            if address is None:
                self._addresses.pop(name, None)
            else:
                self._addresses[name] = address
        self.keep_connected(name)

    def retain(self, names: Collection[str]) -> None:
        """Forget and stop dialling all observers that are not in `names`."""
        for name in [name for name in self._addresses if name not in names]:
            self._announced.pop(name, None)
            if name not in self._membership.voters:
                self.set_address(name, None)
