"""The exact boundaries at which a history's settings delete events."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from wampha.routing.storage import history_limits
from wampha.routing.storage.history_limits import NEVER, AgeLimits, count_deletions, cutoff_ms
from wampha.state.commands import ExtendedHistorySpec, HistorySpec, KeptEvent
from wampha.state.event_table import Archive
from wampha.state.history import History
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight

NOW_MS = 10_000
TIME: Any = SimpleNamespace(now_ms=lambda _age_s: NOW_MS)


def keeping(
    prefix: str = "a", *, since_ms: int = 0, count: int = 100, size: int = 10**9, **more: int
) -> ExtendedHistorySpec:
    """Return the settings of a history that keeps the events published at `since_ms` or later."""
    return ExtendedHistorySpec("prefix", prefix, count, size, age_ms=NOW_MS - since_ms, **more)


def event(time_ms: int = 0, topic: str = "a", size: int = 1) -> KeptEvent:
    return KeptEvent(1, topic, time_ms, 1, False, b"", b"", 1, 1, bytes(size))


def history_of(*events: KeptEvent) -> History:
    history = History()
    for index, each in enumerate(events):
        history.restore(StoredEvent(index + 1, 0, each))
    return history


def deletions(settings: ExtendedHistorySpec, *events: KeptEvent, is_standalone: bool = True) -> int:
    archive = Archive()
    archive.histories["prefix", "a"] = history_of(*events)
    index = SimpleNamespace(get=lambda *_: settings)
    in_effect = SimpleNamespace(history_index=index, replacing=lambda _: (), disk_limits={})
    stores: Any = SimpleNamespace(of=lambda _: in_effect, is_standalone=is_standalone, event_bytes_max=10**6)
    return sum(count_deletions(archive, stores, "realm1", TIME))


def test_a_history_without_extended_settings_has_no_cutoff() -> None:
    assert cutoff_ms(HistorySpec("prefix", "a", 100, 10**6), TIME) == NEVER


def test_the_clock_is_asked_with_the_age_in_seconds() -> None:
    asked = []
    time: Any = SimpleNamespace(now_ms=lambda age_s: asked.append(age_s) or NOW_MS)
    assert cutoff_ms(keeping(since_ms=7000), time) == 7000
    assert asked == [3]


def test_an_event_of_exactly_the_maximum_age_stays() -> None:
    ages = AgeLimits([[keeping(since_ms=100)]], TIME)
    assert [ages.is_overdue(each) for each in history_of(event(99), event(100)).events] == [True, False]
    assert deletions(keeping(since_ms=100), event(99), event(100)) == 1


def test_the_cutoff_of_a_former_history_spares_an_event_that_arrives_later() -> None:
    assert AgeLimits([[keeping(since_ms=100)]], TIME).deletion_cutoff_ms(history_of(event(98), event(99))) == 100


def test_an_overdue_event_of_any_history_shows_that_the_expiry_is_blocked() -> None:
    former = history_of(event(50, "uncovered"), event(60, "b"))
    assert AgeLimits([[keeping("a", since_ms=10), keeping("b", since_ms=61)]], TIME).is_blocked(former)
    assert not AgeLimits([[keeping("a", since_ms=10), keeping("b", since_ms=60)]], TIME).is_blocked(former)


@pytest.mark.parametrize(("first_ms", "is_blocked"), [(99, True), (100, False)])
def test_among_many_topics_one_is_assumed_to_be_overdue(
    monkeypatch: pytest.MonkeyPatch, first_ms: int, is_blocked: bool
) -> None:
    monkeypatch.setattr(history_limits, "_SAMPLED_TOPICS", 2)
    former = history_of(event(first_ms, "uncovered"), *(event(200, f"a.{number}") for number in range(4)))
    assert AgeLimits([[keeping(since_ms=100)]], TIME).is_blocked(former) is is_blocked


@pytest.mark.parametrize(("count", "deleted"), [(3, 0), (2, 1), (1, 2)])
@pytest.mark.parametrize("topic_events_max", [0, 9])
def test_a_history_may_be_full_to_its_last_event_and_byte(count: int, deleted: int, topic_events_max: int) -> None:
    events = [event()] * 3
    size = count * weight(event())
    assert deletions(keeping(count=count, topic_events_max=topic_events_max), *events) == deleted
    assert deletions(keeping(size=size, topic_events_max=topic_events_max), *events) == deleted
    assert deletions(keeping(size=size - 1, topic_events_max=topic_events_max), *events) == deleted + 1


@pytest.mark.parametrize(("excess", "deleted"), [(0, 1), (1, 0)])
def test_only_a_large_event_has_its_own_budget(excess: int, deleted: int) -> None:
    large = event(size=LARGE_BYTES - weight(event(size=0)) + excess)
    assert deletions(keeping(size=weight(large)), event(), large) == deleted


@pytest.mark.parametrize(("count", "alone", "in_cluster"), [(1, 0, 0), (4, 3, 0), (5, 4, 1), (6, 5, 2)])
def test_large_events_beyond_their_room_take_the_oldest_small_one_only_in_a_cluster(
    count: int, alone: int, in_cluster: int
) -> None:
    large = event(size=100_000)
    events = (event(), *[large] * count)
    assert deletions(keeping(size=weight(large)), *events) == alone
    assert deletions(keeping(size=weight(large)), *events, is_standalone=False) == in_cluster


@pytest.mark.parametrize(("limit", "deleted"), [(1, 2), (2, 1), (3, 0)])
def test_each_topic_keeps_its_own_number_of_events(limit: int, deleted: int) -> None:
    assert deletions(keeping(topic_events_max=limit), event(), event(), event(topic="a.other"), event()) == deleted
