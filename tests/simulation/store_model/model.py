"""Predict from the manual's rules which events each store must have, and which ones it may refuse.

The model shares no code with the router. A client cannot know what exactly an event counts towards a limit. So the
model assumes the most (`Event.weight_max`), and accepts either outcome just below a limit.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

KIB: Final = 1024
MIB: Final = 1024 * KIB
LARGE_BYTES: Final = 64 * KIB  # histories and retained events have a second budget for larger events
OVERHEAD_MIN: Final = 300  # bytes that an event counts beside its payload
OVERHEAD_MAX: Final = 450  # with the topics and options of these runs
_FEW_EVENTS: Final = 4  # in a cluster, so many of a history's largest events displace no small one


class Event(NamedTuple):
    """A publication. Each attempt to publish it has the same number."""

    number: int
    area: str  # the first part of its topic, which decides its stores
    topic: str
    size: int  # of the payload
    retain: bool
    protocol: str

    @property
    def payload(self) -> str:
        return f"n{self.number}:".ljust(self.size, "x")

    @property
    def weight_max(self) -> int:
        return self.size + OVERHEAD_MAX

    def may_be_small(self) -> bool:
        return self.size + OVERHEAD_MIN <= LARGE_BYTES

    def may_be_large(self) -> bool:
        return self.weight_max > LARGE_BYTES

    def may_share_budget(self, other: Event) -> bool:
        return (self.may_be_small() and other.may_be_small()) or (self.may_be_large() and other.may_be_large())


@dataclass
class History:
    """A history. Its defaults are those of the manual."""

    ordered: bool
    limit: int = 1000
    bytes_max: int = 32 * MIB
    event_bytes_max: int | None = None
    events: list[Event] = field(default_factory=list)  # all that were acknowledged, oldest first

    def may_refuse(self, event: Event, size_max: int) -> bool:
        if self._only_delivers(event.size + OVERHEAD_MIN):
            return False
        weight_max = min(self.bytes_max, self.event_bytes_max or self.bytes_max)
        return event.size > size_max or event.weight_max > weight_max

    def add(self, event: Event) -> None:
        if not self._only_delivers(event.size + OVERHEAD_MIN):
            self.events.append(event)

    def required(self, size_max: int, *, is_cluster: bool) -> list[Event]:
        """Return the events that no newer ones can have displaced."""
        large_room = math.inf  # large events up to this total displace no small one
        if is_cluster:
            large_room = max(self.bytes_max, _FEW_EVENTS * min(self.bytes_max, size_max))
        return [each for place, each in enumerate(self.events) if self._must_keep(self.events[place:], large_room)]

    def _must_keep(self, events: list[Event], large_room: float) -> bool:
        """Return True if the history must have the first event, after it has got the others."""
        first = events[0]
        if self._only_delivers(first.weight_max) or len(events) > self.limit:
            return False
        small = list(filter(Event.may_be_small, events))
        large = list(filter(Event.may_be_large, events))
        if first.may_be_large() and _may_overflow(large, self.bytes_max):
            return False
        return not _may_overflow(small, self.bytes_max) and not _may_overflow(large, large_room)

    def _only_delivers(self, weight: int) -> bool:
        return not self.ordered and self.event_bytes_max is not None and weight > self.event_bytes_max


@dataclass
class Inbox:
    """The queue of an offline durable session, or of a shared subscription whose member is offline."""

    bytes_max: int
    events: list[Event] = field(default_factory=list)  # those acknowledged since it was last read

    def may_refuse(self, event: Event, size_max: int) -> bool:
        return event.size > size_max or event.weight_max > self.bytes_max

    def required(self) -> list[Event]:
        """Return the events that no newer ones can have displaced."""
        return [
            each for place, each in enumerate(self.events) if not _may_overflow(self.events[place:], self.bytes_max)
        ]


@dataclass
class JobQueue:
    """A job queue without a worker. It drops nothing."""

    bytes_max: int = 64 * MIB
    events: list[Event] = field(default_factory=list)

    def may_refuse(self, event: Event, size_max: int, rivals: Sequence[Event]) -> bool:
        """`rivals` were acknowledged at the same time, and may have taken the room first."""
        jobs = [*self.events, *(each for each in rivals if each.area == event.area), event]
        return event.size > size_max or _weight_max(jobs) > self.bytes_max


@dataclass
class Retained:
    """A realm's retained events. It drops only the one that a newer event of the topic replaces."""

    topics_max: int
    bytes_max: int
    events: dict[str, Event] = field(default_factory=dict)  # topic -> its last acknowledged event with `retain`

    def may_refuse(self, event: Event, size_max: int, rivals: Sequence[Event]) -> bool:
        """`rivals` were acknowledged at the same time, and may have taken the room first."""
        others = [each for each in self.events.values() if each.topic != event.topic]
        racing = [each for each in rivals if each.retain and each.topic != event.topic]
        if event.topic not in self.events and len({each.topic for each in others + racing}) >= self.topics_max:
            return True
        counted = [event, *filter(event.may_share_budget, others), *racing]  # a race ignores the budgets (rule 545)
        return event.size > size_max or _weight_max(counted) > self.bytes_max


@dataclass
class Area:
    """The stores of the topics with one prefix."""

    histories: list[History] = field(default_factory=list)
    jobs: JobQueue | None = None
    inboxes: dict[str, Inbox] = field(default_factory=dict)  # "durable" or "group" -> that queue

    def may_refuse(self, event: Event, size_max: int, rivals: Sequence[Event]) -> bool:
        if self.jobs is not None and self.jobs.may_refuse(event, size_max, rivals):
            return True
        return any(store.may_refuse(event, size_max) for store in (*self.histories, *self.inboxes.values()))

    def add(self, event: Event) -> None:
        for history in self.histories:
            history.add(event)
        for inbox in self.inboxes.values():
            inbox.events.append(event)
        if self.jobs is not None:
            self.jobs.events.append(event)


def _may_overflow(events: list[Event], bytes_max: float) -> bool:
    """Return True if a store may have to drop one of these events. It must keep a single one that it has accepted."""
    return len(events) > 1 and _weight_max(events) > bytes_max


def _weight_max(events: list[Event]) -> int:
    return sum(event.weight_max for event in events)
