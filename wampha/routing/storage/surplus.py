"""Find the oldest events that a history with readers may drop (protocol rule 650).

Several nodes may propose the same deletion. So `Expire` also gets the time of the first event that must stay.
"""

from __future__ import annotations

from itertools import islice, takewhile
from typing import Final, NamedTuple

from wampha.routing.storage.large_events import extra_bytes
from wampha.routing.storage.readers import Hold, Readers
from wampha.routing.storage_settings.stores import Stores
from wampha.state.commands import ExtendedHistorySpec, HistorySpec
from wampha.state.history import DROPS_MAX, History
from wampha.state.stored_event import Order, weight

_SKEW_MS: Final = 1000  # the times of two nodes' events differ by less, unless a clock has gone back
_FREED_PART: Final = 10  # while memory is short, one deletion frees this part of a history


class Oldest(NamedTuple):
    """The arguments of `Expire`."""

    before_ms: int
    events: int
    is_repeatable: bool = True  # a second such deletion stops before the events that must stay


class Surplus(NamedTuple):
    """The next deletion in a history."""

    oldest: Oldest | None
    large_events: int  # a standalone node deletes these separately (protocol rule 545)
    is_full: bool  # the history needs room, but a reader that may refuse holds the events that would have to go

    @property
    def exists(self) -> bool:
        return self.oldest is not None or self.large_events > 0


def filled_bytes(stores: Stores, spec: HistorySpec, all_bytes: int, large_bytes: int) -> int:
    """Return the bytes that count against `bytes_max`. Large events have their own room (protocol rule 545)."""
    limited = all_bytes - extra_bytes(stores, spec, large_bytes)
    return max(limited, large_bytes) if stores.is_standalone else limited


def find_surplus(
    history: History, spec: HistorySpec, readers: Readers, stores: Stores, *, lacks_memory: bool
) -> Surplus:
    """With `lacks_memory`, only the readers that may refuse hold their events."""
    if not readers.may_refuse:  # each command then applies `bytes_max` itself
        return Surplus(_find_oldest(history, spec, readers, 0, lacks_memory=lacks_memory)[0], 0, is_full=False)
    excess_bytes = history.bytes - extra_bytes(stores, spec, history.large_bytes) - spec.bytes_max
    wanted_bytes = max(excess_bytes, history.bytes // _FREED_PART) if lacks_memory else excess_bytes
    oldest, is_unread = _find_oldest(history, spec, readers, wanted_bytes, lacks_memory=lacks_memory)
    is_full = excess_bytes >= 0 and oldest is None and is_unread
    if not stores.is_standalone or history.large_bytes < spec.bytes_max:
        return Surplus(oldest, 0, is_full)
    is_full |= readers.hold_of(history.large[0]) is Hold.LIMIT_AND_BYTES
    return Surplus(oldest, 0 if oldest else _count_large(history, spec, readers), is_full)


def _find_oldest(
    history: History, spec: HistorySpec, readers: Readers, excess_bytes: int, *, lacks_memory: bool
) -> tuple[Oldest | None, bool]:
    """Return the deletion, and True if a reader that may refuse holds the first event that stays."""
    excess_events = len(history.events) - spec.events_max
    hold = Hold.NONE
    times_ms = []  # of the surplus events, and then of the first one that stays
    for stored in islice(history.events, DROPS_MAX + 1):
        times_ms.append(stored.event.time_ms)
        hold = readers.hold_of(stored)
        exceeds_limit = excess_events > 0 and (lacks_memory or hold is Hold.NONE)
        if hold is Hold.LIMIT_AND_BYTES or not (exceeds_limit or excess_bytes > 0):
            break
        excess_events -= 1
        excess_bytes -= weight(stored.event)
    oldest = _deletion(times_ms[:-1], times_ms[-1]) if len(times_ms) > 1 else None
    return oldest, hold is Hold.LIMIT_AND_BYTES


def _deletion(times_ms: list[int], staying_ms: int) -> Oldest | None:
    if earlier := list(takewhile(lambda time_ms: time_ms < staying_ms, times_ms)):
        return Oldest(staying_ms, len(earlier))
    if times_ms[0] > staying_ms + _SKEW_MS:  # the clock has gone back, so no time separates the events
        return Oldest(max(times_ms) + 1, len(times_ms), is_repeatable=False)
    if len(times_ms) == DROPS_MAX:  # no search goes further; the rest is a margin for another node's deletion
        ahead = list(takewhile(lambda time_ms: time_ms >= staying_ms, times_ms[: DROPS_MAX // 2]))
        return Oldest(max(ahead) + 1, len(ahead), is_repeatable=False)
    return None


def _count_large(history: History, spec: HistorySpec, readers: Readers) -> int:
    """Return how many of the oldest large events exceed their room, and may go."""
    excess_bytes = history.large_bytes - spec.bytes_max
    count = 0
    for stored in islice(history.large, DROPS_MAX):
        if excess_bytes <= 0 or readers.hold_of(stored) is Hold.LIMIT_AND_BYTES:
            break
        excess_bytes -= weight(stored.event)
        count += 1
    return count


def before_limit(history: History, spec: ExtendedHistorySpec) -> Order:
    """Return the place before the events that a history would have kept without readers."""
    is_one_topic_full = spec.has_reserve and history.highest_topic_count() > spec.topic_events_max
    in_memory = history.events.before_newest(spec.topic_events_max if is_one_topic_full else spec.events_max)
    return max(in_memory, history.segments.last) if history.segments else in_memory
