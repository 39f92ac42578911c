"""Let a full job queue refuse its large users first (protocol rule 321).

The log entry of a job carries its queue's limit. So the publisher's node decides alone, and the tables count no user.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec.structs import replace

from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.storage.store_users import NEARLY_FULL, Publisher, StoreId, StoreUsageByUser
from wampha.state.apply_jobs import queue_bytes
from wampha.state.commands import JOBS, HistorySpec, KeptEvent
from wampha.state.event_table import Archive
from wampha.state.stored_event import weight

_RESERVE: Final = 0.1  # of `bytes_max`, and beyond it, so that a sole publisher still gets the whole limit
_SMALL_SHARE: Final = 0.01  # of `bytes_max`; a user whose jobs take no more may use the reserve
_ESTIMATE_S: Final = 10.0  # between two estimates of a queue's users


class JobReserves(Part):
    """Decides which of this node's publications may use the reserve of a job queue, in all realms."""

    def __init__(self, ports: Ports, users: StoreUsageByUser) -> None:
        self._bytes_by_user: Final[dict[StoreId, Counter[Publisher]]] = {}  # nearly full queue -> its users' bytes
        self._users: Final = users
        self._clock: Final = ports.clock
        self._forget_at = 0.0

    def limits_for(
        self, realm: str, archive: Archive, job: KeptEvent, specs: tuple[HistorySpec, ...]
    ) -> tuple[HistorySpec, ...]:
        """Return a job's `specs`, with a higher limit for each queue whose reserve the job may use."""
        limits = []
        for spec in specs:
            is_nearly_full = spec.match == JOBS and queue_bytes(archive, spec.topic) > NEARLY_FULL * spec.bytes_max
            if is_nearly_full and self._take_share(realm, job, spec):
                limits.append(replace(spec, bytes_max=spec.bytes_max + int(_RESERVE * spec.bytes_max)))
            else:
                limits.append(spec)
        return tuple(limits)

    def _take_share(self, realm: str, job: KeptEvent, spec: HistorySpec) -> bool:
        """Count a job for its user and return True, if that user stays small."""
        queue = StoreId(realm, JOBS, name=spec.topic)
        if queue not in self._bytes_by_user:
            self._bytes_by_user[queue] = self._users.bytes_by_publisher(queue)
        users = self._bytes_by_user[queue]
        user = self._users.publisher_of(realm, job)
        size = users[user] + weight(job)
        if size > _SMALL_SHARE * spec.bytes_max:
            return False
        users[user] = size
        return True

    def ticked(self) -> None:
        if self._bytes_by_user and self._clock.now() >= self._forget_at:
            self._bytes_by_user.clear()
            self._forget_at = self._clock.now() + _ESTIMATE_S
