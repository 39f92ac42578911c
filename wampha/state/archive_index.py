"""Lists the realms by what their archives hold, so that periodic work visits no idle realm. Snapshots omit all this."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import Final, NamedTuple

import msgspec


class EmptyHistory(NamedTuple):
    """An ordered history that has only its `Losses`."""

    newest_loss: int
    realm: str
    pattern: tuple[str, str]


class Summary(msgspec.Struct, frozen=True, gc=False):
    """The content of one archive."""

    size: int = 0  # in bytes
    has_data: bool = False  # events or jobs; losses and the keys of finished jobs are only bookkeeping
    kinds: tuple[str, ...] = ()  # the match policies of the histories that have events, and a mark for segments
    empty: tuple[EmptyHistory, ...] = ()
    saved_bytes: int = 0  # by packing


_NOTHING: Final = Summary()


class DueRealms:
    """The realms that one periodic task must visit. A realm is due after each change, until the task postpones it."""

    def __init__(self, version: int) -> None:
        self._due: Final[dict[str, None]] = {}
        self._postponed: Final[dict[str, float]] = {}  # realm -> the time of its next visit, by the task's clock
        self._next_at = math.inf  # no postponed realm is due earlier
        self.version: Final = version

    def due(self, now: float) -> list[str]:
        if now >= self._next_at:
            for realm in [realm for realm, at in self._postponed.items() if at <= now]:
                self.add(realm)
            self._next_at = min(self._postponed.values(), default=math.inf)
        return list(self._due) if self._due else []  # iterating also scans the slots of deleted keys

    def postpone(self, realm: str, until: float = math.inf) -> None:
        """Skip a realm until it changes, or until that time. Call this in the same step that has examined the realm."""
        if realm not in self._due:
            return
        del self._due[realm]
        if until < math.inf:
            self._postponed[realm] = until
            self._next_at = min(self._next_at, until)

    def add(self, realm: str) -> None:
        self._postponed.pop(realm, None)
        self._due[realm] = None

    def remove(self, realm: str) -> None:
        self._postponed.pop(realm, None)
        self._due.pop(realm, None)


class ArchiveIndex:
    """The summaries of all archives. Always get it from `EventTable.index`, which updates it first."""

    def __init__(self) -> None:
        self._summaries: Final[dict[str, Summary]] = {}  # by realm
        self._agendas: Final[dict[type, DueRealms]] = {}  # by the task's class
        self.with_data: Final[dict[str, None]] = {}  # realms
        self.with_kind: Final = defaultdict[str, set[str]](set)  # match policy of a history with events -> realms
        self.empty_histories: Final[dict[EmptyHistory, None]] = {}
        self.bytes = 0
        self.saved_bytes = 0

    def agenda(self, task: type, version: int = 0) -> DueRealms:
        """Return a task's agenda. All realms are due in new tables, and with a new `version` of the task's settings."""
        agenda = self._agendas.get(task)
        if agenda is None or agenda.version != version:
            agenda = self._agendas[task] = DueRealms(version)
            for realm in self._summaries:
                agenda.add(realm)
        return agenda

    def update(self, realm: str, summary: Summary) -> None:
        self._replace(realm, self._summaries.get(realm, _NOTHING), summary)
        self._summaries[realm] = summary
        for agenda in self._agendas.values():
            agenda.add(realm)

    def remove(self, realm: str) -> None:
        self._replace(realm, self._summaries.pop(realm, _NOTHING), _NOTHING)
        for agenda in self._agendas.values():
            agenda.remove(realm)

    def _replace(self, realm: str, former: Summary, summary: Summary) -> None:
        self.bytes += summary.size - former.size
        self.saved_bytes += summary.saved_bytes - former.saved_bytes
        if summary.has_data:
            self.with_data[realm] = None
        else:
            self.with_data.pop(realm, None)
        if summary.kinds != former.kinds:
            for kind in former.kinds:
                self.with_kind[kind].discard(realm)
            for kind in summary.kinds:
                self.with_kind[kind].add(realm)
        if summary.empty != former.empty:
            for history in former.empty:
                del self.empty_histories[history]
            self.empty_histories.update(dict.fromkeys(summary.empty))
