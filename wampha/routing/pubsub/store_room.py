"""Refuse further stored events before they fill some node's memory (protocol rule 265).

Python keeps the memory of deleted events, so free memory does not show if there is room again. Each process therefore
announces a *ceiling*: the size of the store that it can hold.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from wampha.limits import MEMORY_PER_STORED_BYTE, MIB
from wampha.names.workers import node_of
from wampha.routing.cluster_queries import ClusterQueries, Question
from wampha.routing.ports import Ports
from wampha.routing.rules.realm_rules import RealmRules
from wampha.routing.runtime.parts import Part
from wampha.state.apply_jobs import queue_bytes

_SLACK_BYTES: Final = MIB  # a store at its own limits varies by less, so it is never refused
_NEAR_BYTES: Final = 256 * MIB  # publishers may fill this much between two readings
_READING_S: Final = 0.5
_REPEAT_S: Final = 10.0  # between announcements while there is much room
_VALID_S: Final = 120.0  # so a ceiling also holds while its node restarts
_REST_S: Final = 0.0001  # between two counts, for each realm


class StoreCeiling(Question, frozen=True, tag="StoreCeiling"):
    """Announce how many stored bytes a process can hold."""

    name: str
    bytes_max: float


class Store(NamedTuple):
    realm: str  # or its template, because clients invent those names; empty if neither is configured
    store: str  # "retained", "queues", "longest queue", "jobs" with a name, or "history" with its policy and pattern
    bytes: int  # in the template's fullest realm
    bytes_max: int  # 0 for a history that is not configured
    dropped: int  # events that its limits have pushed out since this process loaded it


class _Ceiling(NamedTuple):
    bytes_max: float
    name: str
    valid_until: float


class StoreRoom(Part):
    """Compares the store's size with the ceilings of all processes."""

    def __init__(self, ports: Ports, queries: ClusterQueries) -> None:
        self.refusal = ""  # the error message for stored events, while there is no room
        self.read_memory: Callable[[], Iterable[tuple[int, float]]] = tuple  # each memory limit with its free bytes
        self._ports: Final = ports
        self._queries: Final = queries
        self._ceilings: dict[str, _Ceiling] = {}  # by process
        self._own = math.inf
        self._workers: Final[set[str]] = set()  # of this node; one that restarts is no member while it copies the store
        self.peak = 0  # the store's largest size in this process
        self._count_at = self._read_at = self._repeat_at = 0.0
        queries.answer(StoreCeiling, self._note, answers=bool)

    def stores(self, rules_of: Callable[[str], RealmRules | None]) -> list[Store]:
        """Describe the stores for the metrics and the dashboard."""
        kept = self._ports.ledger.tables.kept
        found = dict[tuple[str, str], Store]()

        def add(rules: RealmRules | None, name: str, size: int, size_max: int, dropped: int) -> None:
            key = (rules.template or rules.name if rules else "", name)
            known = found.get(key) or Store(*key, 0, 0, 0)
            found[key] = Store(*key, max(size, known.bytes), size_max, dropped + known.dropped)

        for realm, archive in kept.archives.items():
            rules = rules_of(realm)
            stores = self._ports.stores.of(realm)
            add(rules, "retained", archive.retained_bytes, self._ports.stores.limits.retained_bytes_max, 0)
            limits = {(ring.match, ring.topic): ring.bytes_max for ring in stores.histories}
            for pattern, history in archive.event_histories().items():
                add(rules, " ".join(("history", *pattern)), history.bytes, limits.get(pattern, 0), history.dropped)
            for queue in stores.queues:
                add(rules, f"jobs {queue.name}", queue_bytes(archive, queue.name), queue.bytes_max, 0)
        for realm, table in kept.inboxes.items():
            add(
                rules_of(realm), "queues", table.queue_bytes + table.record_bytes, table.limits.bytes_max, table.dropped
            )
            add(rules_of(realm), "longest queue", table.longest().event_bytes, table.limits.queue_bytes_max, 0)
        return sorted(found.values())

    def _note(self, told: StoreCeiling) -> bool:
        self._ceilings[told.name] = _Ceiling(told.bytes_max, told.name, self._ports.clock.now() + _VALID_S)
        return True

    def ticked(self) -> None:
        ledger = self._ports.ledger
        now = self._ports.clock.now()
        if now < self._count_at or not ledger.serving():
            return
        stored = ledger.tables.kept.total_bytes()
        self._count_at = now + _REST_S * len(ledger.tables.kept.archives)
        self.peak = max(self.peak, stored)
        if now >= self._read_at and (stored > _SLACK_BYTES or self.refusal):
            former = self._own
            self._own = self._measure()
            self._read_at = now + _READING_S
            if now >= self._repeat_at or min(former, self._own) < stored + _NEAR_BYTES:
                self._repeat_at = now + _REPEAT_S
                self._queries.ask(StoreCeiling(ledger.owner.name, self._own), lambda _: None, is_limited=False)
        if self._ceilings:
            self._ceilings = {name: each for name, each in self._ceilings.items() if now < each.valid_until}
            self._decide(stored, min(self._ceilings.values(), default=None))

    def _measure(self) -> float:
        """Return this process's ceiling. It keeps the reserve for clients, and as much again for copying the store."""
        ledger = self._ports.ledger
        share = self._ports.limits.memory_reserved_percent / 100
        self._workers.update(each.name for each in ledger.tables.up if node_of(each.name) == node_of(ledger.owner.name))
        copies = max(1, len(self._workers))
        ceiling = math.inf
        for limit, free in self.read_memory() if share else ():
            spare = (free - limit * share - min(limit * share, self.peak * copies / 4)) / copies
            room = self.peak + _SLACK_BYTES + max(0, spare) / MEMORY_PER_STORED_BYTE
            least = limit / 20 / copies  # a smaller store is not what fills the memory
            ceiling = min(ceiling, max(least, room if spare > 0 else min(room, self._own)))
        return ceiling

    def _decide(self, stored: int, lowest: _Ceiling | None) -> None:
        if lowest is None or stored <= lowest.bytes_max:
            self.refusal = ""
            self._ports.counters.problems.clear("store_full")
            return
        message = (
            f"the stored events ({stored // MIB} MiB) fill the memory of node {node_of(lowest.name)}, so further ones "
            "are refused; delete some, give it more memory, or lower a history's limits on all nodes and publish to "
            "it. `limits.memory_reserved_percent: 0` turns this off"
        )
        if not self.refusal:
            self._ports.audit.record("store_full", {"message": message})
        self._ports.counters.problems.report("store_full", message)
        self.refusal = f"The event was not published: {message}."
