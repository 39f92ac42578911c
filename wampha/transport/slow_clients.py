"""Clients that do not read: what waits for each, the memory they may take together, and who is told of them."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any, ClassVar, Final, Protocol

from wampha.limits import Limits
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.routing.sessions.slow_policy import SlowPolicy
from wampha.transport.backpressure import Reactor

_TELL_S: Final = 1.0  # at most one event a second tells of a client's losses
_LOG_TICKS: Final = 10  # of _TELL_S: at most one line in that time of those of all
_CUTS_MAX: Final = 100  # connections that are ended per reactor turn, so that no turn lasts long
_SHOWN: Final = 5  # clients of which the status tells how much waits for each
_TOLD_MAX: Final = 10  # clients whose losses are announced per reactor turn: about 0.1 ms, so that nobody feels it


class SlowClient(Protocol):
    """A client whose transport is full (`outbox.ClientOutbox`)."""

    @property
    def held_bytes(self) -> int:
        """The memory that waits for it."""

    def relieve(self) -> None:
        """Hold much less: drop half of the events if the policy allows it, or everything."""

    def tell_dropped(self, count: int) -> None:
        """Announce so many dropped events."""


class Losing(Protocol):
    """What waits for a client that loses events (`backlog.Backlog`)."""

    untold: int  # events dropped that nobody was told of

    @property
    def client(self) -> SlowClient: ...


class SlowClients:
    """Only a client whose transport is full is known here: one that reads costs nothing."""

    _log = Logger(namespace="wampha.transport")

    def __init__(self, *, limits: Limits, counters: Counters, reactor: Reactor) -> None:
        self.counters: Final = counters
        self.bytes_max: Final = limits.client_queue_bytes_max
        self.total_bytes = 0  # memory that waits for all of them
        self._total_bytes_max: Final = limits.clients_queue_bytes_max
        self._reactor: Final = reactor
        self._clients: Final[dict[SlowClient, None]] = {}
        self._losing: list[Losing] = []  # since they were last told
        self._timer: Any = None
        self._cuts: Final[deque[Callable[[], None]]] = deque()
        self._quiet_ticks = 0  # until the next line may be written
        self._unlogged = 0  # events dropped and told since the last line

    def __len__(self) -> int:
        return len(self._clients)

    def status(self) -> dict[str, Any]:
        """How many there are, the memory that waits for all of them, and for those with most."""
        largest = heapq.nlargest(_SHOWN, (client.held_bytes for client in self._clients))
        return {"clients": len(self._clients), "bytes": self.total_bytes, "largest_bytes": largest}

    def enter(self, client: SlowClient) -> None:
        """The client's transport is full."""
        self._clients[client] = None

    def leave(self, client: SlowClient) -> None:
        """It is empty, or the connection is gone; harmless if the client was not here."""
        self._clients.pop(client, None)

    def changed(self, bytes_more: int) -> None:
        """So much more, or less, waits for a client. Those with most are relieved when it is too much for the node."""
        self.total_bytes += bytes_more
        if self.total_bytes > self._total_bytes_max and bytes_more > 0:
            self._relieve()

    def losing(self, backlog: Losing) -> None:
        """The client has lost an event, for the first time since it was told; within a second it is told how many."""
        self._losing.append(backlog)
        self._start()

    def later(self, cut: Callable[[], None]) -> None:
        """Call `cut` in one of the next turns."""
        if not self._cuts:
            self._reactor.callLater(0, self._end)
        self._cuts.append(cut)

    # ---- too much for the node

    def _relieve(self) -> None:
        self.counters.add("clients_queue_full")
        before, clients = self.total_bytes, len(self._clients)
        enough = self._total_bytes_max - self._total_bytes_max // 8  # so that this is not done for every frame
        while self._clients and self.total_bytes > enough:
            for client in sorted(self._clients, key=lambda each: each.held_bytes, reverse=True):
                if self.total_bytes <= enough:
                    break
                client.relieve()
        if not self._quiet_ticks:
            self._quiet_ticks = _LOG_TICKS
            self._log.warn(
                "{before} bytes waited for {clients} clients that do not read: of those with most, {cut} are cut and "
                "the others lose events; {after} bytes are left",
                before=before,
                clients=clients,
                cut=clients - len(self._clients),
                after=self.total_bytes,
            )
        self._start()

    def _end(self) -> None:
        for _ in range(min(_CUTS_MAX, len(self._cuts))):
            self._cuts.popleft()()
        if self._cuts:
            self._reactor.callLater(0, self._end)

    # ---- telling: once a second, as long as there is something to tell or a line to be held back

    def _start(self) -> None:
        if self._timer is None:
            self._timer = self._reactor.callLater(_TELL_S, self._tick)

    def _tick(self) -> None:
        self._quiet_ticks = max(0, self._quiet_ticks - 1)
        telling = self._untold()
        self._unlogged += sum(telling.values())
        if self._unlogged and not self._quiet_ticks:
            self._log.warn("dropped {count} events of clients that do not read", count=self._unlogged)
            self._unlogged = 0
            self._quiet_ticks = _LOG_TICKS
        self._timer = self._reactor.callLater(_TELL_S, self._tick) if telling or self._quiet_ticks else None
        self._tell(iter(telling.items()))

    def _untold(self) -> dict[SlowClient, int]:
        """Each client that has lost events since the last tick, and how many."""
        losing, self._losing = self._losing, []
        untold: dict[SlowClient, int] = {}
        for backlog in losing:
            untold[backlog.client] = untold.get(backlog.client, 0) + backlog.untold
            backlog.untold = 0
        return untold

    def _tell(self, telling: Iterator[tuple[SlowClient, int]]) -> None:
        told = 0
        for client, count in islice(telling, _TOLD_MAX):
            client.tell_dropped(count)
            told += 1
        if told == _TOLD_MAX:
            self._reactor.callLater(0, self._tell, telling)


# ---- what waits for one client: whole frames in order, of which only events may be dropped

# What Python adds to a short frame: an object's head and a place in the queue. Without it a client that is sent many
# small events would hold several times its bound (P10).
FRAME_OVERHEAD_BYTES: Final = 64

_add: Final = deque.append  # `super` would cost an event as much again

_JOINED: Final = -1  # the position of the frames that were queued before the backlog began, joined into one piece
_LITTLE_BYTES: Final = 128 * 1024  # more than this in the transport is looked at again before anything is lost for it


class Waiting(SlowClient, Protocol):
    """The client that does not read (`outbox.ClientOutbox`)."""

    def unsent(self) -> int:
        """Bytes that its transport has now."""

    def passed(self, waiting: int) -> None:
        """So many bytes wait, more than may: cut the client, but later, since an event is on its way to many."""


class Backlog(deque[bytes]):
    """Events and other frames of one client; they leave in the order in which they came.

    Its own items are events: it stands in for the client's queue, so that an event costs one `append` and no look at
    what else the client needs. Events are shared with other clients and cost a pointer each. The others, which
    are owed, carry the number of events that came before them, so that events can go from either end and everything
    else keeps its place.
    """

    __slots__ = (
        "_accounted",
        "_descriptors",
        "_in_transport",
        "_left",
        "_owed",
        "_owed_bytes",
        "_slow",
        "client",
        "held_bytes",
        "untaken",
        "untold",
    )

    COUNTER: ClassVar = ""  # counts events that are dropped; none: all that waits is owed

    def __init__(self, client: Waiting, slow: SlowClients, owed: bytes) -> None:
        """`owed`: frames that were queued already; they are not dropped, whatever they are."""
        super().__init__()
        self.client: Final = client
        self.held_bytes = 0  # the memory that it takes, if no frame is shared with other clients
        self.untaken = 0  # bytes that the client's system had not taken when it was last looked at
        self.untold = 0  # events dropped that nobody was told of
        self._slow: Final = slow
        self._in_transport = 0  # bytes that the transport has, at most
        self._descriptors = slow.bytes_max  # for `held_bytes`
        self._accounted = 0  # bytes that the node's total has of this
        self._left = 0  # events that have left at the front, taken or dropped
        self._owed: Final[deque[tuple[int, bytes]]] = deque()  # (events before it since the beginning, frames)
        self._owed_bytes = 0
        if owed:
            self._keep(owed, _JOINED)

    @property
    def empty(self) -> bool:
        """Whether nothing is to be written."""
        return not self and not self._owed

    @property
    def frame_bytes(self) -> int:
        """What will be written, in bytes."""
        return self.held_bytes - FRAME_OVERHEAD_BYTES * (len(self) + len(self._owed))

    @property
    def owed_held_bytes(self) -> int:
        """The part of `held_bytes` that must not be dropped."""
        return self._owed_bytes + FRAME_OVERHEAD_BYTES * len(self._owed)

    @property
    def all_bytes(self) -> int:
        """The memory that waits, the transport's included."""
        return self.held_bytes + self._in_transport

    def in_transport(self, unsent: int) -> None:
        """The transport has so many bytes: they are within the client's bound, and can only become less."""
        self._in_transport = unsent
        self._descriptors = self._slow.bytes_max - unsent
        self.settle()

    def _full(self, held_bytes: int) -> bool:
        """Whether so much is still too much; `_descriptors` may be larger afterwards."""
        if self._in_transport > _LITTLE_BYTES:
            self._in_transport = unsent = self.client.unsent()
            self._descriptors = self._slow.bytes_max - unsent
        return held_bytes > self._descriptors

    def settle(self) -> None:
        """Let the node's total follow what has changed here."""
        more = self.held_bytes + self._in_transport - self._accounted
        if more:
            self._accounted += more
            self._slow.changed(more)

    def leave(self) -> None:
        """Nothing of it waits any more."""
        self._slow.changed(-self._accounted)
        self._accounted = 0

    def owe(self, frames: bytes) -> None:
        """Add what must not be dropped; events make room for it, and the client is cut if that is not enough."""
        keeps_all = not self.COUNTER
        held = self.held_bytes if keeps_all else self.owed_held_bytes
        if held > self._descriptors and self._full(held):
            self._pass()
            return
        self._keep(frames, self._left + len(self))
        if not keeps_all and self.held_bytes > self._descriptors and self._full(self.held_bytes):
            # By eighths: what is owed and stands behind dropped events is put in order each time.
            self.drop(max(self.held_bytes - self._descriptors, self._slow.bytes_max // 8))
        self.settle()

    def _keep(self, frames: bytes, position: int) -> None:
        self._owed.append((position, frames))
        self._owed_bytes += len(frames)
        self.held_bytes += len(frames) + FRAME_OVERHEAD_BYTES

    def _pass(self) -> None:
        self.client.passed(self.held_bytes + self.client.unsent())

    def take(self) -> bytes:
        """Remove and return what is next; it must not be empty."""
        if self._owed and self._owed[0][0] <= self._left:
            frames = self._owed.popleft()[1]
            self._owed_bytes -= len(frames)
        else:
            frames = self.popleft()
            self._left += 1
        self.held_bytes -= len(frames) + FRAME_OVERHEAD_BYTES
        return frames

    def remove_frames(self, unwanted: Callable[[bytes], bool]) -> int:
        """Remove the unwanted frames and keep the order of the others. Return how many were removed."""
        events, owed = list(self), list(self._owed)
        self.clear()
        self._owed.clear()
        self.held_bytes = self._owed_bytes = done = 0
        for position, frames in (*owed, (self._left + len(events), b"")):
            for frame in events[done : max(done, position - self._left)]:
                if not unwanted(frame):
                    _add(self, frame)
                    self.held_bytes += len(frame) + FRAME_OVERHEAD_BYTES
            done = max(done, position - self._left)
            if position == _JOINED:
                self._keep(frames, _JOINED)
            elif frames and not unwanted(frames):
                self._keep(frames, self._left + len(self))
        self.settle()
        return len(events) + len(owed) - len(self) - len(self._owed)

    def drop(self, excess_bytes: int) -> None:
        """Drop events by policy until `excess_bytes` less are held, or none is left."""
        raise NotImplementedError

    def lost(self, count: int) -> None:
        """Count events that the client will not get; within a second the realm's subscribers hear of it."""
        if not self.untold:
            self._slow.losing(self)
        self.untold += count
        self._slow.counters.add(self.COUNTER, count)


class KeepAll(Backlog):
    """Nothing is dropped: the client is cut when more waits than may."""

    __slots__ = ()

    def append(self, frame: bytes) -> None:
        """Add an event, unless more waits than may already."""
        if self.held_bytes > self._descriptors and self._full(self.held_bytes):
            self._pass()
            return
        _add(self, frame)
        self.held_bytes += len(frame) + FRAME_OVERHEAD_BYTES
        self.settle()

    def drop(self, excess_bytes: int) -> None:
        """Nothing may be dropped."""


class DropNewest(Backlog):
    """No event is added while there is no room: whoever reads nothing loses all that comes at the cost of counting."""

    __slots__ = ()

    COUNTER = "events_dropped_newest"

    def append(self, frame: bytes) -> None:
        """Add an event if there is room."""
        held = self.held_bytes + len(frame) + FRAME_OVERHEAD_BYTES
        if held > self._descriptors and (self._in_transport <= _LITTLE_BYTES or self._full(held)):
            self.lost(1)
            return
        _add(self, frame)
        self.held_bytes = held
        self.settle()

    def drop(self, excess_bytes: int) -> None:
        """The last events go."""
        before, goal = len(self), self.held_bytes - excess_bytes
        while self and self.held_bytes > goal:
            self.held_bytes -= len(self.pop()) + FRAME_OVERHEAD_BYTES
        self._close_up()
        if before > len(self):
            self.lost(before - len(self))

    def _close_up(self) -> None:
        """What came behind dropped events comes before every event that is added from now on."""
        end = self._left + len(self)
        behind: list[bytes] = []
        while self._owed and self._owed[-1][0] > end:
            behind.append(self._owed.pop()[1])
        self._owed.extend((end, frames) for frames in reversed(behind))


class DropOldest(Backlog):
    """The events that have waited longest make room for new ones."""

    __slots__ = ()

    COUNTER = "events_dropped_oldest"

    def append(self, frame: bytes) -> None:
        """Add an event; of a full client's events one goes for each that comes, as long as they are alike."""
        _add(self, frame)
        self.held_bytes = held = self.held_bytes + len(frame) + FRAME_OVERHEAD_BYTES
        if held > self._descriptors and (self._in_transport <= _LITTLE_BYTES or self._full(held)):
            self.drop(held - self._descriptors)
        if self.held_bytes + self._in_transport != self._accounted:  # they were not alike
            self.settle()

    def drop(self, excess_bytes: int) -> None:
        """The first events go."""
        held, dropped = self.held_bytes, 0
        goal = held - excess_bytes
        while self and held > goal:
            held -= len(self.popleft()) + FRAME_OVERHEAD_BYTES
            dropped += 1
        if dropped:
            self.held_bytes = held
            self._left += dropped
            self.lost(dropped)


BACKLOGS: Final[Mapping[SlowPolicy, type[Backlog]]] = {
    SlowPolicy.DISCONNECT: KeepAll,
    SlowPolicy.DROP_NEWEST: DropNewest,
    SlowPolicy.DROP_OLDEST: DropOldest,
}
