"""Derive a realm's readers from its uplinks (protocol rule 650).

Each `stored` pattern that sends from this site retains a *receipt* here (`extensions/uplinks/child/marks.py`). An
export in a file of this site is a reader even before that. Only such an export may refuse publishers, so that no other
site can stop a hub.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Annotated, Final, Literal

import msgspec

from wampha.messages.model import Publish
from wampha.messages.payload import Payload, Untranscodable
from wampha.names.uplinks import UPLINKS, is_receipt
from wampha.names.uri import ID_MAX, PREFIX
from wampha.routing.storage.readers import Reader
from wampha.routing.storage.retention import payload_of
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.state.event_table import Archive
from wampha.state.retained_table import RetainedTable
from wampha.state.stored_event import POSITION_MIN, StoredEvent

RECEIPTS_MAX: Final = 2000  # of one site: twice its patterns; further ones hold nothing, so that no site slows the hub
RECEIPT_BYTES_MAX: Final = 16 << 10  # far above any pattern; a larger receipt holds nothing

_Position = Annotated[int, msgspec.Meta(ge=POSITION_MIN - 1, le=ID_MAX)]


class _Place(msgspec.Struct):
    position: _Position


class _Receipt(msgspec.Struct):
    """The fields of a receipt that the router needs."""

    match: Literal["exact", "prefix", "wildcard"]
    uri: str
    taken: _Place
    read: _Position | None = None  # release 0.16.0 omits it
    holds: bool = True


def reader_of(topic: str, payload: Payload) -> Reader | None:
    """Return the reader of a receipt, or None if that holds no events or is unreadable."""
    if len(payload.data) > RECEIPT_BYTES_MAX:
        return None
    try:
        receipt = msgspec.convert(payload.kwargs(), _Receipt)
    except Untranscodable, msgspec.ValidationError:
        return None
    if not receipt.holds:
        return None
    position = receipt.taken.position if receipt.read is None else receipt.read
    return Reader(site_of(topic), receipt.match, receipt.uri, position, may_refuse=False)


def replaces_receipt(archive: Archive | None, publish: Publish) -> bool:
    """Return True if a publication updates a receipt, which needs no further memory."""
    is_small_receipt = is_receipt(publish.topic) and len(publish.payload.data) <= RECEIPT_BYTES_MAX
    return is_small_receipt and archive is not None and bool(archive.retained.of(publish.topic))


def site_of(topic: str) -> str:
    """Return the uplink's name in one of its topics."""
    return topic.removeprefix(UPLINKS).partition(".")[0]


class Receipts:
    """The receipts of one realm. It decodes each only once."""

    def __init__(self, retained: RetainedTable) -> None:
        self._decoded: Final[dict[str, tuple[StoredEvent | None, Reader | None]]] = {}  # by topic
        self._counts: Final = Counter[str]()  # site -> its entries in `_decoded`
        self.search(retained)

    def search(self, retained: RetainedTable) -> None:
        """Find all receipts. Afterwards, pass the topic of each new event to `add`."""
        for stored in retained.view(PREFIX, UPLINKS):
            self.add(stored.event.topic)

    def add(self, topic: str) -> bool:
        """Note the topic of a stored event. Return True if it is that of a new receipt."""
        is_new = topic not in self._decoded and is_receipt(topic) and self._counts[site_of(topic)] < RECEIPTS_MAX
        if is_new:
            self._counts[site_of(topic)] += 1
            self._decoded[topic] = (None, None)
        return is_new

    def readers(self, retained: RetainedTable, exports: Mapping[str, Pattern]) -> dict[str, Reader]:
        """Return the readers by the topics of their receipts. `exports` has the same keys."""
        readers = {}
        for topic in list(self._decoded):
            if reader := self._current(retained, topic):
                readers[topic] = reader
        for topic, (match, uri) in exports.items():
            position = readers[topic].position if topic in readers else POSITION_MIN
            readers[topic] = Reader(site_of(topic), match, uri, position, may_refuse=True)
        return readers

    def _current(self, retained: RetainedTable, topic: str) -> Reader | None:
        events = retained.of(topic)
        if not events:
            del self._decoded[topic]
            self._counts[site_of(topic)] -= 1
            return None
        stored, reader = self._decoded[topic]
        if stored is not events[-1]:
            reader = reader_of(topic, payload_of(events[-1].event))
            self._decoded[topic] = (events[-1], reader)
        return reader
