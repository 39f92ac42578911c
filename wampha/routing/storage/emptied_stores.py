"""Remember the stores that have become empty. Their metrics continue, and the journals may still have their events."""

from __future__ import annotations

from collections import Counter
from typing import Final

from wampha.names.patterns import PatternIndex
from wampha.routing.ports import Ports
from wampha.routing.storage_settings.store_settings import Pattern


class EmptiedStores:
    """The realms and histories that this process has seen lose their data. A template's realms share one record."""

    def __init__(self, ports: Ports) -> None:
        self.dropped: Final[dict[str, Counter[Pattern]]] = {}  # realm or template -> history -> `History.dropped`
        self._templates: Final = PatternIndex[str]()  # the names of the templates among them, including removed ones
        self._ports: Final = ports

    def update(self) -> None:
        """Move the tables' records to this object."""
        emptied = self._ports.ledger.tables.kept.emptied
        for realm, dropped in emptied.items():
            self.dropped.setdefault(self._note_section(realm), Counter()).update(dropped)
        emptied.clear()

    def has(self, realm: str) -> bool:
        """Return True if the realm, or another one of its template, has lost data."""
        return bool(self._records_of(realm))

    def histories_of(self, realm: str) -> set[Pattern]:
        return {pattern for record in self._records_of(realm) for pattern in record}

    def _records_of(self, realm: str) -> list[Counter[Pattern]]:
        self.update()
        return [self.dropped[name] for name in (realm, *self._templates.matching(realm)) if name in self.dropped]

    def _note_section(self, realm: str) -> str:
        """Return the name of the realm's record, and remember the pattern if that is a template."""
        stores = self._ports.stores
        sections = (file.section_of(realm) for file in (stores.own, *stores.files))
        section = next(filter(None, sections), None)
        if section is None or section.pattern is None:
            return realm
        if self._templates.get(*section.pattern) is None:
            self._templates.add(*section.pattern, section.name)
        return section.name
