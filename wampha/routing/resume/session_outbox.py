"""The outbox of a session that can be resumed: its connection, or what waits until it has one again.

    ATTACHED    messages go to the connection at once
    DETACHED    messages wait, bounded and in order; the realm's `slow_clients` applies
    REPLAYING   there is a connection, but older messages still wait: new ones go behind them

A session that cannot be resumed has none; its client is its way out.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, Protocol

import msgspec

from wampha.auth.steps import BrowserCookie, Certificate, no_channel
from wampha.messages.headers import Unwanted, header_of
from wampha.messages.model import Event, Interrupt, Invocation
from wampha.routing.ports import Cancellable, Client, Clock
from wampha.routing.sessions.slow_policy import SlowPolicy

MESSAGE_OVERHEAD_BYTES: Final = 256  # what Python adds to a message and its place here (P10)


class WaitingMessages:
    """Messages for one session, oldest first.

    Events can go from either end while everything else keeps its place: so there are two queues, and each message has
    the number under which it came.
    """

    __slots__ = ("_count", "_events", "_owed", "_policy", "dropped", "held_bytes")

    def __init__(self, policy: SlowPolicy) -> None:
        self._policy: Final = policy
        self._events: Final[deque[tuple[int, Any, int]]] = deque()  # (number, message, bytes)
        self._owed: Final[deque[tuple[int, Any, int]]] = deque()
        self._count = 0
        self.held_bytes = 0
        self.dropped = 0  # events, since the beginning

    def __len__(self) -> int:
        return len(self._events) + len(self._owed)

    def __iter__(self) -> Iterator[Any]:
        """All that is not an event, oldest first."""
        return (message for _, message, _ in self._owed)

    def add(self, message: Any, room_bytes: int) -> bool:
        """Keep a message, if `room_bytes` hold it with all others; events make room as far as the policy allows it.

        False if there is no room and none can be made: then the session must end.
        """
        size = _size(message)
        is_event = type(message) is Event
        if self._policy is SlowPolicy.DROP_NEWEST and is_event and self.held_bytes + size > room_bytes:
            self.dropped += 1
            return True
        (self._events if is_event else self._owed).append((self._count, message, size))
        self._count += 1
        self.held_bytes += size
        return self.held_bytes <= room_bytes or self.shrink(room_bytes)

    def shrink(self, room_bytes: int) -> bool:
        """Drop events by the policy until no more than `room_bytes` are held; False if that cannot be reached."""
        if self._policy is not SlowPolicy.DISCONNECT:
            drop = self._events.popleft if self._policy is SlowPolicy.DROP_OLDEST else self._events.pop
            while self._events and self.held_bytes > room_bytes:
                self.held_bytes -= drop()[2]
                self.dropped += 1
        return self.held_bytes <= room_bytes

    def take(self) -> Any:
        """Remove and return the oldest message; there must be one."""
        first_owed = bool(self._owed) and (not self._events or self._owed[0][0] < self._events[0][0])
        _, message, size = (self._owed if first_owed else self._events).popleft()
        self.held_bytes -= size
        return message

    def remove(self, unwanted: Callable[[Any], bool]) -> None:
        """Remove the unwanted messages and keep the order of the others."""
        for queue in (self._events, self._owed):
            for _ in range(len(queue)):
                entry = queue.popleft()
                if unwanted(entry[1]):
                    self.held_bytes -= entry[2]
                else:
                    queue.append(entry)

    def clear(self) -> None:
        """Forget everything."""
        self._events.clear()
        self._owed.clear()
        self.held_bytes = 0


def _size(message: Any) -> int:
    size = MESSAGE_OVERHEAD_BYTES
    payload = getattr(message, "payload", None)
    if payload is not None:
        size += len(payload.data)
    details = getattr(message, "details", None)
    if details:
        size += len(msgspec.msgpack.encode(details))
    return size


# ---- the outbox

_REPLAYED_MAX: Final = 500  # messages per turn, some 5 ms
_SLOW_S: Final = 0.05  # until a client that does not read gets more of what waits for it


class _Unframed:
    """The group of who has no connection: what is delivered stays the message that it is (`Client.group`)."""

    def frame(self, message: Any) -> Any:
        return message


_UNFRAMED: Final = _Unframed()


class QueueOwner(Protocol):
    """Who grants the memory (`resumption.Resumption`)."""

    @property
    def room_bytes(self) -> int:
        """What the line may hold."""

    def held(self) -> None:
        """What the line holds has changed."""

    def overflowed(self) -> None:
        """The bound is passed and nothing can be dropped: the session ends, in a later turn."""


class _NoOwner:
    """That of a line that has ended: with its own one, which keeps it, it would stay in memory."""

    room_bytes = 0

    def held(self) -> None:
        """Nothing is held any more."""

    def overflowed(self) -> None:
        """Nothing can be."""


_NO_OWNER: Final = _NoOwner()


class SessionOutbox:
    """One session's way out; what the core knows as `routing.ports.Client`."""

    __slots__ = ("_client", "_clock", "_owner", "_timer", "_waiting_messages", "ended", "queue", "sent")

    def __init__(self, *, client: Client | None, policy: SlowPolicy, owner: QueueOwner, clock: Clock) -> None:
        self.queue: Final[list[Any]] = []  # delivered in this turn: frames for the connection, or messages to be kept
        self.sent = 0  # messages handed to connections of this session, WELCOME not counted
        self._client = client
        self._waiting_messages: Final = WaitingMessages(policy)
        self._owner = owner
        self._clock: Final = clock
        self._timer: Cancellable | None = None  # of the rest of a replay
        self.ended = False  # what comes from here on goes nowhere

    # ---- routing.ports.Client

    @property
    def group(self) -> Any:
        """That of the connection, as long as nothing older waits and it can still be sent to."""
        client = self._client
        if client is None or self._waiting_messages or self.ended or (self.queue and type(self.queue[-1]) is not bytes):
            return _UNFRAMED
        group = client.group
        return _UNFRAMED if group is None else group

    @property
    def slow(self) -> bool:
        """Who has no connection does not read either."""
        return self._client is None or self._client.slow

    def send(self, message: Any) -> None:
        """Queue one message behind all others."""
        if self.queue:
            self.flush()
        self._put(message)

    def _put(self, message: Any) -> None:
        client = self._client
        if self.ended:
            return
        if client is None or self._waiting_messages or client.group is None:
            self._keep(message)
        else:
            self.sent += 1
            client.send(message)

    def send_frames(self, frames: list[bytes]) -> None:
        """Nobody stands behind a line."""
        raise AssertionError("frames come to a line by its queue")

    def flush(self) -> None:
        """Hand on what was delivered in this turn."""
        if not self.queue:
            return
        frames = [item for item in self.queue if type(item) is bytes]
        messages = [item for item in self.queue if type(item) is not bytes]  # they stand behind the frames
        self.queue.clear()
        if frames and self._client is not None:
            self.sent += len(frames)
            self._client.send_frames(frames)
        for message in messages:
            self._put(message)

    def recall(self, unwanted: Unwanted) -> int:
        """Remove unwanted messages here and from the connection's queues. They no longer count as sent."""
        self.flush()
        unsent = 0 if self._client is None else self._client.recall(unwanted)
        self.sent -= unsent
        held = self.held
        if held:
            self._waiting_messages.remove(lambda each: (header := header_of(each)) is not None and unwanted(header))
            self._owner.held()
        return unsent + held - self.held

    def failed(self) -> None:
        """`flush` has raised: what the client will get is no longer known."""
        if self._client is not None:
            self._client.failed()
        self._overflow()

    def finish(self) -> None:
        """Close the connection, if there is one."""
        if self._client is not None:
            self._client.finish()

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """Close the connection, if there is one, so that the client comes back."""
        if self._client is not None:
            self._client.close_for_reconnect(message, clean=clean)

    def certificate(self) -> Certificate | None:
        """What the present client has shown in its TLS handshake."""
        return None if self._client is None else self._client.certificate()

    def channel_data(self, binding: str) -> bytes:
        """What identifies the TLS channel of the present client."""
        return no_channel(binding) if self._client is None else self._client.channel_data(binding)

    def connection_details(self) -> Mapping[str, Any]:
        """Those of the present client."""
        return {} if self._client is None else self._client.connection_details()

    def cookie(self) -> BrowserCookie | None:
        """The cookie of the present client."""
        return None if self._client is None else self._client.cookie()

    def probe(self, callback: Callable[[bool], None]) -> None:
        """Who has no connection is waited for, and not examined."""
        if self._client is None:
            callback(True)
        else:
            self._client.probe(callback)

    def has_left(self) -> bool:
        """Whether the present client has."""
        return self._client is not None and self._client.has_left()

    @property
    def kind(self) -> tuple[str, str]:
        """That of the connection, or that there is none."""
        return ("", "") if self._client is None else self._client.kind

    def describe(self) -> str:
        """The connection, or that there is none."""
        return "detached" if self._client is None else self._client.describe()

    # ---- coming and going of connections

    @property
    def held_bytes(self) -> int:
        """The memory that waits."""
        return self._waiting_messages.held_bytes

    @property
    def held(self) -> int:
        """The messages that wait."""
        return len(self._waiting_messages)

    @property
    def dropped(self) -> int:
        """Events that were dropped since the beginning."""
        return self._waiting_messages.dropped

    def unsent_invocations(self) -> set[int]:
        """The ids of the INVOCATIONs that wait."""
        return {message.request for message in self._waiting_messages if type(message) is Invocation}

    def take(self) -> Any:
        """Remove and return the oldest message that waits; there must be one."""
        message = self._waiting_messages.take()
        self._owner.held()
        return message

    def forget_work(self) -> None:
        """Forget the INVOCATIONs that wait, and their INTERRUPTs: somebody else was told that they have ended."""
        self.flush()
        self._waiting_messages.remove(lambda message: type(message) in (Invocation, Interrupt))
        self._owner.held()

    def precede(self, messages: Iterable[Any]) -> None:
        """Put what waited elsewhere before what waits here, but for events that are here too."""
        self.flush()
        own = [self._waiting_messages.take() for _ in range(len(self._waiting_messages))]
        before = set()
        for message in messages:
            if type(message) is Event:
                before.add((message.subscription, message.publication))
            self._put(message)
        for message in own:
            if type(message) is not Event or (message.subscription, message.publication) not in before:
                self._put(message)

    def detach(self) -> None:
        """The connection is gone: what it was handed is not sent again, what comes from here on waits."""
        self.flush()
        self._client = None
        self._stop()

    def attach(self, client: Client) -> None:
        """There is a connection again: it gets what waits, in order, and then what comes."""
        self.flush()
        self._client = client
        self._replay()

    def shrink(self, room_bytes: int) -> None:
        """Hold no more than so many bytes, by the policy: the session may end."""
        if not self._waiting_messages.shrink(room_bytes):
            self._overflow()
        self._owner.held()

    def end(self) -> None:
        """The session is over; what waits is forgotten."""
        self.flush()
        self.ended = True
        self._stop()
        self._waiting_messages.clear()
        self._owner.held()
        self._owner = _NO_OWNER

    def _keep(self, message: Any) -> None:
        if not self._waiting_messages.add(message, self._owner.room_bytes):
            self._overflow()
        self._owner.held()

    def _overflow(self) -> None:
        if not self.ended:
            self.ended = True
            self._stop()
            self._waiting_messages.clear()
            self._owner.held()
            self._owner.overflowed()

    def _replay(self) -> None:
        self._timer = None
        client = self._client
        if client is None:
            return
        for _ in range(_REPLAYED_MAX):
            if not self._waiting_messages or client.slow or client.group is None:
                break
            self.sent += 1
            client.send(self._waiting_messages.take())
        self._owner.held()
        if self._waiting_messages and client.group is not None:
            self._timer = self._clock.call_later(_SLOW_S if client.slow else 0, self._replay)

    def _stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
