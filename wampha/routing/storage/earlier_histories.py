"""Find the histories that have a reader's events from before its own history began (protocol rule 650).

An operator who widens a reader's pattern often needs a new history. The unread events are then still in the old one.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final

from wampha.names.patterns import overlap
from wampha.routing.storage.readers import Reader
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.routing.storage_settings.stores import RealmStores
from wampha.state.event_table import Archive
from wampha.state.stored_event import position_at


class EarlierHistories:
    """The beginnings of a realm's ordered and former histories, at one moment."""

    def __init__(self, archive: Archive, stores: RealmStores, since: Mapping[bytes, int]) -> None:
        """`since` is `Ordering.since`. It lacks a history until all nodes have declared that, as after a start."""
        self._began: Final[dict[Pattern, int]] = {}  # ordered history -> the position of its beginning, if known
        for spec, names in stores.ordered.items():
            if indexes := [since[name] for name in names if name in since]:
                self._began[spec.match, spec.topic] = position_at(min(indexes))
        former = [pattern for pattern in archive.event_histories() if stores.history_index.get(*pattern) is None]
        self._candidates: Final = [*former, *((spec.match, spec.topic) for spec in stores.ordered)]

    def of(self, reader: Reader, covering: Sequence[Pattern]) -> list[Pattern]:
        """Return the histories that are older than all that cover a reader, unless it has read up to those."""
        began = min((self._began.get(pattern, math.inf) for pattern in covering), default=math.inf)
        if reader.position >= began:
            return []
        older = (each for each in self._candidates if self._began.get(each, 0) < began and each not in covering)
        return [pattern for pattern in older if overlap(*pattern, reader.match, reader.uri)]
