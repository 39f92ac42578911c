"""Write retained events and the events of event histories to the replicated log (`state/apply_events.py`).

The broker delivers such an event only after all nodes that may be serving have stored it. So a subscriber that gets the
event can also find it on any node.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from wampha.errors import NodeBehind
from wampha.limits import KIB
from wampha.routing.log_writer import LogWriter
from wampha.routing.ports import Ports
from wampha.routing.pubsub.large_events import retained_bytes_max
from wampha.state.commands import Clear, Command, Entrusted, Keep
from wampha.state.event_table import Handled
from wampha.state.stored_event import weight

_KEEP_BATCH_BYTES_MAX: Final = 128 * KIB  # half of the log's limit per entry; a single large event may exceed it
_PATTERN_BYTES: Final = 40  # size of a deletion, or of each history that an event enters, without the URIs
_SENT_MAX: Final = 20  # stored events sent per event-loop iteration; each may have very many subscribers
_WAITING_BYTES_MAX: Final = 1024 * KIB  # above this, clients that store events must wait

OnStored = Callable[[int | None], None]  # gets the log index, or None if the realm's store is full


StoreRequest = Entrusted | Clear


class _Write(NamedTuple):
    request: StoreRequest
    callback: OnStored


class EventStoreWriter(LogWriter[_Write]):
    """Writes retained and history events to the replicated log in batches, in order of arrival."""

    def __init__(self, ports: Ports) -> None:
        super().__init__(ports, repeats="keeps_repeated", bytes_max=_KEEP_BATCH_BYTES_MAX)
        self._waiting_bytes = 0
        self._applied: Final[deque[tuple[int, int | None, OnStored]]] = deque()  # (log index, result, callback)
        self._full = False
        self._scheduled = False  # the next portion is scheduled

    def keep(self, request: StoreRequest, callback: OnStored) -> None:
        """Store an event or clear retained events. Call `callback` when all serving nodes have applied that.

        `callback` gets the log index, or None if the realm has no room for this retained event. It may run before this
        returns, and never runs if this node stops or is declared dead first.
        """
        self._waiting.append(_Write(request, callback))
        self._waiting_bytes += _weight(request)
        if not self._batch:
            self._write()

    def keep_all(self, requests: Sequence[StoreRequest], done: Callable[[], None]) -> None:
        """Like `keep`, but for requests that share log entries and one callback. With none, call `done` at once."""
        if not requests:
            done()
            return
        self._waiting.extend(_Write(request, _ignore) for request in requests[:-1])
        self._waiting_bytes += sum(map(_weight, requests[:-1]))
        self.keep(requests[-1], lambda _: done())

    def check_room(self) -> None:
        """Raise NodeBehind if over 1 MiB waits to be written. The client's message is then retried, not refused."""
        if self._waiting_bytes > _WAITING_BYTES_MAX:
            self._full = True
            raise NodeBehind(self._ledger.owner)

    def _size(self, fact: _Write) -> int:
        return _weight(fact.request)

    def _command_of(self, batch: Sequence[_Write]) -> Command:
        self._waiting_bytes -= sum(map(self._size, batch))
        limits, requests = self._limits, tuple(write.request for write in batch)
        bytes_max = retained_bytes_max(limits, self._ledger.tables.kept, requests)
        return Keep(self._ledger.owner, self._number, limits.retained_topics_max, bytes_max, requests)

    def _handled(self) -> Handled:
        return self._ledger.tables.kept.handled_of(self._ledger.owner)

    def _applied_number(self) -> int:
        return self._handled().number

    def _took_effect(self, batch: Sequence[_Write]) -> None:
        handled = self._handled()
        refused = frozenset(handled.refused)
        self._counters.add("events_kept", len(batch) - len(refused))
        for place, write in enumerate(batch):
            if write.callback is not _ignore:
                self._applied.append((handled.index, None if place in refused else handled.index, write.callback))
        if self._full and self._waiting_bytes <= _WAITING_BYTES_MAX // 2:
            self._full = False
            self._outbox.unblock(self._ledger.owner)

    def _answered(self) -> None:
        if not self._batch:
            self._write()
        self.notify_confirmed()

    def notify_confirmed(self) -> None:
        """Run the callbacks of the stored events that every node that may be serving has applied.

        Call this when `Ledger.safe` advances or the lease returns.
        """
        if not self._scheduled:
            self._notify_some()

    def _notify_some(self) -> None:
        self._scheduled = False
        ledger = self._ledger
        left = _SENT_MAX
        while self._applied and self._applied[0][0] <= ledger.safe and ledger.serving():
            if not left:
                self._scheduled = True
                self._clock.call_later(0, self._notify_some)
                return
            left -= 1
            _, result, callback = self._applied.popleft()
            callback(result)

    def ticked(self) -> None:
        """Propose queued events to the log, and repeat a batch whose outcome is unknown.

        Then run the callbacks of the events that all serving nodes have stored.
        """
        if self._batch or self._waiting:
            self._write()
        if self._applied:
            self.notify_confirmed()

    def reset(self) -> None:
        """Drop all pending writes without their callbacks. Called when the cluster has declared this node dead."""
        super().reset()
        self._applied.clear()
        self._waiting_bytes = 0
        self._full = False


def _ignore(_: int | None) -> None:
    """Ignore the result of a request."""


def _weight(request: StoreRequest) -> int:
    """Return an upper bound for the size of a request in the log, in bytes."""
    if isinstance(request, Clear):
        return _PATTERN_BYTES + len((request.realm + request.topic).encode())
    event = request.event
    names = "".join((request.realm, event.topic, *(ring.topic for ring in request.rings)))
    return weight(event) - len(event.topic) + len(names.encode()) + _PATTERN_BYTES * len(request.rings)
