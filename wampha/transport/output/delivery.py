"""Deliver events to local clients, framed once per format, and forward messages to other nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Protocol

from wampha.base.disruptions import Reason
from wampha.base.metrics import Counters
from wampha.errors import WamphaError
from wampha.messages.relayed import Relayed
from wampha.state.commands import Incarnation
from wampha.system.logger import Logger
from wampha.transport.backpressure import Backpressure, Reactor
from wampha.transport.output.frames import Frame, FrameGroup
from wampha.transport.output.outbox import ClientOutbox
from wampha.transport.output.slow_clients import as_required
from wampha.transport.output.write_batching import Flushable, WriteBatcher

if TYPE_CHECKING:
    from wampha.routing.ports import Receiver

_MANY: Final = 16  # smaller fan-outs are not worth counting

_log = Logger(namespace="wampha.transport")

UNDELIVERABLE: Final = Reason(
    "messages_undeliverable",
    "messages were not delivered because they exceeded their receiver's size limit, or its serializer lacks a value",
    "send smaller or plainer payloads, or raise the limit in the receiver's library",
)


class DataLinks(Protocol):
    """The data links to other nodes (`cluster.links.Links`)."""

    @property
    def forward(self) -> Callable[[Incarnation, Relayed], bool]: ...

    @property
    def behind(self) -> Collection[Incarnation]:
        """Return the self-updating set of nodes with long send queues. Call `Delivery.unblock` when one leaves it."""


class Delivery:
    """The router's output (`routing.ports.Outbox`): it queues events for local clients and forwards to other nodes."""

    def __init__(
        self, *, counters: Counters, reactor: Reactor, links: DataLinks | None = None, cluster: Flushable | None = None
    ) -> None:
        """`links` forwards messages to other nodes. `cluster` writes their queued output, after that of the clients.

        A standalone node has neither.
        """
        self.write_batcher: Final = WriteBatcher(reactor, cluster)
        self.backpressure: Final = Backpressure(counters)
        self.pause_source: Final = self.write_batcher.pause_source
        self.reached: Final = self.write_batcher.reached
        self._notify: Callable[[Incarnation, Relayed], None] | None = None
        self.use_links(links)
        self._counters: Final = counters
        self._problem: Exception = WamphaError()  # the latest framing error

    def use_links(self, links: DataLinks | None) -> None:
        """Forward messages over `links` from now on. Without links, `forward` returns False."""
        self._forward: Callable[[Incarnation, Relayed], bool] = links.forward if links else lambda *_: False
        self.behind = links.behind if links else ()
        self.before_forward(self._notify)

    def before_forward(self, notify: Callable[[Incarnation, Relayed], None] | None) -> None:
        """Call `notify` before each `forward`, until this is called with None. Without it, `forward` costs no call."""
        self._notify = notify
        self.forward = self._forward if notify is None else self._notify_and_forward

    def _notify_and_forward(self, peer: Incarnation, relayed: Relayed) -> bool:
        if self._notify is not None:
            self._notify(peer, relayed)
        return self._forward(peer, relayed)

    def unblock(self, awaited: Hashable) -> None:
        """Resume the clients that were paused for `awaited`, such as a slow node or an authorizer's decision."""
        self.backpressure.unblock(awaited, self.write_batcher.resume_later)

    def deliver(self, receivers: Sequence[Receiver], event: Any) -> None:
        """Queue the event for each receiver, framed once per wire format. Skip and log those it can't be sent to."""
        if len(receivers) > _MANY:
            self.write_batcher.reached(len(receivers))
        frames: dict[FrameGroup | None, Frame] = {None: b""}
        mark = self.write_batcher.mark
        skipped: list[Receiver] = []
        group: FrameGroup | None = None
        frame: Frame | None = None
        for session in receivers:
            client: ClientOutbox = session.client  # type: ignore[assignment]  # a cast would cost a call per receiver
            if client.group is not group:  # most receivers have the same wire format as the previous one
                group = client.group
                frame = frames.get(group)
                if frame is None:
                    frame = frames[group] = self._frame(group, event)  # type: ignore[arg-type]  # None has a frame
            if frame:
                queue = client.queue
                if not queue:
                    mark(client)
                queue.append(frame)
            elif group is not None:
                skipped.append(session)
        if skipped:
            self._undeliverable(skipped, event)

    def deliver_all(self, receivers: Sequence[Any], events: Sequence[Any]) -> None:
        """Queue unordered events like `deliver`. That is faster if all are plain connections with one wire format."""
        clients = [session.client for session in receivers]
        frames = None
        group = clients[0].group
        if group is not None and all(type(client) is ClientOutbox and client.group is group for client in clients):
            with suppress(Exception):  # `deliver` then reports it
                frames = [group.frame(event) for event in events]
        if frames is None:
            for event in events:
                self.deliver(receivers, event)
            return
        if len(receivers) > _MANY:
            self.write_batcher.reached(len(receivers) * len(frames))
        for client in clients:
            client.send_frames(frames)

    def _undeliverable(self, skipped: Sequence[Receiver], event: Any) -> None:
        if event.is_ordered:
            for session in skipped:
                session.client.send(event)  # this fails again, and the connection ends the session
        else:
            self._counters.add("events_undeliverable", len(skipped))
            report_undelivered(self._counters, skipped, event, self._problem)

    def _frame(self, group: FrameGroup, event: Any) -> Frame:
        """Return the event's frame for clients of one wire format, or b"" if it is too large or not serializable."""
        try:
            frame = group.frame(event)
            return as_required(frame) if event.details and event.is_ordered else frame
        except WamphaError as error:
            self._problem = error.without_frames()
        except Exception as error:  # a failure in one format must not affect the others
            _log.failure("internal error while encoding an event as {id}", id=group.serializer.SERIALIZER_ID)
            self._problem = error
        return b""

    def flush(self) -> None:
        """Write the output that is queued for clients and for other nodes."""
        self.write_batcher.flush()


def report_undelivered(counters: Counters, sessions: Sequence[Receiver], event: Any, problem: Exception) -> None:
    """Report once that an event was skipped for these sessions. Name the first one and count the others."""
    first = sessions[0]
    topic = event.details.get("topic") or first.subscriptions.get(event.subscription)
    counters.problems.count(UNDELIVERABLE, first, topic or "", str(problem))
    _log.warn(
        "an event of {topic} was not delivered to session {session} of {authid} at {client} and {others} others: {why}",
        topic=topic,
        realm=first.realm,
        session=first.id,
        authid=first.authid,
        client=str(first.client.peer),
        others=len(sessions) - 1,
        why=str(problem),
    )
