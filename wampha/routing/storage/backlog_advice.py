"""Warn while the events that wait for an uplink fill much of a history (protocol rule 650)."""

from __future__ import annotations

from collections.abc import Generator
from itertools import batched
from operator import attrgetter
from typing import Final

from wampha.base.problems import Problem, quoted
from wampha.names.workers import node_of
from wampha.routing.ports import Ports
from wampha.routing.runtime.work import Steps, Task
from wampha.routing.storage.disk_use import DiskUse
from wampha.routing.storage.readers import Reader, Readers
from wampha.routing.storage.surplus import filled_bytes
from wampha.routing.storage.unread_events import UnreadEvents
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.state.history import DROPS_MAX, History
from wampha.state.sorted_events import id_at
from wampha.state.stored_event import LARGE_BYTES, LAST, StoredEvent, order_at, weights

WARNING_SHARE: Final = 0.5  # of `bytes_max`
_VALID_S: Final = 0.4  # of a search's result; a node caches its status for a little longer
_VALID_S_PER_EVENT: Final = 5e-5  # so the searches take a few percent of the time


class BacklogAdvice:
    """Searches the histories in slices, and only while somebody asks for the status."""

    def __init__(self, ports: Ports, unread: UnreadEvents) -> None:
        self._ports: Final = ports
        self._unread: Final = unread
        self._problems: list[Problem] = []
        self._valid_until = 0.0
        self._examined = 0  # events, in the present search

    def problems(self) -> list[Problem]:
        """Return the result of the last search that has ended, and begin another one if that is old."""
        ports = self._ports
        leader = ports.ledger.tables.leader
        if not self._unread.is_on or (leader and node_of(leader) != node_of(ports.ledger.incarnation.name)):
            self._problems = []  # all nodes have the same data, so one reports it
        elif ports.clock.now() >= self._valid_until and self not in ports.work:
            ports.work.run(self, Task(self._searching(), needs_lease=False))
        return self._problems

    def _searching(self) -> Steps:
        found: dict[str, Problem] = {}  # by subject, which the realms of a template share
        self._examined = 0
        for realm in self._unread.realms():
            for pattern, readers in list(self._unread.readers_of(realm).items()):
                subject = f"the history {' '.join(pattern)} of {self._ports.stores.public_name(realm)}"
                if advice := (yield from self._advice(realm, pattern, readers)):
                    found[subject] = Problem("uplink_backlog", f"{subject} {advice}", subject)
            yield None
        self._problems = list(found.values())
        self._valid_until = self._ports.clock.now() + _VALID_S + _VALID_S_PER_EVENT * self._examined

    def _advice(self, realm: str, pattern: Pattern, readers: Readers) -> Generator[None, None, str | None]:
        spec = self._ports.stores.of(realm).history_index.get(*pattern)
        history = self._unread.history(realm, pattern)
        for group in list(readers.groups):
            reader = group.slowest[0]
            if not reader.may_refuse and (count := group.lost.count_after(reader.position)):
                return f"has dropped at least {count} events that waited for {self._site(realm, reader)}. {_HUB_REMEDY}"
            yield None
        stores = self._ports.stores
        if spec is None:
            return None
        use = self._unread.disk_use(realm, pattern)
        if use.governs(history):
            return self._disk_advice(realm, history, use, readers)
        is_filling = filled_bytes(stores, spec, history.bytes, history.large_bytes) >= WARNING_SHARE * spec.bytes_max
        if not is_filling or use.may_take_more(history, spec, self._ports.ledger):
            return None
        firsts = []
        for first in readers.first_unread(history):
            if first is not None:
                firsts.append(first)
            yield None
        if not firsts:
            return None
        oldest, reader = min(firsts, key=lambda first: first[0].order)
        all_bytes, large_bytes = yield from self._bytes_from(history, oldest)
        share = filled_bytes(stores, spec, all_bytes, large_bytes) / spec.bytes_max
        return self._filling(realm, share, reader, "raise the history's bytes_max")

    def _disk_advice(self, realm: str, history: History, use: DiskUse, readers: Readers) -> str | None:
        """Count all segments behind the slowest reader, because only their files know the topics."""
        if history.segments is None:
            return None
        holding = [each for each in readers.by_name.values() if each.may_refuse or use.kept_bytes]
        reader = min(holding, key=attrgetter("position"), default=None)
        if reader is None:
            return None
        size = sum(segment.size for segment in history.segments.between(order_at(reader.position), LAST))
        share = size / use.capacity_bytes if use.capacity_bytes else 1
        return self._filling(realm, share, reader, "give the history a higher disk_bytes_max")

    def _filling(self, realm: str, share: float, reader: Reader, remedy: str) -> str | None:
        if share < WARNING_SHARE:
            return None
        site = self._site(realm, reader)
        state = f"is {int(100 * min(share, 1))} % full, because it keeps the events that wait for {site}"
        if reader.may_refuse:
            effect = f"it refuses publishers. Repair the uplink, or {remedy}"
        else:
            effect = f"it drops the oldest events. {_HUB_REMEDY}"
        return f"{state}, and all later ones. When it is full, {effect}"

    def _bytes_from(self, history: History, oldest: StoredEvent) -> Generator[None, None, tuple[int, int]]:
        """Return the bytes of an event and all later ones, which stay behind it, and those of the large ones."""
        all_bytes = 0
        large_bytes = 0
        for events in batched(history.events.copied_after(id_at(oldest.order) - 1), DROPS_MAX, strict=False):
            sizes = weights(events)
            all_bytes += sum(sizes)
            large_bytes += sum(size for size in sizes if size > LARGE_BYTES)
            self._examined += len(events)
            yield None
        return all_bytes, large_bytes

    def _site(self, realm: str, reader: Reader) -> str:
        if self._ports.stores.public_name(realm) != realm:
            return "a site"  # the status must name no tenant
        return f"the {'uplink' if reader.may_refuse else 'site'} {quoted(reader.owner)}"


_HUB_REMEDY: Final = (
    "Reconnect that site, or give the history more room with disk_bytes_max. If the site is gone, delete its topics"
)
