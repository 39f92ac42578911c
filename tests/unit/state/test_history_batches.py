"""Events that share a log entry leave a history exactly as they would one by one."""

from __future__ import annotations

import random
from itertools import chain, pairwise
from typing import Any

import pytest

from wampha.state import sorted_events
from wampha.state.commands import ExtendedHistorySpec, HistorySpec, KeptEvent
from wampha.state.history import History
from wampha.state.losses import Losses
from wampha.state.sections.events import HistorySection
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight


def contents(history: History) -> list[Any]:
    losses = history.losses and (list(history.losses.by_topic.values()), history.losses.floor, history.losses.newest)
    topics = {topic: (list(events), len(events)) for topic, events in history.topics.items()}
    assert all(all(getattr(events, "parts", [events])) for events in (history.events, *history.topics.values()))
    names = history.matching_topics("prefix", "", 100)
    counts = history.events.size, history.bytes, history.large_bytes
    return [list(history.events), counts, topics, names, history.keys, list(history.large), losses]


def an_entry(chance: random.Random, index: int) -> list[StoredEvent]:
    """Return events on a few topics. Some are large, and the first may have a key."""
    topics, events = chance.sample("abcd", chance.randint(1, 3)), []
    for place in range(chance.randint(1, 25)):
        data = bytes(LARGE_BYTES if chance.random() < 0.01 else chance.randrange(500))
        event = KeptEvent(100 * index + place, chance.choice(topics), 0, 1, False, b"", b"", 0, 1, data)
        events.append(StoredEvent(index, place, event, b"%d" % index if not place and chance.random() < 0.2 else b""))
    return events


@pytest.mark.parametrize("seed", range(30))
def test_adding_events_together_equals_adding_each(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_events, "_PART_MAX", 10)
    monkeypatch.setattr("wampha.state.history._TUPLE_EVENTS", 2 + seed)
    chance, together, each = random.Random(seed), History(), History()
    if seed % 2:
        together.losses, each.losses = Losses(700), Losses(700)
    for index in range(30):
        if index % 10 == 0:
            limits = "prefix", "", chance.choice((1, 7, 60)), chance.choice((100, 5000, 10**6))
            spec = ExtendedHistorySpec(*limits, True, chance.choice((0, 0, 3))) if seed % 2 else HistorySpec(*limits)
        events = an_entry(chance, index)
        together.add_all(events, spec)
        for stored in events:
            each.add(stored, spec)
        assert contents(together) == contents(each)


def test_snapshots_share_a_copy_of_the_events_only_while_the_history_is_unchanged() -> None:
    chance, history, spec = random.Random(1), History(), HistorySpec("prefix", "", 20, 10**9)
    for index in range(40):  # once the history is full, its size stays the same
        history.add_all(an_entry(chance, index), spec)
        copy = history.copy_events()
        assert copy == list(history.events)
        assert history.copy_events() is copy
        if index % 3 == 0:
            history.drop(chance.choice(copy))
            assert history.copy_events() == list(history.events)


@pytest.mark.parametrize("seed", range(10))
def test_restoring_events_together_equals_restoring_each(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_events, "_PART_MAX", 10)
    monkeypatch.setattr("wampha.state.history._TUPLE_EVENTS", 2 + 5 * seed)
    chance = random.Random(seed)
    together = History()
    each = History()
    for index in range(20):
        events = an_entry(chance, index)
        together.restore_all(events)
        for stored in events:
            each.restore(stored)
        assert contents(together) == contents(each)


@pytest.mark.parametrize("limit", [1, 7, 20, 400])
def test_each_piece_of_a_snapshot_takes_as_many_events_as_fit(limit: int) -> None:
    chance = random.Random(limit)
    histories = [(("r", "exact", str(index)), an_entry(chance, index)) for index in range(60)]
    histories.insert(3, (("r", "exact", "empty"), []))
    parts = HistorySection().parts(histories, limit)
    pieces = [[(name, stored) for name, events in part for stored in events] for part in parts]
    assert list(chain(*pieces)) == [(name, stored) for name, events in histories for stored in events]
    rows = [[1 + weight(stored.event) // 4096 for _, stored in piece] for piece in pieces]
    assert all(sum(piece) <= limit or len(piece) == 1 for piece in rows)
    assert all(sum(piece) + following[0] > limit for piece, following in pairwise(rows))
