"""Let a full job queue, and a realm's full store of retained events, refuse their large users first (rule 620).

The publisher's node decides alone, and writes the result into the log entry. So the tables count no user.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec.structs import replace

from wampha.base.reserves import is_small, with_reserve
from wampha.names.uplinks import UPLINKS
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.storage.store_conditions import NEARLY_FULL
from wampha.routing.storage.store_users import RETAINED, Publisher, StoreId, StoreUsageByUser
from wampha.state.apply_jobs import queue_bytes
from wampha.state.commands import JOBS, HistorySpec, KeptEvent
from wampha.state.event_table import Archive
from wampha.state.stored_event import weight

_ESTIMATE_S: Final = 10.0  # between two estimates of a store's users


class StoreReserves(Part):
    """Decides which of this node's publications may use the reserve of a store, in all realms."""

    def __init__(self, ports: Ports, users: StoreUsageByUser) -> None:
        self._bytes_by_user: Final[dict[StoreId, Counter[Publisher]]] = {}  # nearly full store -> its users' bytes
        self._users: Final = users
        self._clock: Final = ports.clock
        self._limits: Final = ports.stores.limits
        self._forget_at = 0.0

    def limits_for(
        self, realm: str, archive: Archive, job: KeptEvent, specs: tuple[HistorySpec, ...]
    ) -> tuple[HistorySpec, ...]:
        """Return a job's `specs`, with a higher limit for each queue whose reserve the job may use."""
        limits = []
        for spec in specs:
            is_nearly_full = spec.match == JOBS and queue_bytes(archive, spec.topic) > NEARLY_FULL * spec.bytes_max
            if is_nearly_full and self._take_share(StoreId(realm, JOBS, name=spec.topic), job, spec.bytes_max):
                limits.append(replace(spec, bytes_max=with_reserve(spec.bytes_max)))
            else:
                limits.append(spec)
        return tuple(limits)

    def may_retain(self, realm: str, event: KeptEvent) -> bool:
        """Return True if an event may use the reserve of its realm's retained events."""
        if event.topic.startswith(UPLINKS):  # a site with many last values must still be able to write its marks
            return True
        bytes_max = self._limits.retained_bytes_max
        topic_bytes = bytes_max // self._limits.retained_topics_max  # so that many tiny events make a large user too
        return self._take_share(StoreId(realm, RETAINED), event, bytes_max, least_bytes=topic_bytes)

    def _take_share(self, store: StoreId, event: KeptEvent, bytes_max: int, least_bytes: int = 0) -> bool:
        """Count an event for its user and return True, if that user stays small."""
        if store not in self._bytes_by_user:
            self._bytes_by_user[store] = self._users.bytes_by_publisher(store, least_bytes)
        users = self._bytes_by_user[store]
        user = self._users.publisher_of(store.realm, event)
        size = users[user] + max(weight(event), least_bytes)
        if not is_small(size, bytes_max):
            return False
        users[user] = size
        return True

    def ticked(self) -> None:
        if self._bytes_by_user and self._clock.now() >= self._forget_at:
            self._bytes_by_user.clear()
            self._forget_at = self._clock.now() + _ESTIMATE_S
