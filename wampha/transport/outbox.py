"""The outbox of one client: messages gathered during a reactor turn, written once, bounded in bytes.

send(message), Autobahn's own frames, events by `delivery.py`
    -> ClientOutbox.queue      this turn's frames of one client, in order
    -> Flusher.flush()         at the end of the chunk that caused them
    -> one write per client    to the socket if nothing is waiting, else to Twisted's transport,
                               else (the transport is full) to the client's Backlog, which is bounded
                               (`slow_clients.py`)
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, Protocol

from twisted.internet.interfaces import IPushProducer
from zope.interface import implementer

from wampha.auth.steps import BrowserCookie, Certificate
from wampha.errors import WamphaError
from wampha.logger import Logger
from wampha.messages.headers import Unwanted, read_header
from wampha.routing.sessions.slow_policy import ON_EVENTS_DROPPED, ON_SLOW, SlowPolicy
from wampha.sockets import has_been_closed, is_direct, over_tls, unacknowledged, write_direct
from wampha.transport.frames import FrameGroup
from wampha.transport.slow_clients import BACKLOGS, Backlog, SlowClients
from wampha.transport.write_batching import LARGE, WriteBatcher

_JOIN: Final = b"".join
_ENCRYPTING: Final = 4  # times as long as writing takes what TLS has to do first

_log = Logger(namespace="wampha.transport")


class OutboxConnection(Protocol):
    """The protocol instance below a `ClientOutbox`."""

    def finish(self) -> None:
        """Close in the transport's way: with a close frame, or at the end of the stream."""

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """Close so that the client connects again by itself."""

    def describe(self) -> str: ...

    def certificate(self) -> Certificate | None: ...

    def channel_data(self, binding: str) -> bytes: ...

    def connection_details(self) -> Mapping[str, Any]: ...

    def cookie(self) -> BrowserCookie | None: ...

    def probe(self, told: Callable[[bool], None]) -> None: ...

    def unsendable(self, message: Any, problem: WamphaError) -> None:
        """The message cannot be sent to this client: do what is due for its kind."""

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return the first bytes of the message in a frame for this client; empty for a control frame."""

    def recall_written(self, unwanted: Unwanted) -> int:
        """Remove unwanted messages from the transport's own queue. Return their number."""

    def cut(self, why: str | None = None) -> None:
        """Drop the connection at once; `why` is what the log says of it."""

    def moved(self) -> None:
        """The client has read much, though it may not have come to our ping yet."""

    def slow_policy(self) -> SlowPolicy:
        """What the client's realm does about clients that do not read."""

    def slow_teller(self) -> Callable[[str, Mapping[str, Any]], None] | None:
        """Announces something about the client's session; None if it has none. Lasts longer than the session."""


@implementer(IPushProducer)
class ClientOutbox:
    """One client's way out; what the core knows as `routing.ports.Client`."""

    __slots__ = (
        "_backlog",
        "_connection",
        "_direct",
        "_open",
        "_paused",
        "_shut_when_empty",
        "_slow",
        "_transport",
        "_write_batcher",
        "group",
        "join",
        "kind",
        "queue",
    )

    def __init__(
        self,
        *,
        connection: OutboxConnection,
        transport: Any,
        write_batcher: WriteBatcher,
        slow: SlowClients,
    ) -> None:
        """`slow` bounds what waits, for this client and for all."""
        self.group: FrameGroup | None = None  # None: no messages, either not yet or no more
        self.kind = ("", "")  # transport and serializer, once both are known
        self.queue: list[bytes] | Backlog = []  # while the client does not read: its backlog, which takes only events
        self.join: Callable[[Sequence[bytes]], bytes] = _JOIN
        self._connection: Final = connection
        self._transport: Final = transport
        self._write_batcher: Final = write_batcher
        self._slow: Final = slow
        self._direct: Final = is_direct(transport)
        self._backlog: Backlog | None = None  # None: the client reads
        self._open = True
        self._paused = False
        self._shut_when_empty = False
        transport.registerProducer(self, True)

    # ---- routing.ports.Client

    def send(self, message: Any) -> None:
        """Queue one message; nothing happens once the connection is closing."""
        if self.group is None:
            return
        try:
            frame = self.group.frame(message)
        except WamphaError as problem:
            self._connection.unsendable(message, problem)
        except Exception:  # the core relies on it that sending never raises
            _log.failure("a message to {client} could not be written", client=self.describe())
            self._connection.cut()
        else:
            self.write(frame)

    def send_frames(self, frames: list[bytes]) -> None:
        """Queue events that were framed for `group`; nothing happens once the connection is closing."""
        if self.group is None:
            return
        if not self.queue:
            self._write_batcher.mark(self)
        for frame in frames:  # not `extend`: the backlog of a client that does not read counts each, and may be its end
            if self.group is not None:
                self.queue.append(frame)

    def recall(self, unwanted: Unwanted) -> int:
        """Remove the unwanted EVENTs and INVOCATIONs that wait for the client to read. Return their number."""

        def unwanted_frame(frame: bytes) -> bool:
            header = read_header(self.kind[1], partial(self._connection.unframed, frame))
            return header is not None and unwanted(header)

        self.flush(at_once=True)  # from here on, only the backlog and the transport hold messages
        removed = 0 if self._backlog is None else self._backlog.remove_frames(unwanted_frame)
        return removed + self._connection.recall_written(unwanted)

    def finish(self) -> None:
        """Close the connection behind all that is queued, within goodbye_timeout_s at the latest."""
        self._connection.finish()

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """Close the connection so that the client connects again by itself."""
        self._connection.close_for_reconnect(message, clean=clean)

    def certificate(self) -> Certificate | None:
        """What the client has shown in its TLS handshake."""
        return self._connection.certificate()

    def channel_data(self, binding: str) -> bytes:
        """What only the two ends of the TLS channel know; raises SessionRefused."""
        return self._connection.channel_data(binding)

    def connection_details(self) -> Mapping[str, Any]:
        """What authenticators and authorizers are told of the connection."""
        return self._connection.connection_details()

    def cookie(self) -> BrowserCookie | None:
        """The cookie of a browser, where the listener gives cookies to browsers."""
        return self._connection.cookie()

    def probe(self, callback: Callable[[bool], None]) -> None:
        """Tell soon whether the client's system answers; who does not has no session any more then."""
        self._connection.probe(callback)

    def has_left(self) -> bool:
        """Whether the client has closed the connection; bytes of its may still wait to be read."""
        return has_been_closed(self._transport)

    def describe(self) -> str:
        """Like `tcp4:192.0.2.1:50000 websocket json`."""
        return self._connection.describe()

    # ---- bytes

    def write(self, data: bytes) -> None:
        """Queue bytes that are framed already, in the order of the calls."""
        if self._backlog is not None:
            if self._open:
                self._backlog.owe(data)
            return
        if not self.queue:
            self._write_batcher.mark(self)
        self.queue.append(data)

    def flush(self, *, at_once: bool = False) -> None:
        """Write this turn's frames; if they are large they may have to wait for a later turn, unless `at_once`."""
        queue = self.queue
        if not queue:
            return
        if self._backlog is not None:  # what is in it waits for `resumeProducing`
            return
        data = queue[0] if len(queue) == 1 else self.join(queue)
        if len(data) > LARGE and not at_once:
            size = len(data) if self._direct else len(data) * _ENCRYPTING
            if self._write_batcher.puts_off(self, size):
                self.queue = [data]
                return
        queue.clear()
        if not self._open:
            return
        if self._direct:
            write_direct(self._transport, data)
        else:
            self._transport.write(data)

    def waiting(self) -> int:
        """Bytes that the operating system has not taken yet; with TLS those that the transport has not taken."""
        return self.unsent() + (self._backlog.frame_bytes if self._backlog is not None else 0)

    def unsent(self) -> int:
        """Bytes that the transport has; with TLS that is not known."""
        if not self._direct:
            return 0
        transport = self._transport
        unsent: int = len(transport.dataBuffer) - transport.offset + transport._tempDataLen
        return unsent

    @property
    def taken(self) -> bool:
        """Whether the client's system has got everything; with TLS that is not known."""
        return self._backlog is None and not self._untaken()

    # ---- a client that does not read (`slow.SlowClient`, `backlog.Waiting`)

    @property
    def slow(self) -> bool:
        """Whether more waits for this client than its transport takes."""
        return self._backlog is not None

    @property
    def held_bytes(self) -> int:
        """The memory that waits."""
        return 0 if self._backlog is None else self._backlog.all_bytes

    def passed(self, waiting: int) -> None:
        """So much waits, more than may: hold nothing any more, and cut the client."""
        self._give_up("clients_cut_slow", waiting, "client_queue_bytes_max")

    def moved(self) -> bool:
        """Whether a slow client's system has taken bytes since this was last asked, or since the client became slow.

        Nothing is handed to the transport meanwhile, so what was not taken can only become less.
        """
        backlog = self._backlog
        if backlog is None:
            return False
        before, backlog.untaken = backlog.untaken, self._untaken()
        return backlog.untaken < before

    def _untaken(self) -> int:
        return self.unsent() + (unacknowledged(self._transport.socket) if self._direct else 0)

    def relieve(self) -> None:
        """Hold much less, for the node's sake: half of the events go if the policy allows it, else the client."""
        backlog = self._backlog
        if backlog is None:
            return
        events_bytes = backlog.held_bytes - backlog.owed_held_bytes
        if backlog.COUNTER and events_bytes:
            backlog.drop(events_bytes // 2 + 1)
            backlog.settle()
            return
        self._give_up("clients_cut_crowded", backlog.held_bytes + self.unsent(), "clients_queue_bytes_max")

    def _give_up(self, counter: str, waiting: int, limit: str) -> None:
        """The client loses all that waits, and its connection in a later turn: the core may be busy with an event."""
        self._slow.counters.add(counter)
        tell = self._connection.slow_teller()
        if tell is not None:
            self._slow.later(partial(tell, ON_SLOW, {"waiting": waiting, "limit": limit}))
        self.drop()
        self._slow.later(partial(self._connection.cut, f"it does not read, and {waiting} bytes wait for it"))

    def tell_dropped(self, count: int) -> None:
        """Announce so many dropped events."""
        tell = self._connection.slow_teller()
        if tell is not None:
            tell(ON_EVENTS_DROPPED, {"count": count})

    def _caught_up(self) -> None:
        """Nothing waits, or nothing is to be written any more."""
        backlog, self._backlog = self._backlog, None
        if backlog is not None:
            self.queue = []
            self._slow.leave(self)
            backlog.leave()

    # ---- the end

    def failed(self) -> None:
        """An exception of ours while writing: what the client has got is no longer known."""
        _log.failure("bytes for {client} could not be written", client=self.describe())
        self._connection.cut()

    def close(self) -> None:
        """End the stream behind what is queued; the peer's end follows, or the connection's deadline."""
        self.group = None
        self.flush(at_once=True)
        if self._backlog is not None and not self._backlog.empty:
            self._shut_when_empty = True
        else:
            self._shut()

    def _shut(self) -> None:
        if not self._open:
            return
        self._open = False
        self._transport.unregisterProducer()
        # Only our half: a full close with input unread resets the connection, and our last words would be lost.
        # TLS has no half of its own, and lends us TCP's, which would cut off its closing alert.
        if over_tls(self._transport):
            self._transport.loseConnection()
        else:
            self._transport.loseWriteConnection()

    def drop(self) -> None:
        """Forget everything; nothing is written any more."""
        self.group = None
        self._open = False
        self._caught_up()
        self.queue.clear()

    def gone(self) -> None:
        """The connection has ended."""
        self.drop()
        if over_tls(self._transport):  # unlike others, it keeps its producer even then
            self._transport.unregisterProducer()

    # ---- IPushProducer: the transport says when it is full

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        """The transport holds more than 64 KiB: hold the rest here."""
        self._paused = True
        if not self._open:
            return
        backlog = self._backlog
        if backlog is None:
            queued = b"".join(self.queue)  # events and others, perhaps
            backlog = BACKLOGS[self._connection.slow_policy()](self, self._slow, queued)
            self._backlog = self.queue = backlog
            self._slow.enter(self)
        backlog.untaken = self._untaken()
        backlog.in_transport(self.unsent())

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        """The transport is empty: give it what was held, until it is full again."""
        self._paused = False
        backlog = self._backlog
        if backlog is None:
            return
        self._connection.moved()
        while not self._paused and not backlog.empty:
            self._transport.write(backlog.take())
        if self._paused:
            return
        self._caught_up()
        if self._shut_when_empty:
            self._shut()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        """The connection is gone."""
        self.drop()


class _NoOutbox:
    """What a connection has when it is gone: with its own outbox, which knows it, it would stay in memory.

    A late call finds as much as in an outbox that was dropped.
    """

    __slots__ = ()

    slow = False
    taken = False

    def moved(self) -> bool:
        """Nothing waits."""
        return False

    def write(self, data: bytes) -> None:
        """Nobody gets them."""

    def flush(self, *, at_once: bool = False) -> None:
        """Nothing is queued."""

    def close(self) -> None:
        """The stream has ended."""

    def drop(self) -> None:
        """There is nothing to forget."""


NO_OUTBOX: Final = _NoOutbox()
