"""Whether a silent client is still there: TCP's own signs, whatever the client's program does.

A program may be busy for minutes, and some libraries take RawSocket's PING for nonsense. Their system acknowledges what
they are sent all the same, and answers the keep-alive probes of TCP (RFC 9293, section 3.8.4), of which no library
hears. Linux tells of each connection how many segments have come, and whether something waits for its acknowledgement
(`TCP_INFO`). Elsewhere the system is only told to ask, and to end the connection when nobody answers.
"""

from __future__ import annotations

import contextlib
import math
import socket
import sys
from collections.abc import Callable, Mapping
from struct import Struct
from typing import Any, Final, NamedTuple

from wampha.sockets import system_socket
from wampha.transport.backpressure import Reactor
from wampha.transport.timeouts import Deadlines

# struct tcp_info of linux/tcp.h, which only ever grows at its end: retransmissions and probes that are not answered,
# segments not acknowledged, microseconds of a round trip and by how much they vary, segments that came (Linux 4.2).
_TCP_INFO: Final = Struct("=2xBB20xI40xII64xI")
_PROBES: Final = 127  # probes without an answer before Linux gives up by itself (MAX_TCP_KEEPCNT): we are to decide
_ASKED: Final = 5  # and where only the system can tell: in `ping_timeout_s`
# What reverse proxies add to a request. The last resort is how nginx's manual has one pass WebSocket on: clients write
# `Upgrade`.
_OF_PROXIES: Final = ("x-forwarded-for", "x-forwarded-proto", "x-real-ip", "forwarded", "via")
_OF_NGINX: Final = "upgrade"
SHORTEST_S: Final = 1.0  # silence that TCP asks about
_FIRST_LOOK_S: Final = 0.02  # most answer within that
_ASK_AGAIN_S: Final = 0.2
_LATE_S: Final = 0.25
_WAITED_S: Final = 1.0  # without an answer, before a system is given up;
_AWAITED_S: Final = 0.35  # of that, it must have owed an answer
_EXAMINED_S: Final = 1.5
_IDLE: Final = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # as macOS calls it


class TcpStatus(NamedTuple):
    """What the system says of the other end."""

    segments: int  # that came since the beginning
    awaited: bool  # whether it owes an acknowledgement
    answer_s: float = 0.0  # within which it answers, if nothing is lost on the way


_HERE: Final = TcpStatus(1, False)  # on the same machine: it never fails to answer


def tcp_status(transport: Any) -> TcpStatus | None:
    """What has come from the other end's system; None where that is not told."""
    connection = system_socket(transport)
    if connection is not None and connection.family == socket.AF_UNIX:
        return _HERE
    if connection is None or sys.platform != "linux":
        return None
    try:
        told = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except OSError:  # it is closed
        return None
    if len(told) < _TCP_INFO.size:
        return None
    retransmissions, probes, unacknowledged, trip_us, varies_us, segments = _TCP_INFO.unpack(told)
    # Some kernels that only resemble Linux do not count: every open connection has had a segment.
    if not segments:
        return None
    return TcpStatus(segments, bool(retransmissions or probes or unacknowledged), (trip_us + 4 * varies_us) / 1e6)


def through_proxy(headers: Mapping[str, str]) -> bool:
    """Whether a WebSocket request came through a proxy: then the system at the other end is the proxy's."""
    return not headers.keys().isdisjoint(_OF_PROXIES) or headers.get("connection") == _OF_NGINX


def keep_asking(transport: Any, *, interval_s: float, timeout_s: float) -> None:
    """Let the system ask for a sign of life whenever none came for `interval_s`; at once, if that is over.

    If we can see the answers, it does not give up by itself; else after `timeout_s`.
    """
    connection = system_socket(transport)
    if connection is None or connection.family == socket.AF_UNIX:
        return
    each_s = max(1, math.ceil(timeout_s / _ASKED))
    asked = math.ceil(timeout_s / each_s) if tcp_status(transport) is None else _PROBES
    with contextlib.suppress(OSError):  # it is closed, or does not know one of them: the others hold
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (("TCP_KEEPINTVL", each_s), ("TCP_KEEPCNT", asked), (_IDLE, math.ceil(interval_s))):
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Silence:
    """A client that has not been heard for `ping_interval_s`: is it still there?"""

    __slots__ = ("_asked", "_awaited", "_deadlines", "_patient", "_segments", "_ticks", "_transport")

    def __init__(self, transport: Any, deadlines: Deadlines, *, asked: bool, proxied: bool) -> None:
        """`asked`: whether the client owes an answer to a ping; if not, its system is asked.

        `proxied`: whether the other end of the connection is known to be a proxy, and says nothing of the client.
        """
        heard = tcp_status(transport)
        self._transport: Final = transport
        self._deadlines: Final = deadlines
        self._asked: Final = asked
        self._patient: Final = heard is not None and not proxied  # whether a busy client can be told from a lost one
        self._segments = 0 if heard is None else heard.segments
        self._awaited = True
        self._ticks = 0  # for so long the system has owed an acknowledgement, without a sign of life
        if not asked:
            self._ask_system()

    def _ask_system(self) -> None:
        deadlines = self._deadlines
        keep_asking(self._transport, interval_s=deadlines.ping_interval_s, timeout_s=deadlines.ping_timeout_s)

    def look(self, unheard: int, *, slow: bool) -> str | None:
        """Every `Deadlines.look` ticks: why the client is to be cut, if it is.

        `unheard`: ticks since it was asked. `slow`: whether more waits for it than its transport takes.
        """
        self._listen()
        deadlines = self._deadlines
        if self._ticks >= deadlines.timeout:
            return "its system does not answer"
        if unheard < deadlines.timeout or not (self._asked or slow):
            return None
        if self._patient and unheard < deadlines.busy:
            if unheard < deadlines.timeout + deadlines.look:
                self._ask_system()  # once: from here on it goes on by itself
            return None
        return "it did not answer a ping" if self._asked else "it does not read"

    def _listen(self) -> None:
        heard = tcp_status(self._transport)
        if heard is None:
            return
        if heard.segments != self._segments or not heard.awaited:
            self._segments = heard.segments
            self._ticks = 0
        elif self._awaited:
            self._ticks += self._deadlines.look
        self._awaited = heard.awaited


class Examination:
    """Does the other end's system answer if it is asked now? Decided within `_EXAMINED_S`, mostly after a round trip.

    A client that knows pings is sent one before: TCP asks nobody who was heard less than a second ago.

    It asks every `_ASK_AGAIN_S`, since a probe, or its answer, may be lost. What waits for its acknowledgement already
    is asked about by the system alone, which repeats it more and more rarely: then only that counts.
    """

    def __init__(self, transport: Any, reactor: Reactor, over: Callable[[bool], None]) -> None:
        """`over` is told once whether it answers, perhaps before this returns; yes, where that cannot be known."""
        self._transport: Final = transport
        self._reactor: Final = reactor
        self._over: Final = over
        self._waited_s = 0.0
        self._awaited_s = 0.0  # of that, while it owed an acknowledgement
        heard = tcp_status(transport)
        if heard is None or heard is _HERE:
            over(True)
            return
        self._segments: Final = heard.segments
        self._ask(_FIRST_LOOK_S)

    def _ask(self, look_s: float) -> None:
        keep_asking(self._transport, interval_s=SHORTEST_S, timeout_s=SHORTEST_S)
        self._reactor.callLater(look_s, self._look, self._reactor.seconds(), look_s)

    def _look(self, asked: float, look_s: float) -> None:
        heard = tcp_status(self._transport)
        if heard is None or heard.segments != self._segments:
            self._over(True)
            return
        self._waited_s += look_s
        if self._reactor.seconds() - asked > look_s + _LATE_S:  # this process, or the machine, stood still
            self._awaited_s = 0.0
        elif heard.awaited:
            self._awaited_s += look_s
        if self._waited_s >= _WAITED_S and self._awaited_s >= max(_AWAITED_S, heard.answer_s):
            self._over(False)
        elif self._waited_s >= _EXAMINED_S:
            self._over(True)  # it is far away, or was heard a moment ago: not to be told in this time
        else:
            self._ask(_ASK_AGAIN_S)
