"""Find the offline sessions that have missed messages, and show them until they return or end (protocol rule 581).

The tables count the events that each queue has dropped. A holder saves the *losses* that its client has returned to.
So every node can tell from its tables if a closed inbox has lost more since, also after a restart of all nodes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

import msgspec

from wampha.base.problems import MESSAGES_MISSED, Problem, quoted
from wampha.base.status import NodeStatus
from wampha.routing.ports import Ports
from wampha.routing.runtime.work import Task
from wampha.routing.storage.event_store_writer import EventStoreWriter
from wampha.state.inbox_requests import Save
from wampha.state.inbox_table import Inbox, InboxTable, group_name

MISSED: Final = -1  # saved in place of the losses, for a loss that no queue has counted
_NAMED_MAX: Final = 3  # sessions in the status of one process
_STEP: Final = 200  # inboxes per step, and requests per write
_ADVICE: Final = (
    "`wampha sessions missed` lists them. This ends when they connect, or when you delete them with `wampha kill`. "
    "The audit log names the limit under inbox_events_dropped or mqtt_undelivered"
)


class _Losses(msgspec.Struct, array_like=True, gc=False):
    """The start of a holder's state. The state of an earlier release is shorter, and gets these defaults."""

    epoch: int = 0
    after: int = 0
    unfinished: msgspec.Raw = msgspec.Raw(msgspec.msgpack.encode([]))
    released: msgspec.Raw = msgspec.Raw(msgspec.msgpack.encode([]))
    owes_retained: bool = False
    failed: msgspec.Raw = msgspec.Raw(msgspec.msgpack.encode([]))
    losses: int = 0


_read_losses: Final = msgspec.msgpack.Decoder(_Losses).decode


def saved_losses(state: bytes) -> int:
    return _read_losses(state).losses if state else 0


def group_losses(table: InboxTable, inbox: Inbox) -> int:
    """Return the number of events that a session's groups have dropped since their creation."""
    count = 0
    for each in inbox.filters:
        if each.group:
            count += table.inboxes[group_name(each)].dropped
    return count


def has_missed(table: InboxTable, inbox: Inbox) -> bool:
    """Return True if a session's queue or groups have lost a message since its client last connected."""
    return inbox.dropped + group_losses(table, inbox) != saved_losses(inbox.state)


def _marked(state: bytes) -> bytes:
    """Return a holder's state with `MISSED`. The fields after the losses stay as they are."""
    start = msgspec.structs.astuple(_read_losses(state) if state else _Losses())
    rest = msgspec.msgpack.decode(state, type=list[msgspec.Raw])[len(start) :] if state else []
    return msgspec.msgpack.encode([*start[:-1], MISSED, *rest])


class MissedMessages:
    """The offline sessions that this process reports, and the inboxes that it has yet to mark."""

    def __init__(self, ports: Ports, writer: EventStoreWriter) -> None:
        self.durable: dict[str, list[str]] = {}  # realm -> client ids, as the leader's last sweep has found them
        self.in_memory: Final[dict[int, tuple[str, str]]] = {}  # id of a local session -> (realm, client id)
        self._unmarked: Final[dict[tuple[str, str], int]] = {}  # (realm, inbox) -> its holder at the time of the loss
        self._ledger: Final = ports.ledger
        self._work: Final = ports.work
        self._writer: Final = writer
        self._is_writing = False
        ports.counters.problems.watch(self._problems)

    # ---- the status

    def status(self) -> NodeStatus:
        """Return the number of the sessions, and a few of their names."""
        durable = ((realm, name) for realm, names in self._reported().items() for name in names)
        first = islice(chain(durable, self.in_memory.values()), _NAMED_MAX)
        clients = [f"{quoted(name)} in realm {quoted(realm)}" for realm, name in first]
        return {"missed_sessions": self._count(), "missed_clients": clients}

    def _problems(self) -> Iterator[Problem]:
        if count := self._count():
            yield Problem(MESSAGES_MISSED, f"has {count:,} offline MQTT session(s) that missed messages; {_ADVICE}")

    def _count(self) -> int:
        return sum(map(len, self._reported().values())) + len(self.in_memory)

    def _reported(self) -> dict[str, list[str]]:
        """Return the durable sessions if this process leads. The sweep stops when the last inbox is deleted."""
        tables = self._ledger.tables
        if tables.leader not in ("", self._ledger.incarnation.name):
            return {}
        return {realm: names for realm, names in self.durable.items() if realm in tables.kept.inboxes}

    # ---- marking

    def mark(self, realm: str, inboxes: Iterable[Inbox]) -> None:
        """Record that these closed inboxes miss an event that never entered a queue."""
        self._unmarked.update({(realm, inbox.name): inbox.holder for inbox in inboxes})
        self.continue_marking()

    def continue_marking(self) -> None:
        if self._unmarked and not self._is_writing and self not in self._work:
            self._work.run_later(self, Task(self._mark_some()))

    def reset(self) -> None:
        self._is_writing = False

    def _mark_some(self) -> Iterator[None]:
        """Write one portion of marks. A `Save` has no effect if the client has returned meanwhile."""
        requests = list[Save]()
        while self._unmarked and len(requests) < _STEP:
            (realm, name), holder = self._unmarked.popitem()
            table = self._ledger.tables.kept.inboxes.get(realm)
            if table is not None and (inbox := table.held(name, holder)) and not has_missed(table, inbox):
                requests.append(Save(realm, name, holder, 0, _marked(inbox.state)))
            if not len(self._unmarked) % _STEP:
                yield
        self._is_writing = True
        self._writer.store_all(requests, self._on_written)

    def _on_written(self) -> None:
        self._is_writing = False
        if self._unmarked:
            self._work.run_later(self, Task(self._mark_some()))
