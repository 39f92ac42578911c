"""Defines the requests that change an inbox. They travel in the batches of stored events (`InboxStoreBatch`).

The fields that are marked as *extended* keep their defaults until the log has `ExtendInboxes` (protocol rule 237).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

QUEUE_BYTES_MAX: Final = 64 << 20  # of the events in one queue, unless it is extended
EXTENDED_BYTES_MAX: Final = 256 << 20  # the queue's serials must fit into one piece of a snapshot
_SERIALS_MAX: Final = 4096  # per request, so that it fits into a log entry

UserRow = tuple[str, str, str, bool]  # the fields of `auth.users.User`


class Filter(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A subscription of an inbox. An inbox has at most one with the same `pattern` and `group`."""

    pattern: str  # see `names/filters.py`
    group: str = ""  # the inboxes with the same pattern and group share its events
    data: bytes = b""  # for the holder
    queues: bool = True  # False: without a group, it is only stored for the holder


class InboxLimits(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A realm's limits. Requests carry them, so that all nodes apply the same ones."""

    inboxes_max: int
    inbox_bytes_max: int  # for the events of one inbox
    bytes_max: int  # for all events, inboxes and filters
    is_extended: bool = False  # extended: `inbox_bytes_max` applies above `QUEUE_BYTES_MAX` too

    @property
    def queue_bytes_max(self) -> int:
        return min(self.inbox_bytes_max, EXTENDED_BYTES_MAX if self.is_extended else QUEUE_BYTES_MAX)


class InboxRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A change to an inbox. It has no effect unless `holder` is the session that opened the inbox last."""

    realm: str
    name: str
    holder: int  # 0 for an inbox that does not exist


class Open(InboxRequest, frozen=True, gc=False, tag=7):
    """Makes `session` the holder. It creates the inbox if the realm has room, and with `clean` empties it."""

    session: int
    user: UserRow
    expiry_s: int
    clean: bool
    limits: InboxLimits


class Listen(InboxRequest, frozen=True, gc=False, tag=8):
    """Removes filters, and adds or replaces those that have room. A group's filter also gives the holder a seat."""

    added: tuple[Filter, ...]
    removed: tuple[Filter, ...] = ()
    seat_size: int = 0  # in events


class Save(InboxRequest, frozen=True, gc=False, tag=9):
    """Frees the events up to the serial `cursor`, stores the holder's state, and removes the receipts `released`.

    The sweep reads the start of `state`; see `expiring.py` and `missed.py` in `routing/inboxes`.
    """

    cursor: int
    state: bytes
    released: tuple[int, ...] = ()


class Finish(InboxRequest, frozen=True, gc=False, tag=12):
    """Frees these events in the holder's seat in a group."""

    shared: Filter
    serials: tuple[int, ...]


class Close(InboxRequest, frozen=True, gc=False, tag=10):
    """Returns the events of the holder's seats to their groups, and starts the expiry. An expiry of 0 deletes."""

    time_ms: int  # the cluster's time at the proposer
    expiry_s: int | None = None  # None keeps the one from `Open`


class Trim(InboxRequest, frozen=True, gc=False, tag=11):
    """Drops the oldest events of an inbox, group or seat until it has at most `bytes_max`."""

    bytes_max: int
    serials: tuple[int, ...] = ()  # extended: it removes these events instead
    cause: str = ""  # extended: for counting them; empty if the holder has finished them


AnyInboxRequest = Open | Listen | Save | Finish | Close | Trim


def removals(realm: str, name: str, serials: Sequence[int], cause: str) -> Iterator[Trim]:
    """Yield the extended requests that remove these events from an inbox, group or seat."""
    for first in range(0, len(serials), _SERIALS_MAX):
        yield Trim(realm, name, 0, 1 << 62, tuple(serials[first : first + _SERIALS_MAX]), cause)
