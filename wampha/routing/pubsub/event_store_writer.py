"""Publications to be retained or kept in a history, on their way through the log (`state/apply_events.py`).

    keep(event) -> `LogWriter` -> applied -> applied on every node that may serve

Only then whoever asked is told, and sends the event out: nobody gets an event that is not kept everywhere.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from wampha.errors import NodeBehind
from wampha.limits import KIB
from wampha.routing.log_writer import LogWriter
from wampha.routing.ports import Ports
from wampha.state.commands import Clear, Command, Entrusted, Keep
from wampha.state.event_table import Handled, weight

_STATEMENT_BYTES_MAX: Final = 128 * KIB  # half of what the log takes at once; the largest event alone may have more
_RING_BYTES: Final = 40  # of a history that an event enters, beside its pattern
_SENT_MAX: Final = 20  # kept events that go out in one reactor turn: each may have very many subscribers
_WAITING_BYTES_MAX: Final = 1024 * KIB  # then clients wait who want more to be kept

Told = Callable[[int | None], None]  # takes the index of an entry, or None if the realm has no room


Wish = Entrusted | Clear


class _Wanted(NamedTuple):
    wish: Wish
    tell: Told


class EventStoreWriter(LogWriter[_Wanted]):
    """Has events kept, in the order in which they come."""

    def __init__(self, ports: Ports) -> None:
        super().__init__(ports, repeats="keeps_repeated", bytes_max=_STATEMENT_BYTES_MAX)
        self._waiting_bytes = 0
        self._applied: Final[deque[tuple[int, int | None, Told]]] = deque()  # (index of the entry, what is told, whom)
        self._crowded = False
        self._going_on = False  # in a later turn

    def keep(self, wish: Wish, tell: Told) -> None:
        """Have the event kept, or others cleared; `tell` follows.

        Perhaps before this returns, or never, if this incarnation ends first.
        """
        self._waiting.append(_Wanted(wish, tell))
        self._waiting_bytes += _weight(wish)
        if not self._batch:
            self._write()

    def check_room(self) -> None:
        """Raise NodeBehind if so much waits that clients should not add to it."""
        if self._waiting_bytes > _WAITING_BYTES_MAX:
            self._crowded = True
            raise NodeBehind(self._ledger.owner)

    def _size(self, fact: _Wanted) -> int:
        return _weight(fact.wish)

    def _command_of(self, batch: Sequence[_Wanted]) -> Command:
        self._waiting_bytes -= sum(map(self._size, batch))
        limits, wishes = self._limits, tuple(wanted.wish for wanted in batch)
        return Keep(self._ledger.owner, self._number, limits.retained_topics_max, limits.retained_bytes_max, wishes)

    def _handled(self) -> Handled:
        return self._ledger.tables.kept.handled_of(self._ledger.owner)

    def _applied_number(self) -> int:
        return self._handled().number

    def _took_effect(self, batch: Sequence[_Wanted]) -> None:
        handled = self._handled()
        refused = frozenset(handled.refused)
        self._counters.add("events_kept", len(batch) - len(refused))
        for place, wanted in enumerate(batch):
            self._applied.append((handled.index, None if place in refused else handled.index, wanted.tell))
        if self._crowded and self._waiting_bytes <= _WAITING_BYTES_MAX // 2:
            self._crowded = False
            self._outbox.unblock(self._ledger.owner)

    def _answered(self) -> None:
        if not self._batch:
            self._write()
        self.claim()

    def claim(self) -> None:
        """Tell of events that every node which may serve has: `safe` rose, or the lease returned."""
        if not self._going_on:
            self._tell_some()

    def _tell_some(self) -> None:
        self._going_on = False
        ledger = self._ledger
        left = _SENT_MAX
        while self._applied and self._applied[0][0] <= ledger.safe and ledger.serving():
            if not left:
                self._going_on = True
                self._clock.call_later(0, self._tell_some)
                return
            left -= 1
            _, told, tell = self._applied.popleft()
            tell(told)

    def ticked(self) -> None:
        """State again what may be lost."""
        if self._batch or self._waiting:
            self._write()
        if self._applied:
            self.claim()

    def reset(self) -> None:
        """The incarnation is dead: nobody is told of anything."""
        super().reset()
        self._applied.clear()
        self._waiting_bytes = 0
        self._crowded = False


def _weight(wish: Wish) -> int:
    if isinstance(wish, Clear):
        return len(wish.realm) + len(wish.topic)
    rings = sum(_RING_BYTES + len(ring.topic) for ring in wish.rings)
    return weight(wish.event) + len(wish.realm) + rings
