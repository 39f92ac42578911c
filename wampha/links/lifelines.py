"""Learn from a peer's kernel that the peer's process has exited (protocol rules 460, 461).

A *lifeline* is a third, idle connection between a voter and another node. After the usual handshake, both ends seal it
(`system/sealed_sockets.py`) and send `_SEALED`. An orderly end right after that byte proves the exit. Any other end
proves nothing, and the cluster then waits as it does without a lifeline.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs
from twisted.internet import defer
from twisted.internet.protocol import Protocol
from twisted.python.failure import Failure

from wampha.base.metrics import Counters
from wampha.base.status import LinkStatus
from wampha.links.dialer import Contacts
from wampha.links.handshake import CHANNELS, UNSEALABLE, Channel, Membership
from wampha.links.link import Link
from wampha.names.workers import node_of
from wampha.state.commands import Incarnation
from wampha.system import sealed_sockets
from wampha.system.logger import Logger

_SEALED: Final = b"+"
_DIAL_TICKS: Final = (1, 20, 120)  # a missing lifeline is dialled after 0.5, 10 and 60 s, and then no more
_PATIENCE_TICKS: Final = 10  # a lifeline is closed after 5 s without the peer's seal, or without a control link
_log: Final = Logger(namespace="wampha.cluster")


class ExitEvents(typing.Protocol):
    """Receives the evidence on whether a peer's process still runs."""

    def on_handshake(self, peer: Incarnation) -> None:
        """Withdraw all earlier evidence, because the peer has completed a handshake."""

    def on_unlinked(self, peer: Incarnation) -> None:
        """Note that the peer's control and data links have both closed."""

    def on_exited(self, peer: Incarnation) -> None:
        """Note the proof that the peer's process has exited."""


class Lifeline(Protocol):
    """An idle connection to another node. The way it closes can prove that the other process has exited."""

    transport: Any  # mypy cannot check Twisted's interfaces
    channel: Final = Channel.LIFELINE

    def __init__(self, link: Link, on_lost: Callable[[Lifeline], None]) -> None:
        self.peer: Final = link.peer
        self.ends: Final = link.ends
        self.is_sealed = False  # the peer has sent `_SEALED`, and nothing else
        self.proves_exit = False
        self._dials: Final = bool(link.handshake.expects)
        self._on_lost: Final = on_lost

    def __repr__(self) -> str:
        return f"<Lifeline to {self.peer.name!r} sealed={self.is_sealed}>"

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        if self._dials:  # the dialer is the last to get its key
            self.transport.write(_SEALED)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if self.is_sealed or data != _SEALED:
            self.close()
            return
        self.is_sealed = True
        if not self._dials:
            self.transport.write(_SEALED)

    def on_orderly_end(self) -> None:
        self.proves_exit = self.is_sealed

    def connectionLost(self, reason: Failure) -> None:  # type: ignore[override]  # noqa: N802 - Twisted's name and default
        self._on_lost(self)

    def close(self) -> None:
        self.is_sealed = False
        self.transport.abortConnection()


@attrs.define(eq=False, repr=False, kw_only=True)
class Lifelines:
    """A node's lifelines, at most one for each peer. The node that has dialled the control link dials the lifeline."""

    _membership: Membership
    _current: Mapping[tuple[str, Channel], Link]  # a live view of the open link for each peer and channel
    _contacts: Contacts
    _counters: Counters
    events: ExitEvents = attrs.field(init=False)  # set later, because the ledger needs the links first
    _lines: dict[str, Lifeline] = attrs.field(init=False, factory=dict)  # by peer name
    _missing: dict[str, int] = attrs.field(init=False, factory=dict)  # linked peer -> ticks without a lifeline
    _doubtful: dict[Lifeline, int] = attrs.field(init=False, factory=dict)  # lifeline -> ticks without use
    _attempts: set[defer.Deferred[Any]] = attrs.field(init=False, factory=set)

    # ---- events of the links

    def on_open(self, link: Link) -> None:
        """Handle a complete handshake on any channel."""
        self.events.on_handshake(link.peer)
        name = link.peer.name
        if link.channel is Channel.LIFELINE:
            self._adopt(link)
        elif link.channel is Channel.CONTROL:
            self._close(name)  # the fault that broke the former link may have ended it unnoticed
            self._missing[name] = 0

    def on_dropped(self, link: Link) -> None:
        """Handle the loss of a control or data link. The lifeline stays for now, because its proof may follow."""
        name = link.peer.name
        if link.channel is Channel.CONTROL and name in self._lines:
            self._doubtful.setdefault(self._lines[name], 0)
        if not any((name, channel) in self._current for channel in CHANNELS):
            self.events.on_unlinked(link.peer)

    def on_voters_changed(self) -> None:
        for name, _ in self._current:
            self._missing.setdefault(name, 0)

    def stop(self) -> None:
        for attempt in tuple(self._attempts):
            attempt.cancel()
        for name in tuple(self._lines):
            self._close(name)
        self._missing.clear()

    # ---- opening and closing

    def tick(self) -> None:
        """Close the useless lifelines, and dial the missing ones. Call this every 0.5 s."""
        for line in tuple(self._doubtful):
            self._doubtful[line] += 1
            if self._works(line.peer.name):
                del self._doubtful[line]
            elif self._doubtful[line] > _PATIENCE_TICKS:
                self._close(line.peer.name)
        for name in tuple(self._missing):
            self._missing[name] += 1
            control = self._current.get((name, Channel.CONTROL))
            if control is None or not control.handshake.is_sealable or not self._is_needed(name) or self._works(name):
                del self._missing[name]
            elif control.handshake.expects and self._missing[name] in _DIAL_TICKS:
                self._dial(control)

    def _is_needed(self, name: str) -> bool:
        """Return True if this node or the peer can become the leader, which alone acts on a proof."""
        return not self._membership.voters.isdisjoint((name, self._membership.name))

    def _works(self, name: str) -> bool:
        line = self._lines.get(name)
        control = self._current.get((name, Channel.CONTROL))
        return line is not None and control is not None and line.is_sealed and line.ends == control.ends

    def _dial(self, control: Link) -> None:
        attempt = defer.maybeDeferred(self._contacts.dial_beside, control, Channel.LIFELINE)
        self._attempts.add(attempt)
        attempt.addBoth(lambda _: self._attempts.discard(attempt))

    def _adopt(self, link: Link) -> None:
        if not link.handshake.is_sealable:
            link.abort()
            return
        line = Lifeline(link, self._on_lost)
        transport = link.hand_over(line)
        try:
            sealed_sockets.seal(transport, link.handshake.lifeline_key(), line.on_orderly_end)
        except OSError:
            transport.abortConnection()
            return
        self._close(line.peer.name)
        self._lines[line.peer.name] = line
        self._doubtful[line] = 0
        line.makeConnection(transport)  # type: ignore[no-untyped-call]  # of Twisted

    def _close(self, name: str) -> None:
        line = self._lines.pop(name, None)
        if line is not None:
            self._doubtful.pop(line, None)
            self._missing.setdefault(name, 0)
            line.close()

    def _on_lost(self, line: Lifeline) -> None:
        if self._lines.get(line.peer.name) is not line:
            return
        self._close(line.peer.name)
        if line.proves_exit:
            self._counters.add("exits_proven")
            _log.info("the process of {name} has exited", name=line.peer.name)
            self.events.on_exited(line.peer)

    # ---- status

    def status(self, name: str) -> LinkStatus:
        """Say whether a crash of the peer would be noticed at once, or else why not. Two observers have no answer."""
        if not self._is_needed(name):
            return {}
        reason = self._describe_obstacle(name)
        return {"lifeline": reason is None, "no_lifeline": reason}

    def _describe_obstacle(self, name: str) -> str | None:
        links = [self._current.get((name, channel)) for channel in CHANNELS]
        if any(link is None or link.via for link in links):
            return "the nodes have no direct link"
        if self._works(name):
            return None
        return self._describe_missing(self._current[name, Channel.CONTROL])

    def _describe_missing(self, control: Link) -> str:
        handshake = control.handshake
        if UNSEALABLE in (handshake.route, handshake.peer_route):
            unable = self._membership.name if handshake.route == UNSEALABLE else control.peer.name
            return f"the system of {node_of(unable)} cannot sign packets; that needs Linux with TCP-MD5, without FIPS"
        if not handshake.is_sealable:
            return "NAT or a proxy lies between the nodes"
        if self._missing.get(control.peer.name, 0) <= _PATIENCE_TICKS:
            return "the lifeline is still connecting"
        return "the signed connection failed; a firewall may remove TCP option 19"
