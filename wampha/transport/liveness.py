"""Check through TCP if a silent client is still reachable, whatever its program is doing.

A program may be busy for minutes, and some libraries don't understand RawSocket's PING. The client's TCP stack still
acknowledges data and answers keep-alive probes (RFC 9293, section 3.8.4). Linux reports received segments and
outstanding acknowledgements in `TCP_INFO`. On other systems, the kernel closes the connection when its probes fail.
"""

from __future__ import annotations

import contextlib
import math
import socket
import sys
from collections.abc import Mapping
from struct import Struct
from typing import Any, Final, NamedTuple, Protocol

from wampha.system.sockets import system_socket
from wampha.transport.backpressure import Reactor
from wampha.transport.timeouts import Deadlines

# Fields of struct tcp_info (linux/tcp.h), which only grows at its end: unanswered retransmissions, unanswered probes,
# unacknowledged segments, round-trip time and its variation in microseconds, received segments (Linux 4.2).
_TCP_INFO: Final = Struct("=2xBB20xI40xII64xI")
_PROBES: Final = 127  # the maximum (MAX_TCP_KEEPCNT), so that we decide when to give up, not Linux
_PROBES_PER_TIMEOUT: Final = 5  # probes per `ping_timeout_s`
# Headers that reverse proxies add.
_PROXY_HEADERS: Final = ("x-forwarded-for", "x-forwarded-proto", "x-real-ip", "forwarded", "via")
# Without them, nginx is recognized by this spelling from its manual. Node.js sends `connection`, and others `Upgrade`.
NGINX_LINE: Final = b"\r\nConnection: upgrade\r\n"
KEEPALIVE_MIN_S: Final = 1.0  # the shortest idle time that TCP keep-alive supports
_FIRST_CHECK_S: Final = 0.02  # most clients respond within this time
_PROBE_INTERVAL_S: Final = 0.2
_LATE_S: Final = 0.25
_WAITED_S: Final = 1.0  # a probe fails after this long without a response,
_AWAITED_S: Final = 0.35  # if an acknowledgement was outstanding for this part of it
_PROBE_TIMEOUT_S: Final = 1.5
NO_TCP_RESPONSE: Final = "its machine does not respond to TCP probes"
_IDLE: Final = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # as macOS calls it


class TcpStatus(NamedTuple):
    """The kernel's view of a TCP peer."""

    segments: int  # received since the connection opened
    awaited: bool  # an acknowledgement is outstanding
    answer_s: float = 0.0  # expected response time without packet loss


_LOCAL: Final = TcpStatus(1, False)  # a Unix socket's peer is always reachable


def tcp_status(transport: Any) -> TcpStatus | None:
    """Return the kernel's status of the peer, or None if it is unavailable. A Unix socket counts as reachable."""
    connection = system_socket(transport)
    if connection is not None and connection.family == socket.AF_UNIX:
        return _LOCAL
    if connection is None or sys.platform != "linux":
        return None
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except OSError:  # it is closed
        return None
    if len(info) < _TCP_INFO.size:
        return None
    retransmissions, probes, unacknowledged, trip_us, varies_us, segments = _TCP_INFO.unpack(info)
    # Some Linux emulations don't count segments. A real open connection has received at least one.
    if not segments:
        return None
    return TcpStatus(segments, bool(retransmissions or probes or unacknowledged), (trip_us + 4 * varies_us) / 1e6)


def through_proxy(headers: Mapping[str, str]) -> bool:
    """Return True if the request's headers reveal a proxy. TCP's status then describes the proxy, not the client."""
    return not headers.keys().isdisjoint(_PROXY_HEADERS)


def enable_keepalive(transport: Any, *, interval_s: float, timeout_s: float) -> None:
    """Make the kernel send keep-alive probes after `interval_s` of silence, at once if that time has passed.

    On systems without `TCP_INFO`, the kernel closes the connection after `timeout_s` of failed probes. On others, the
    caller must check `tcp_status` and close it.
    """
    connection = system_socket(transport)
    if connection is None or connection.family == socket.AF_UNIX:
        return
    each_s = max(1, math.ceil(timeout_s / _PROBES_PER_TIMEOUT))
    probes = math.ceil(timeout_s / each_s) if tcp_status(transport) is None else _PROBES
    with contextlib.suppress(OSError):  # the socket is closed or lacks an option; those already set stay
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (("TCP_KEEPINTVL", each_s), ("TCP_KEEPCNT", probes), (_IDLE, math.ceil(interval_s))):
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Silence:
    """The liveness check for a client that has been silent for `ping_interval_s`."""

    __slots__ = ("_awaited", "_deadlines", "_pinged", "_segments", "_ticks", "_tolerates_busy", "_transport")

    def __init__(self, transport: Any, deadlines: Deadlines, *, pinged: bool, proxied: bool) -> None:
        """Start the check. If the client was not sent a ping (`pinged`), enable TCP keep-alive probes now.

        `proxied` is True if the TCP peer is known to be a proxy, whose responses say nothing about the client.
        """
        status = tcp_status(transport)
        self._transport: Final = transport
        self._deadlines: Final = deadlines
        self._pinged: Final = pinged
        self._tolerates_busy: Final = status is not None and not proxied  # a busy client can be told from a lost one
        self._segments = 0 if status is None else status.segments
        self._awaited = True
        self._ticks = 0  # how long an acknowledgement has been outstanding without any segment
        if not pinged:
            self._enable_keepalive()

    def _enable_keepalive(self) -> None:
        deadlines = self._deadlines
        enable_keepalive(self._transport, interval_s=deadlines.ping_interval_s, timeout_s=deadlines.ping_timeout_s)

    def check(self, silent_ticks: int, *, slow: bool) -> str | None:
        """Return the reason to disconnect the client, or None. Call this every `Deadlines.check_interval` ticks.

        `silent_ticks` counts the ticks since this object was created. `slow` is True if the client has a send backlog.
        """
        self._update()
        deadlines = self._deadlines
        if self._ticks >= deadlines.timeout:
            return NO_TCP_RESPONSE
        if silent_ticks < deadlines.timeout or not (self._pinged or slow):
            return None
        if self._tolerates_busy and silent_ticks < deadlines.busy:
            if silent_ticks < deadlines.timeout + deadlines.check_interval:
                self._enable_keepalive()  # once is enough: the kernel repeats the probes
            return None
        return "it did not answer a ping" if self._pinged else "it does not read"

    def _update(self) -> None:
        status = tcp_status(self._transport)
        if status is None:
            return
        if status.segments != self._segments or not status.awaited:
            self._segments = status.segments
            self._ticks = 0
        elif self._awaited:
            self._ticks += self._deadlines.check_interval
        self._awaited = status.awaited


class Probed(Protocol):
    transport: Any

    def on_probe_result(self, responds: bool) -> None: ...


class TcpProbe:
    """An immediate check if a peer's TCP stack responds. It usually takes a round trip, and at most about 1.5 s.

    The caller pings the client first if it can, because TCP sends no keep-alive probe within a second of the last
    segment. Probes repeat every 0.2 s, since they can be lost. While data is unacknowledged, the kernel sends no
    probes, only retransmissions with exponential backoff. Any segment from the peer counts as a response.
    """

    def __init__(self, connection: Probed, reactor: Reactor) -> None:
        """Start probing, and call `connection.on_probe_result` once, possibly before this constructor returns.

        The result is True if the peer responds, or if the system cannot tell.
        """
        self._transport: Final = connection.transport
        self._reactor: Final = reactor
        self._connection: Final = connection
        self._waited_s = 0.0
        self._awaited_s = 0.0  # the part of it with an acknowledgement outstanding
        status = tcp_status(self._transport)
        if status is None or status is _LOCAL:
            connection.on_probe_result(True)
            return
        self._segments: Final = status.segments
        self._send_probe(_FIRST_CHECK_S)

    def _send_probe(self, wait_s: float) -> None:
        enable_keepalive(self._transport, interval_s=KEEPALIVE_MIN_S, timeout_s=KEEPALIVE_MIN_S)
        self._reactor.callLater(wait_s, self._check, self._reactor.seconds(), wait_s)

    def _check(self, sent_at: float, wait_s: float) -> None:
        status = tcp_status(self._transport)
        if status is None or status.segments != self._segments:
            self._connection.on_probe_result(True)
            return
        self._waited_s += wait_s
        if self._reactor.seconds() - sent_at > wait_s + _LATE_S:  # this process or the machine was paused
            self._awaited_s = 0.0
        elif status.awaited:
            self._awaited_s += wait_s
        if self._waited_s >= _WAITED_S and self._awaited_s >= max(_AWAITED_S, status.answer_s):
            self._connection.on_probe_result(False)
        elif self._waited_s >= _PROBE_TIMEOUT_S:
            # Undecided: the peer is far away, or was heard just before the probe.
            self._connection.on_probe_result(True)
        else:
            self._send_probe(_PROBE_INTERVAL_S)
