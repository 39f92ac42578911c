"""Close abandoned inboxes, delete expired ones, and trim the queues of a full realm (protocol rules 224, 226).

The inbox table reads no clock and no other table. So the leader searches it periodically, and writes the changes to
the log.

* An inbox is *abandoned* if its holder is not in the session table. This one check covers a node's death, a restart
  and a power failure. Closing the inbox starts its expiry (rule 224).
* In a full realm, the leader halves the largest queue of the user who takes the most memory. Dropping the realm's
  oldest events would let one flood push out the events of all users (rule 226).
* The same search finds the offline sessions that have missed messages (rule 581).
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final
from weakref import WeakKeyDictionary

from wampha.routing.inboxes.expiring import ExpiringEvents
from wampha.routing.inboxes.missed import MissedMessages, has_missed
from wampha.routing.ports import Ports
from wampha.routing.runtime.work import Task
from wampha.routing.storage.event_store_writer import EventStoreWriter
from wampha.routing.storage.posting import Posting
from wampha.routing.storage.store_conditions import ignore
from wampha.state.commands import Incarnation
from wampha.state.inbox_requests import Close, InboxLimits, Open, Trim
from wampha.state.inbox_table import SEPARATOR, Inbox, InboxTable

_INTERVAL_S: Final = 0.5  # between two sweeps, unless a realm is full, or the members or their settings change
_INBOX_S: Final = 50e-6  # each inbox adds this much to the interval
_STEP: Final = 200  # inboxes per step, and requests per write
_TRIMMED: Final = 0.875  # the part of a realm's room that stays filled
_NO_CLIENT: Final = "\1limits"  # the name of an inbox that only carries new limits
_FILLING_S: Final = 15.0  # longer than the interval

_Search = Iterator[Open | Close | Trim | None]  # None ends a step


class Sweep:
    """Searches all inboxes while this node leads. It writes one portion of requests after the other."""

    def __init__(
        self,
        ports: Ports,
        *,
        writer: EventStoreWriter,
        posting: Posting,
        missed: MissedMessages,
        limits_for: Callable[[InboxTable], InboxLimits],
    ) -> None:
        self._expiring: Final = WeakKeyDictionary[InboxTable, ExpiringEvents]()
        self._closes_at: Final[dict[int, float]] = {}  # vanished holder -> the start of its grace period
        self._problems: Final = ports.counters.problems
        self._posting: Final = posting
        self._missed: Final = missed
        self._limits_for: Final = limits_for
        self._stores: Final = ports.stores
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._audit: Final = ports.audit
        self._work: Final = ports.work
        self._writer: Final = writer
        self._members: set[Incarnation] = set()  # at the start of the last sweep
        self._stores_version = 0  # at that time
        self._is_writing = False
        self.due_at = 0.0

    def start_if_due(self) -> None:
        tables = self._ledger.tables
        if self._is_writing or self in self._work or not self._leads():
            return
        has_changed = self._members != tables.up.keys() or self._stores_version != self._stores.version
        if has_changed or self._clock.now() >= self.due_at:
            self._stores_version = self._stores.version
            count = sum(len(table.inboxes) for table in tables.kept.inboxes.values())
            self.due_at, self._members = self._clock.now() + _INTERVAL_S + _INBOX_S * count, set(tables.up)
            self._continue(chain(self._tending(), self._searching()))

    def reset(self) -> None:
        self._is_writing = False

    def _leads(self) -> bool:
        return self._ledger.tables.leader in ("", self._ledger.incarnation.name)

    def _continue(self, search: _Search) -> None:
        self._is_writing = False
        self._work.run_later(self, Task(self._write_some(search), self._leads))

    def _write_some(self, search: _Search) -> Iterator[None]:
        requests = []
        for request in search:
            if request is None:
                yield
                continue
            requests.append(request)
            if len(requests) >= _STEP:
                break
        self._is_writing = bool(requests)
        for request in requests:
            self._writer.store(request, ignore if request is not requests[-1] else lambda _: self._continue(search))

    def _tending(self) -> _Search:
        """Renew each realm's limits, remove its expired events, and show queues that are filling."""
        for table in list(self._ledger.tables.kept.inboxes.values()):
            limits = self._limits_for(table)
            if table.limits != limits:
                yield Open(table.realm, _NO_CLIENT, 0, 1, ("", "", "", False), 0, True, limits)
                yield Close(table.realm, _NO_CLIENT, 1, 1, 0)
            if self._posting.may_extend:
                yield from self._expiring.setdefault(table, ExpiringEvents()).search(table, self._ledger.time.now_ms)
            realm = self._stores.public_name(table.realm)
            if table.inboxes and (message := _filling(table, realm)):
                self._problems.report("queue_filling", message, realm, for_s=_FILLING_S)
            yield None

    def _is_abandoned(self, inbox: Inbox) -> bool:
        """Return True if an open inbox has lost its holder, and its expiry may start (protocol rule 463)."""
        if inbox.closed_ms or SEPARATOR in inbox.name or self._ledger.tables.session_table.has(inbox.holder):
            return False
        delay_s = self._ledger.grace_delay_s()
        if not delay_s:
            return True
        now = self._clock.now()
        closes_at = self._closes_at.setdefault(inbox.holder, now + delay_s)
        self.due_at = min(self.due_at, closes_at)
        return now >= closes_at

    def _searching(self) -> _Search:
        if not self._ledger.grace_delay_s():
            self._closes_at.clear()
        missed = defaultdict[str, list[str]](list)  # realm -> its closed inboxes that have missed messages
        for table in list(self._ledger.tables.kept.inboxes.values()):
            awaits_room = self._limits_for(table).bytes_max > table.limits.bytes_max
            if table.queue_bytes > table.queue_bytes_max and not awaits_room:
                yield from _trims(table)
                self.due_at = 0.0  # the sizes were estimates
            now_ms, expired = self._ledger.time.now_ms(), Counter[str]()  # name -> queued events
            for number, inbox in enumerate(list(table.inboxes.values())):
                if table.inboxes.get(inbox.name) is not inbox:
                    pass  # deleted or replaced during this search
                elif inbox.has_expired(now_ms) and inbox.has_expired(self._ledger.time.now_ms(inbox.expiry_s)):
                    expired[inbox.name] = inbox.count
                    yield Close(table.realm, inbox.name, inbox.holder, now_ms, 0)
                elif self._is_abandoned(inbox):
                    yield Close(table.realm, inbox.name, inbox.holder, self._ledger.time.now_ms())
                elif inbox.closed_ms and has_missed(table, inbox):
                    missed[table.realm].append(inbox.name)
                if not number % _STEP:
                    yield None
            if expired:
                fields = {"inboxes": len(expired), "events": expired.total(), "most": dict(expired.most_common(5))}
                self._audit.record("inboxes_expired", {"realm": table.realm, **fields})
        self._missed.durable = missed


def _filling(table: InboxTable, public_name: str) -> str:
    """Return a warning if a queue or the realm will soon drop events, or else an empty string.

    It names no client or tenant, because the status may be public.
    """
    if (part := table.longest().event_bytes / table.limits.queue_bytes_max) > 0.5:
        what = f"a client's queue in realm {public_name!r} is"
        limit = "limits.client_queue_bytes_max"
    elif (part := table.queue_bytes / table.queue_bytes_max) > 0.8:
        what = f"the queues of realm {public_name!r} are"
        limit = "mqtt.queues_bytes_max"
    else:
        return ""
    advice = f"reconnect or delete the first clients in `wampha sessions offline --sort waits`, or raise {limit}"
    return f"{what} {part:.0%} full; {advice}"


def _trims(table: InboxTable) -> _Search:
    """Halve the largest queue of the user who takes the most memory, again and again, until the realm has room."""
    queues: dict[str, list[tuple[float, str, int]]] = defaultdict(list)  # account -> a heap of (-memory, name, bytes)
    totals: dict[str, float] = defaultdict(float)  # account -> -memory
    for number, inbox in enumerate(list(table.inboxes.values())):
        if memory := table.memory_of(inbox):
            heapq.heappush(queues[inbox.account], (-memory, inbox.name, inbox.event_bytes))
            totals[inbox.account] -= memory
        if not number % _STEP:
            yield None
    accounts = list(zip(totals.values(), totals, strict=True))
    heapq.heapify(accounts)
    excess = table.queue_bytes - _TRIMMED * table.queue_bytes_max
    sizes = dict[str, int]()
    while excess > 0 and accounts:
        total, account = heapq.heappop(accounts)
        memory, name, size = heapq.heappop(queues[account])
        excess = excess + memory / 2
        sizes[name] = size // 2
        if size:
            heapq.heappush(queues[account], (memory / 2, name, size // 2))
        if queues[account]:
            heapq.heappush(accounts, (total - memory / 2, account))
        yield None
    yield from (Trim(table.realm, name, 0, size) for name, size in sizes.items())
