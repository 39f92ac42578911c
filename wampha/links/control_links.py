"""Sends and receives the ledger's frames over a node's control links, addressed by peer name."""

from __future__ import annotations

from typing import Final, Protocol

import attrs

from wampha.base.metrics import Counters
from wampha.limits import LINK_FRAME_BYTES, Limits
from wampha.links.channels import ControlCarrier, ControlReceiver
from wampha.links.link import Link, State

_EARLY_MAX: Final = 100  # frames to buffer until the peer's data link is up; about 10 s of pings
_SNAPSHOT_ROOM_BYTES: Final = 2 * LINK_FRAME_BYTES  # with a smaller queue, a snapshot would reset the link each time


class Flusher(Protocol):
    def on_read(self) -> None:
        """Write the ledger's frames now, and other messages soon. Called after each read from a socket."""

    def schedule_flush(self) -> None:
        """Make sure that `flush` runs by the end of this event-loop iteration."""


class _Peer:
    """A peer's current control link. It buffers received frames until the peer's data link is up too.

    Above `_EARLY_MAX` buffered frames, it resets the link.
    """

    def __init__(self, name: str, link: Link) -> None:
        self.link: Final = link
        self.carrier: Final = ControlCarrier(name, self, link.on_marked)
        self.early: list[bytes] = []

    def on_control(self, name: str, data: bytes) -> None:
        self.early.append(data)
        if len(self.early) > _EARLY_MAX:
            self.link.reset("the peer's data link did not come up")


@attrs.define(eq=False, repr=False)
class ControlLinks:
    """The control links of a node, one per peer.

    A peer may see the control and data links up slightly before this node does. Its frames are buffered until `on_up`.
    """

    _limits: Limits
    _counters: Counters
    _receiver: ControlReceiver
    _flusher: Flusher
    _peers: dict[str, _Peer] = attrs.field(init=False, factory=dict)  # by name
    _unflushed: dict[Link, None] = attrs.field(init=False, factory=dict)

    def on_open(self, name: str, link: Link) -> None:
        """Use the authenticated `link` for all control frames to and from the peer `name`."""
        peer = self._peers[name] = _Peer(name, link)
        link.carry(peer.carrier)

    def on_up(self, name: str) -> None:
        """Deliver the peer's buffered frames, and all later ones. Call this when its control and data links are up."""
        peer = self._peers[name]
        peer.carrier.receiver = self._receiver
        early = peer.early
        peer.early = []
        for data in early:
            self._receiver.on_control(name, data)

    def on_closed(self, name: str) -> None:
        self._peers.pop(name).carrier.receiver = None  # breaks the reference cycle of a peer that was never up

    def send(self, name: str, data: bytes) -> bool:
        """Queue a frame for the peer `name`. Return False if the frame is too large or no link is open.

        If the queue exceeds its limit, reset the link and also return False.
        """
        peer = self._peers.get(name)
        if peer is None or peer.link.state is not State.OPEN or len(data) > peer.link.frame_bytes_max:
            return False
        queued = peer.carrier.add(data)
        if queued > self._limits.link_queue_bytes_max and queued > _SNAPSHOT_ROOM_BYTES:
            self._counters.add("link_queue_resets")
            peer.link.reset(f"the peer reads too slowly: {queued} queued bytes exceed link_queue_bytes_max")
            return False
        if peer.link not in self._unflushed:
            self._unflushed[peer.link] = None
            self._flusher.schedule_flush()
        return True

    def hears(self, name: str) -> bool:
        """Return True if the peer has sent anything on its control link within about the last second."""
        peer = self._peers.get(name)
        return peer is not None and peer.link.is_responsive

    def arriving_frame_bytes(self, name: str) -> int:
        peer = self._peers.get(name)
        return 0 if peer is None else peer.link.arriving_frame_bytes

    def queued_bytes(self, name: str) -> int:
        peer = self._peers.get(name)
        return 0 if peer is None else peer.carrier.queued_bytes

    def flush(self) -> None:
        if self._unflushed:
            links = tuple(self._unflushed)
            self._unflushed.clear()
            for link in links:
                link.flush()
