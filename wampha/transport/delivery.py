"""Delivering EVENTs: one to many clients, encoded and framed once per kind, and messages to other nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Sequence
from typing import TYPE_CHECKING, Any, Final

from wampha.errors import WamphaError
from wampha.logger import Logger
from wampha.messages.relayed import Relayed
from wampha.metrics import Counters
from wampha.state.commands import Owner
from wampha.transport.backpressure import Backpressure, Reactor
from wampha.transport.frames import FrameGroup
from wampha.transport.write_batching import WriteBatcher

if TYPE_CHECKING:
    from wampha.routing.ports import Receiver
    from wampha.transport.outbox import ClientOutbox

_MANY: Final = 16  # receivers from which on it is worth to add them up

_log = Logger(namespace="wampha.transport")


class Delivery:
    """`routing.ports.Outbox`: one EVENT to many clients of this node, and messages to other nodes."""

    def __init__(
        self,
        *,
        forward: Callable[[Owner, Relayed], bool],
        counters: Counters,
        reactor: Reactor,
        flush_links: Callable[[], None] = lambda: None,
        behind: Collection[Owner] = (),
    ) -> None:
        """`forward` hands a message to the data links, `flush_links` writes what they have queued.

        `behind` holds, at any time, the nodes for which much waits; `unblock` is to be called when one is not there
        any more.
        """
        self.write_batcher: Final = WriteBatcher(reactor, flush_links)
        self.backpressure: Final = Backpressure(counters)
        self.forward: Final = forward
        self.pause_source: Final = self.write_batcher.pause_source
        self.behind: Final = behind
        self._counters: Final = counters
        self._problem: Exception = WamphaError()  # why the last event could not be framed that could not

    def unblock(self, awaited: Hashable) -> None:
        """What `errors.Later` named has come, or is lost: let those go on who wait for it."""
        self.backpressure.unblock(awaited, self.write_batcher.let_go)

    def deliver(self, receivers: Sequence[Receiver], event: Any) -> None:
        """Queue the event to each receiver: encoded and framed once per group, one look-up and append per receiver."""
        if len(receivers) > _MANY:
            self.write_batcher.reached(len(receivers))
        frames: dict[FrameGroup | None, bytes] = {None: b""}
        mark = self.write_batcher.mark
        left_out: list[Receiver] = []
        for session in receivers:
            client: ClientOutbox = session.client  # type: ignore[assignment]  # a cast would cost a call per receiver
            group = client.group
            frame = frames.get(group)
            if frame is None:
                frame = frames[group] = self._frame(group, event)
            if frame:
                queue = client.queue
                if not queue:
                    mark(client)
                queue.append(frame)
            elif group is not None:
                left_out.append(session)
        if left_out:
            self._counters.add("events_undeliverable", len(left_out))
            tell_left_out(left_out, event, self._problem)

    def _frame(self, group: FrameGroup | None, event: Any) -> bytes:
        """The finished frame; empty if these clients cannot be sent this event."""
        assert group is not None
        try:
            return group.frame(event)
        except WamphaError as error:
            self._problem = error
        except Exception as error:  # one kind of client must not keep the event from the others
            _log.failure("an event could not be written for serializer {id}", id=group.serializer.SERIALIZER_ID)
            self._problem = error
        return b""

    def flush(self) -> None:
        """Write what was queued; see `WriteBatcher.flush`."""
        self.write_batcher.flush()


def tell_left_out(sessions: Sequence[Receiver], event: Any, problem: Exception) -> None:
    """Log that these subscribers could not be sent the event: the first of them by name, of the others how many."""
    first = sessions[0]
    _log.warn(
        "an event of {topic} was left out for session {session} of {authid} at {client}, and {others} others: {why}",
        topic=event.details.get("topic") or first.subscriptions.get(event.subscription),
        realm=first.realm,
        session=first.id,
        authid=first.authid,
        client=first.client.describe(),
        others=len(sessions) - 1,
        why=str(problem),
    )
