"""Find the oldest events that a history with readers may drop (protocol rule 650).

Several nodes may propose the same deletion. So `Expire` also gets the time of the first event that must stay.
"""

from __future__ import annotations

from itertools import islice, takewhile
from typing import Final, NamedTuple

from wampha.routing.storage.readers import Readers
from wampha.state.commands import ExtendedHistorySpec, HistorySpec
from wampha.state.history import DROPS_MAX, History
from wampha.state.stored_event import Order, weight

_SKEW_MS: Final = 1000  # the times of two nodes' events differ by less, unless a clock has gone back
_FREED_PART: Final = 10  # while memory is short, one deletion frees this part of a history


class Surplus(NamedTuple):
    """The arguments of `Expire`."""

    before_ms: int
    events: int
    is_repeatable: bool = True  # a second such deletion stops before the events that must stay


def filled_bytes(history: History) -> int:
    """Return the bytes that count against `bytes_max`. Large events have their own room (protocol rule 545)."""
    return max(history.bytes - history.large_bytes, history.large_bytes)


def find_surplus(history: History, spec: HistorySpec, readers: Readers, *, lacks_memory: bool) -> Surplus | None:
    """Return the next deletion. With `lacks_memory`, only the readers that may refuse hold their events."""
    excess_events = len(history.events) - spec.events_max
    excess_bytes = 0  # without such readers, each command applies `bytes_max` itself
    if readers.may_refuse:
        excess_bytes = filled_bytes(history) - spec.bytes_max
    if readers.may_refuse and lacks_memory:
        excess_bytes = max(excess_bytes, history.bytes // _FREED_PART)
    times_ms = []  # of the surplus events, and then of the first one that stays
    for stored in islice(history.events, DROPS_MAX + 1):
        times_ms.append(stored.event.time_ms)
        holders = readers.holders(stored)
        if any(reader.may_refuse for reader in holders):
            break
        exceeds_limit = excess_events > 0 and (lacks_memory or not holders)
        if not (exceeds_limit or excess_bytes > 0):
            break
        excess_events -= 1
        excess_bytes -= weight(stored.event)
    return _deletion(times_ms[:-1], times_ms[-1]) if len(times_ms) > 1 else None


def _deletion(times_ms: list[int], staying_ms: int) -> Surplus | None:
    if earlier := list(takewhile(lambda time_ms: time_ms < staying_ms, times_ms)):
        return Surplus(staying_ms, len(earlier))
    if times_ms[0] > staying_ms + _SKEW_MS:  # the clock has gone back, so no time separates the events
        return Surplus(max(times_ms) + 1, len(times_ms), is_repeatable=False)
    return None


def must_refuse(history: History, spec: HistorySpec, readers: Readers) -> bool:
    """Return True if the history is full, and a reader that may refuse keeps it from dropping its oldest event."""
    if filled_bytes(history) < spec.bytes_max:
        return False
    oldest_ms = history.events[0].event.time_ms
    for stored in islice(history.events, DROPS_MAX):
        if stored.event.time_ms > oldest_ms:
            return False
        if any(reader.may_refuse for reader in readers.holders(stored)):
            return True
    return False


def before_limit(history: History, spec: ExtendedHistorySpec) -> Order:
    """Return the place before the events that a history would have kept without readers."""
    is_one_topic_full = spec.has_reserve and history.highest_topic_count() > spec.topic_events_max
    return history.events.before_newest(spec.topic_events_max if is_one_topic_full else spec.events_max)
