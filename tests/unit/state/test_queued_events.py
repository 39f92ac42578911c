"""Queued events keep their counts, whether they are recent, packed or loaded, and in one queue or in several."""

from __future__ import annotations

import random
from collections import Counter
from unittest.mock import Mock

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from wampha.state.commands import KeptEvent
from wampha.state.disposal import DeferredCleanup
from wampha.state.queued_events import QueuedEvents
from wampha.state.stored_event import StoredEvent, weight


def stored_at(serial: int, size: int = 100) -> StoredEvent:
    """Return an event of a log whose entries have three each."""
    return StoredEvent(serial // 3, serial % 3, KeptEvent(serial, "t", 0, 1, False, b"", b"", 0, 1, bytes(size)))


def filled(count: int, copies: int = 1) -> QueuedEvents:
    events = QueuedEvents()
    for serial in range(count):
        stored = stored_at(serial)
        events.add(serial, stored, weight(stored.event), copies, is_shared=False)
    return events


def reloaded(events: QueuedEvents, copies: Counter[int]) -> QueuedEvents:
    """Load equal events beside the given ones, and refer to them as that many queues would."""
    loaded = QueuedEvents()
    serials = list(events)
    for start in range(0, len(serials), 5):
        piece = serials[start : start + 5]
        loaded.load(piece, [msgspec.structs.replace(events[serial]) for serial in piece], (), events)
    for queue in range(max(copies.values(), default=0)):
        loaded.refer([serial for serial in serials if copies[serial] > queue])
    return loaded


@pytest.mark.parametrize("seed", range(4))
def test_events_behave_like_a_dictionary_with_counts(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    chance = random.Random(seed)
    events = QueuedEvents()
    expected: dict[int, StoredEvent] = {}
    copies = Counter[int]()
    for serial in range(300):
        stored = expected[serial] = stored_at(serial, chance.choice((10, 100, 2000)))
        copies[serial] = chance.choice((1, 1, 2, 4))
        events.add(serial, stored, weight(stored.event), copies[serial], is_shared=chance.random() < 0.2)
        if chance.random() < 0.3:
            released = chance.sample(list(expected), min(5, len(expected)))
            total = sum(weight(expected[each].event) for each in released)
            copies -= Counter(released)
            freed = sum(weight(expected.pop(each).event) for each in released if each not in copies)
            assert events.release(released) == (total, freed)
        if chance.random() < 0.03:
            events = reloaded(events, copies)
        index = chance.randrange(-1, serial // 3 + 1)
        assert list(events.copied_since(index)) == [each for each in expected.items() if each[1].index > index]
        assert (list(events), len(events)) == (list(expected), len(expected))
        for each, stored in expected.items():
            assert (events[each], events.weight_of(each)) == (stored, weight(stored.event))
            assert events.copies_of(each) == copies[each]
        assert [events.get(each) for each in range(serial + 2)] == [expected.get(each) for each in range(serial + 2)]
        counted = {each for each in expected if copies[each] > 1 or each in events._recent}
        assert events._copies.keys() == events._weights.keys() == counted
        assert events._shared.keys() <= events._recent.keys()


@pytest.mark.parametrize("unknown", [0, 2, 9])
def test_a_queue_with_an_unknown_event_is_refused(unknown: int) -> None:
    events = QueuedEvents()
    events.load([1, 3], [stored_at(1), stored_at(3)], (), None)
    with pytest.raises(LookupError):
        events.refer([unknown])


def test_a_loaded_event_reuses_only_an_equal_recent_one() -> None:
    former = filled(2)
    loaded = QueuedEvents()
    loaded.load([0, 1], [stored_at(0), stored_at(1, size=7)], (), former)
    assert loaded[0] is former[0]
    assert loaded[1] == stored_at(1, size=7)


def test_the_counts_of_a_broadcast_reduce_the_estimated_saving_until_one_queue_is_left() -> None:
    broadcasts = filled(5000, copies=2)
    assert 0 < broadcasts.saved_bytes < filled(5000).saved_bytes / 2
    broadcasts.release(range(5000))
    assert broadcasts.saved_bytes == filled(5000).saved_bytes
    assert filled(10).saved_bytes == 0


def test_the_counts_of_broadcasts_are_freed_in_steps() -> None:
    def steps(events: QueuedEvents) -> int:
        disposal = DeferredCleanup()
        disposal.is_enabled = True
        events.dispose(disposal)
        return len(list(disposal.steps()))

    assert steps(filled(5000, copies=2)) == steps(filled(5000)) + 2 * 4  # each dictionary frees 1,000 items in a step


def test_recent_events_are_freed_in_steps() -> None:
    disposal = Mock()
    filled(1).dispose(disposal)
    disposal.add.assert_any_call({0: stored_at(0)})
