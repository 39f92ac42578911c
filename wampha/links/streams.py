"""Manages a node's data streams: forwards messages, detects slow peers, and reports lost messages.

A stream starts when the peer becomes a cluster member, or with the first link. It ends when either incarnation ends
(protocol rule 29). Without a link, it waits longer than the cluster needs to declare a silent node dead (rule 182).
Then it drops its messages, and the calls that use it fail.

A link only counts as restored when the peer acknowledges data. If it reconnects but keeps breaking before it has
delivered its backlog, the stream drops its messages after the same wait (`progress.py`).

The message numbers outlive a stream, because the peer may reconnect and resend messages that already arrived. If this
node forgets the numbers too, the peer sees that in the next `Resume` and resends nothing.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final, Protocol

from wampha.base.clock import Clock
from wampha.base.metrics import Counters
from wampha.base.stall_tolerant_timer import StallTolerantTimer
from wampha.limits import Limits
from wampha.links.channels import DataCarrier, DataReceiver, StreamLink
from wampha.links.control_links import Flusher
from wampha.links.frames import FrameError, encode_message
from wampha.links.gathering import Gathering
from wampha.links.progress import Progress
from wampha.links.stream import Loss, State, Stream
from wampha.messages.relayed import Forward, Relayed
from wampha.state.commands import Incarnation
from wampha.system.logger import Logger

_OVERDUE_S: Final = 3.0  # the status shows messages that wait this long for their acknowledgement
_GATHERED_SHARE: Final = 16  # new messages wait for further reads up to this fraction of the high-water mark
_BROKEN: Final = State.BROKEN  # a module name is faster than an enum member on the hot path

LOSS_SHOWN_S: Final = 300.0  # the status shows a loss this long if the next large message would be lost too
GONE_MAX: Final = 200  # abandoned streams whose numbers are kept; the ledger remembers as many dead incarnations


@dataclass(frozen=True)
class Gap:
    """A loss of messages between two live nodes. `frames` is their number, or None if it is unknown.

    The receiver's number is exact. The sender counts all unacknowledged messages, which may be too many.
    """

    source: str
    target: str
    frames: int | None


class MessageReceiver(DataReceiver, Protocol):
    """The part of this node that handles peers' messages, and reports of lost messages.

    If `Streams.forward` cannot send a message, the loss is reported later, never during that call.
    """

    def on_chunk_end(self, is_large: bool) -> None:
        """Flush the output for clients, after the `on_data` calls for one read from a link.

        Unless the read `is_large`, that may wait for the end of this event-loop iteration.
        """

    def on_gap(self, gap: Gap) -> None:
        """Notify this node's router that messages to or from another live node were lost."""

    def on_peer_lost(self, peer: Incarnation) -> None:
        """Fail the calls and requests that are pending between this node and `peer`.

        Called when their messages may never arrive. If messages are known to be lost, `on_gap` is called first.
        """

    def on_link_changed(self, peer: Incarnation, is_up: bool, unsent_from: int | None = None) -> None:
        """Note that messages to `peer` flow again, or do not flow. This must not forward anything.

        The calls from number `unsent_from` on are queued, but have never left this node.
        """

    def on_relieved(self, peer: Incarnation) -> None:
        """Resume the senders that were paused because `peer` read too slowly. It has caught up."""


@dataclass
class _Entry:
    """A stream with its link, its reconnect timer, and the peer's status."""

    stream: Stream
    progress: Progress
    timer: StallTolerantTimer | None = None  # runs until a link is up and the peer's `Resume` has arrived
    link: StreamLink | None = None
    member = False  # the ledger lists the peer
    replaced = False  # another incarnation with the peer's name has connected
    flowed = False
    loss_reported = False  # a loss was reported since the last resume
    gap_counted = False  # a gap was counted since the last resume; later dropped messages belong to it

    @property
    def ended(self) -> bool:
        """True if the peer was declared dead or has restarted, so that this node no longer waits for a reconnect."""
        return self.stream.is_peer_dead or self.replaced

    def cancel_timer(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


class Streams:
    """A node's streams of forwarded messages, one for each incarnation (run) of each other node."""

    _log = Logger(namespace="wampha.cluster")

    def __init__(
        self,
        *,
        name: str,
        limits: Limits,
        counters: Counters,
        clock: Clock,
        rng: random.Random,
        receiver: MessageReceiver,
        flusher: Flusher,
        wait_s: float,
    ) -> None:
        self._name: Final = name
        self._wait_s: Final = wait_s
        self._limits: Final = limits
        self._counters: Final = counters
        self._counts: Final = counters.values
        self._clock: Final = clock
        self._rng: Final = rng
        self._receiver: Final = receiver
        self._on_read: Final = flusher.on_read
        self._schedule_flush: Final = flusher.schedule_flush
        self._incarnation = 0  # this node's incarnation, which owns all streams
        self._stopped = False
        self.is_joining = False  # see `Links.set_joining`
        self._high_water_bytes: Final = limits.link_queue_bytes_max // 4
        self._gathering: Final = Gathering(clock, self.flush)
        self._gathered_bytes = 0  # roughly, in all streams since the last `flush`
        self._streams: Final[dict[Incarnation, Stream]] = {}
        self._entries: Final[dict[Incarnation, _Entry]] = {}  # the same keys
        self._gone: Final[dict[Incarnation, None]] = {}  # streams without link or messages, oldest first
        self._unflushed: Final[dict[Stream, None]] = {}
        # slow peers: added above the high-water mark, removed below half of it
        self.behind: Final[dict[Incarnation, None]] = {}

    # ---- sending

    def forward(self, peer: Incarnation, relayed: Relayed) -> bool:
        """Queue a message for `peer`. Return False if the peer is unreachable or the message cannot be sent.

        While the data link is down, the message stays queued for up to `wait_s`, and is then dropped. Events are
        only encoded in `flush`, so an event that is too large or cannot be encoded returns True, and is dropped later.
        """
        stream = self._streams.get(peer)
        if stream is None or stream.state is _BROKEN:
            self._refuse(stream, relayed)
            return False
        message = relayed
        if relayed.__class__ is Forward:
            self._gathered_bytes += len(relayed.payload.data)
        else:
            try:
                message = encode_message(relayed, stream.frame_bytes_max)
            except FrameError as error:
                self._log.warn("{error}", error=error)
                self._counters.add("forwards_unsendable")
                return False
            self._gathered_bytes += len(message)
        gathered = stream.gathered
        if not gathered:
            self._mark_unflushed(stream)
        gathered.append(message)
        return True

    def _mark_unflushed(self, stream: Stream) -> None:
        if not self._unflushed:
            self._schedule_flush()
        self._unflushed[stream] = None

    def _refuse(self, stream: Stream | None, relayed: Relayed) -> None:
        self._counters.add("forwards_unsendable")
        if stream is not None:
            stream.refuse(relayed)
            if stream.refused:
                self._report_refused(self._entries[stream.peer])

    def _report_refused(self, entry: _Entry) -> None:
        """Schedule a report of lost messages (`Gap`), because a message for an unreachable peer was just dropped.

        Do nothing if this outage was reported already, or if the peer is dead or has restarted. The report is needed if
        no message was in flight when this node stopped waiting for the link, because nothing was reported then.
        """
        if not entry.loss_reported and not entry.ended:
            entry.loss_reported = True
            self._clock.call_later(0, self._report_given_up, entry, Loss(None), "there is no link to that node")

    def _on_high_water(self, stream: Stream) -> None:
        """Mark a peer with a long send queue as slow. Above the queue's limit, discard the queue and reset the link."""
        bytes_max = self._limits.link_queue_bytes_max
        if stream.queued_bytes <= bytes_max or stream.unsent_bytes() <= bytes_max:  # resent data has its own limit
            self.behind[stream.peer] = None
            return
        self._counters.add("link_queue_resets")
        reason = f"the peer reads too slowly: {stream.queued_bytes} queued bytes exceed link_queue_bytes_max"
        entry = self._entries[stream.peer]
        loss = stream.give_up()
        entry.cancel_timer()
        entry.loss_reported = True  # by the call that is scheduled below
        if entry.link is not None:
            entry.link.reset(reason)
        self._clock.call_later(0, self._report_given_up, entry, loss, reason)

    def queued_bytes(self) -> dict[str, int]:
        """Return the size of the send queues in bytes, by node name."""
        sizes: dict[str, int] = {}
        for peer, stream in self._streams.items():
            sizes[peer.name] = sizes.get(peer.name, 0) + stream.queued_bytes
        return sizes

    def delivery_check(self) -> Callable[[], bool]:
        """Return a function that returns True once none of the messages sent so far awaits an acknowledgement.

        Messages that were discarded, or whose receiver is dead, no longer count. Oversized events are reported as lost
        at once, because the messages queued behind them get their numbers only then.
        """
        for stream in tuple(self._streams.values()):
            self._report_oversize(stream)
        marks = [(entry, entry.stream.sent) for entry in self._entries.values()]

        def settled() -> bool:
            return all(
                entry.ended or entry.stream.is_settled(number) or self._entries.get(entry.stream.peer) is not entry
                for entry, number in marks
            )

        return settled

    def on_read(self) -> None:
        """Write the new messages soon. Write them at once if their size may make a peer count as slow."""
        if self.behind or self._gathered_bytes > self._high_water_bytes // _GATHERED_SHARE:
            self.flush()
        elif self._unflushed:
            self._gathering.on_read()

    def flush(self) -> None:
        if self._unflushed:
            self._gathered_bytes = 0
            streams = tuple(self._unflushed)
            self._unflushed.clear()
            for stream in streams:
                entry = self._entries.get(stream.peer)
                if entry is not None and entry.stream is stream:
                    self._seal(stream)
                    if entry.link is not None:
                        entry.link.flush()
        if self.behind:
            self.update_behind()

    def _seal(self, stream: Stream) -> None:
        """Encode the messages newly added to the stream, then check the size of its send queue."""
        before = stream.sent
        dropped = stream.seal()
        self._counts["forwards_sent"] += stream.sent - before
        if dropped:
            self._counters.add("forwards_unsendable", dropped)
            self._log.warn("dropped {count} event(s) for another node: too large, or not encodable", count=dropped)
            self._clock.call_later(0, self._report_oversize, stream)
        if stream.queued_bytes > self._high_water_bytes:
            self._on_high_water(stream)

    def _report_oversize(self, stream: Stream) -> None:
        """Report each event that exceeded the link's frame limit as lost, then send the messages queued after it."""
        while stream.oversize and self._streams.get(stream.peer) is stream:
            name = stream.peer.name
            waiting = stream.gathered[:]
            reason = (
                f"an event of {stream.oversize} bytes exceeds the link's frame limit of {stream.frame_bytes_max}; "
                "raise limits.link_frame_bytes_max to the same value on all nodes"
            )
            stream.gathered.clear()
            stream.oversize = 0
            self._counters.add("link_gaps")
            self._counters.add("link_frames_lost")
            self._log.warn("{frames} to {name} are lost: {why}", frames="1 frame(s)", name=name, why=reason)
            self._show_loss(name, reason, "event_too_large_for_link")
            self._report_gap(Gap(self._name, name, 1))  # may forward an event on this stream
            stream.gathered.extend(waiting)
            self._seal(stream)
            self._mark_unflushed(stream)

    def _show_loss(self, name: str, reason: str, kind: str = "link_loss") -> None:
        self._counters.problems.report(kind, f"lost messages to {name}: {reason}", name, for_s=LOSS_SHOWN_S)

    def update_behind(self) -> None:
        """Find the slow peers that have caught up, and schedule `on_relieved` to resume their senders."""
        for peer in tuple(self.behind):
            stream = self._streams.get(peer)
            if stream is None or stream.queued_bytes < self._high_water_bytes // 2:
                del self.behind[peer]
                self._clock.call_later(0, self._receiver.on_relieved, peer)

    # ---- connections

    def expect(self, peer: Incarnation) -> None:
        """Create a stream for the cluster member `peer`. Without a link, it queues messages for up to `wait_s`."""
        entry = self._entry(peer)
        entry.member = True
        if entry.stream.state is not State.FLOWING:
            self._receiver.on_link_changed(peer, False)

    def _entry(self, peer: Incarnation) -> _Entry:
        entry = self._entries.get(peer)
        if entry is None:
            stream = Stream(
                peer=peer,
                new_id=lambda: 1 + self._rng.getrandbits(62),
                frame_bytes_max=self._limits.link_frame_bytes_max,
                ring_bytes_max=self._limits.link_ring_bytes_max,
            )
            self._streams[peer] = stream
            entry = self._entries[peer] = _Entry(stream, Progress(stream))
            self._start_timer(entry)
        return entry

    def attach(self, peer: Incarnation, incarnation: int, link: StreamLink) -> DataCarrier:
        """Connect the stream for `peer` to an authenticated link, and return the object that handles the link's data.

        `incarnation` is this node's member id from the handshake.
        """
        self.set_incarnation(incarnation)
        entry = self._entry(peer)
        entry.link = link
        entry.replaced = False
        self._start_timer(entry)
        self._gone.pop(peer, None)
        return DataCarrier(
            stream=entry.stream,
            incarnation=incarnation,
            counters=self._counters,
            link=link,
            receiver=self._receiver,
            events=self,
        )

    def on_chunk_end(self, is_large: bool) -> None:
        """Flush the output that one read from a link caused, first for clients and then for other nodes."""
        self._receiver.on_chunk_end(is_large)
        self._on_read()

    def _report_gap(self, gap: Gap) -> None:
        if not self._stopped:
            self._receiver.on_gap(gap)

    def _report_lost(self, peer: Incarnation) -> None:
        if not self._stopped:
            self._receiver.on_peer_lost(peer)

    def on_resumed(self, peer: Incarnation, outgoing: Loss | None, incoming: Loss | None) -> None:
        """Cancel the reconnect timer, report the loss in each direction, and start sending."""
        entry = self._entries[peer]
        if entry.flowed and outgoing is None and incoming is None:
            self._counters.add("link_resumes")
        entry.flowed = True
        entry.loss_reported = False
        entry.cancel_timer()
        self._receiver.on_link_changed(peer, True)
        if incoming is not None:
            self.on_missing(peer, incoming)
        if outgoing is not None:
            self._report_outgoing_loss(entry, outgoing, "the link reconnected, but the frames could not be resent")
        entry.gap_counted = False
        if entry.link is None:
            return
        if entry.progress.on_resumed() >= self._wait_s:
            self._give_up_stalled(entry, entry.link)
        else:
            entry.link.flush()

    def _give_up_stalled(self, entry: _Entry, link: StreamLink) -> None:
        """Discard all queued messages for a peer whose link breaks each time they are sent, and reset the link.

        The peer learns of the loss when it reconnects. Small messages are discarded too, because TCP would combine them
        into large packets, which may be what breaks the link.
        """
        size = entry.stream.oldest_bytes()
        queued = entry.stream.queued_bytes
        name = entry.stream.peer.name
        reason = (
            f"the link breaks each time a frame of {size} bytes is sent, with {queued} bytes queued; check the MTU of "
            f"the network path, any firewall on it, and limits.link_frame_bytes_max on {name}"
        )
        loss = entry.stream.give_up()
        link.reset("the link keeps breaking before it delivers the queued messages, so they are discarded")
        self._show_loss(name, reason)
        self._report_given_up(entry, loss, reason)

    def tick(self) -> None:
        """Measure how long each stream has waited for an acknowledgement. Call this every 0.5 s."""
        for entry in self._entries.values():
            entry.progress.tick()

    def progress(self) -> dict[str, Progress]:
        """Return the measurements for each live peer that has had a data link, by name."""
        return {peer.name: entry.progress for peer, entry in self._entries.items() if entry.flowed and not entry.ended}

    def faults(self) -> dict[str, str]:
        """Return a message for the operator, by node name, for each live peer that messages do not reach now."""
        found = {}
        for peer, entry in self._entries.items():
            if self.is_joining and not entry.flowed:
                continue
            if entry.stream.state is _BROKEN and entry.member and not entry.ended:
                found[peer.name] = f"has no data link to {peer.name}, and drops its messages for that node"
            elif entry.progress.waited_s < _OVERDUE_S or entry.ended:
                continue
            elif entry.link is None:
                found[peer.name] = f"has no data link to {peer.name}, and queues its messages for that node"
            else:
                found[peer.name] = (
                    f"{peer.name} has not acknowledged a frame of {entry.stream.oldest_bytes()} bytes for "
                    f"{entry.progress.waited_s:.0f} s; check the network and that node's load"
                )
        return found

    def detach(self, peer: Incarnation) -> None:
        """Disconnect the stream for `peer` from its closed link, and start the timer that waits for a reconnect.

        Do not wait if the stream's messages were already discarded, or if the peer is dead or has restarted.
        """
        entry = self._entries.get(peer)
        if entry is None:
            return
        entry.link = None
        entry.stream.disconnect()
        self._receiver.on_link_changed(peer, False, entry.stream.first_unsent_call())
        if entry.ended:
            self._end_stream(entry)
        elif entry.stream.state is State.BROKEN:
            self._park(entry)
        else:
            self._start_timer(entry)

    # ---- the end of streams

    def _start_timer(self, entry: _Entry) -> None:
        if not self._stopped and entry.timer is None:
            entry.timer = StallTolerantTimer(self._clock, self._wait_s, self._give_up, entry.stream.peer)

    def restart_waits(self) -> None:
        """Give each disconnected peer the whole time to reconnect again."""
        for entry in self._entries.values():
            if entry.timer is not None:
                entry.cancel_timer()
                self._start_timer(entry)

    def stop(self) -> None:
        """Cancel all reconnect timers, and stop reporting losses to the receiver."""
        self._stopped = True
        for entry in self._entries.values():
            entry.cancel_timer()

    def _give_up(self, peer: Incarnation) -> None:
        entry = self._entries[peer]
        entry.timer = None
        loss = entry.stream.give_up()
        if entry.link is not None:
            entry.link.reset("the peer completed the handshake, but sent no Resume frame")
        self._report_given_up(entry, loss, "the link did not reconnect in time")

    def _report_given_up(self, entry: _Entry, loss: Loss, reason: str) -> None:
        self.update_behind()
        if self._entries.get(entry.stream.peer) is entry:
            self._report_outgoing_loss(entry, loss, reason)
            if entry.link is None:
                self._park(entry)

    def _report_outgoing_loss(self, entry: _Entry, loss: Loss, reason: str) -> None:
        peer = entry.stream.peer
        if self.is_joining:
            entry.loss_reported = False  # a client's message may be dropped later in this outage
        elif loss.frames != 0:
            entry.loss_reported = entry.stream.state is State.BROKEN
            if not entry.gap_counted:
                self._counters.add("link_gaps")
            entry.gap_counted = True
            self._counters.add("link_frames_lost", loss.frames or 0)
            self._log.warn("{frames} to {name} are lost: {why}", frames=_frames(loss), name=peer.name, why=reason)
            self._report_gap(Gap(self._name, peer.name, loss.frames))
        self._report_lost(peer)

    def on_missing(self, peer: Incarnation, loss: Loss) -> None:
        """Count, log and report messages that `peer` discarded before they reached this node."""
        if loss.frames != 0:
            self._counters.add("link_gaps")
            self._counters.add("link_frames_lost", loss.frames or 0)
            self._log.warn(
                "{frames} from {name} are lost: the sender discarded them", frames=_frames(loss), name=peer.name
            )
            self._report_gap(Gap(peer.name, self._name, loss.frames))
        self._report_lost(peer)

    def supersede(self, peer: Incarnation) -> None:
        """Discard the messages queued for earlier runs (incarnations) of the node `peer`, which has just connected.

        Also call `on_peer_lost` for each of them, so that this node stops waiting for their replies.
        """
        for incarnation, entry in tuple(self._entries.items()):
            if incarnation.name == peer.name and incarnation != peer and not entry.ended:
                entry.replaced = True
                self._end_stream(entry)
                self._report_lost(incarnation)

    def has_restarted(self, peer: Incarnation) -> bool:
        return peer in self._entries and self._entries[peer].replaced

    def on_dead(self, peer: Incarnation) -> None:
        """Mark a peer that the ledger declared dead. Discard its queued messages now, or when its link closes."""
        entry = self._entries.get(peer)
        if entry is None:
            return
        entry.stream.is_peer_dead = True
        if entry.link is None:
            self._end_stream(entry)

    def replace_members(self, up: Collection[Incarnation]) -> None:
        """Set the other cluster members to `up`, after this node has installed a snapshot of the tables.

        Former members that are missing from `up` are treated as dead. Their queued messages are discarded once their
        data link is closed.
        """
        for peer, entry in tuple(self._entries.items()):
            if entry.member and peer not in up:
                self.on_dead(peer)
        for peer in up:
            self.expect(peer)

    def _end_stream(self, entry: _Entry) -> None:
        entry.stream.give_up()
        entry.cancel_timer()
        for kind in ("link_loss", "event_too_large_for_link"):
            self._counters.problems.clear(kind, entry.stream.peer.name)  # a restart may have fixed the cause
        self.update_behind()
        self._park(entry)

    def _park(self, entry: _Entry) -> None:
        """Keep an abandoned stream's message numbers, to detect duplicates if the peer reconnects and resends.

        Above `GONE_MAX` such streams, drop the oldest, preferring those of dead peers.
        """
        self._gone.pop(entry.stream.peer, None)
        self._gone[entry.stream.peer] = None
        if len(self._gone) > GONE_MAX:
            peer = next((each for each in self._gone if self._entries[each].ended), next(iter(self._gone)))
            oldest = self._entries[peer]
            self._drop(peer)
            if oldest.stream.refused and not oldest.ended:
                self._report_outgoing_loss(oldest, Loss(oldest.stream.refused), "the link did not reconnect")

    def set_incarnation(self, incarnation: int) -> None:
        """Set this node's own member id (incarnation), which changes when the node rejoins the cluster.

        If it has changed, drop all streams, and schedule `on_peer_lost` for each peer.
        """
        if incarnation == self._incarnation:
            return
        self._incarnation = incarnation
        for peer in tuple(self._entries):
            self._drop(peer)
            self._receiver.on_link_changed(peer, False)
            self._clock.call_later(0, self._report_lost, peer)

    def _drop(self, peer: Incarnation) -> None:
        self._entries.pop(peer).cancel_timer()
        self._unflushed.pop(self._streams.pop(peer), None)
        self._gone.pop(peer, None)
        self.update_behind()


def _frames(loss: Loss) -> str:
    return "an unknown number of frames" if loss.frames is None else f"{loss.frames} frame(s) at most"
