"""Events that share a log entry leave a history exactly as they would one by one."""

from __future__ import annotations

import random
from itertools import chain, pairwise
from typing import Any

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from wampha.state import snapshot
from wampha.state.commands import ExtendedHistorySpec, HistorySpec, KeptEvent
from wampha.state.history import History
from wampha.state.losses import Losses
from wampha.state.sections.events import HistoriesPiece
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight
from wampha.state.tables import Tables


def contents(history: History) -> list[Any]:
    losses = history.losses and (list(history.losses.by_topic.values()), history.losses.floor, history.losses.newest)
    topics = {topic: (list(history.of_topic(topic)), history.count_of(topic)) for topic in history.topics}
    assert all(history.events.portions())
    keys = [history.events.publication_with(b"%d" % index) for index in range(30)]
    assert history.large_bytes == sum(weight(stored.event) for stored in history.large)
    names = history.matching_topics("prefix", "", 100)
    counts = history.events.size, history.bytes, history.large_bytes, history.dropped, history.topic_cuts
    return [list(history.events), counts, topics, names, keys, list(history.large), losses, history.gaps()]


def an_entry(chance: random.Random, index: int) -> list[StoredEvent]:
    """Return events on a few topics. Some are large, and some have a key that others may repeat."""
    topics, events = chance.sample("abcd", chance.randint(1, 3)), []
    for place in range(chance.randint(1, 25)):
        data = bytes(LARGE_BYTES if chance.random() < 0.01 else chance.randrange(500))
        event = KeptEvent(100 * index + place, chance.choice(topics), 0, 1, False, b"", b"", 0, 1, data)
        key = b"%d" % chance.randrange(30) if chance.random() < 0.4 else b""
        events.append(StoredEvent(index, place, event, key))
    return events


@pytest.mark.parametrize("seed", range(30))
def test_adding_events_together_equals_adding_each(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch, 2 + seed)
    chance, together, each = random.Random(seed), History(), History()
    if seed % 2:
        together.losses, each.losses = Losses(700), Losses(700)
    for index in range(30):
        if index % 10 == 0:
            limits = "prefix", "", chance.choice((1, 7, 60)), chance.choice((100, 5000, 10**6))
            spec = ExtendedHistorySpec(*limits, True, chance.choice((0, 3, 20))) if seed % 2 else HistorySpec(*limits)
        events = an_entry(chance, index)
        together.add_all(events, spec)
        for stored in events:
            each.add(stored, spec)
        assert contents(together) == contents(each)


def test_a_batch_applies_a_lowered_topic_limit() -> None:
    events = [StoredEvent(index, 0, KeptEvent(index, "a", 0, 1, False, b"", b"", 0, 1, b"")) for index in range(20)]
    history = History()
    history.add_all(events[:10], ExtendedHistorySpec("prefix", "", 100, 10**6, False, 10))
    history.add_all(events[10:], ExtendedHistorySpec("prefix", "", 100, 10**6, False, 3))
    assert list(history.events) == events[-3:]


@pytest.mark.parametrize("lowered", [{"events_max": 20}, {"bytes_max": 20 * 301}])
def test_a_batch_applies_a_much_lower_limit_in_steps(lowered: dict[str, int]) -> None:
    """All releases must drop the same number of events for each log entry."""
    spec = ExtendedHistorySpec("prefix", "", 10**6, 10**9)
    event = KeptEvent(1, "a", 0, 1, False, b"", b"", 0, 1, b"")
    history = History()
    history.add_all([StoredEvent(1, place, event) for place in range(3000)], spec)
    history.add_all([StoredEvent(2, place, event) for place in range(10)], msgspec.structs.replace(spec, **lowered))
    assert history.dropped == 2000 + 10 * 9


@pytest.mark.parametrize("seed", range(10))
def test_restoring_events_together_equals_restoring_each(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch, 2 + seed)
    chance = random.Random(seed)
    together = History()
    each = History()
    for index in range(20):
        events = an_entry(chance, index)
        together.load(events, (), None)
        for stored in events:
            each.restore(stored)
        assert contents(together) == contents(each)


@pytest.mark.parametrize("limit", [1, 7, 20, 400])
def test_each_piece_of_a_snapshot_takes_as_many_events_as_fit(limit: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    monkeypatch.setattr(snapshot, "_ROWS_MAX", limit)
    chance = random.Random(limit)
    histories = {f"{index:02}": an_entry(chance, index) for index in range(60)}
    tables = Tables()
    archive = tables.kept.in_realm("r")
    archive.history("exact", "03 is empty")
    for name, events in histories.items():
        archive.history("exact", name).load(events, (), None)
    decoded = [msgspec.msgpack.decode(piece[1:], type=HistoriesPiece) for piece in snapshot.encode(tables)[1:]]
    pieces = [[(row.topic, row.kept) for row in piece.rows] for piece in decoded]
    assert list(chain(*pieces)) == [(name, stored) for name, events in histories.items() for stored in events]
    rows = [[1 + weight(stored.event) // 4096 for _, stored in piece] for piece in pieces]
    assert all(sum(piece) <= limit or len(piece) == 1 for piece in rows)
    assert all(sum(piece) + following[0] > limit for piece, following in pairwise(rows))
