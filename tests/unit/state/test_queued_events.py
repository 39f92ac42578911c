"""Queued events keep their counts, whether they are recent, packed or loaded, and in one queue or in several."""

from __future__ import annotations

import random
import tracemalloc
from collections import Counter
from threading import Thread
from unittest.mock import Mock

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from wampha.state import queued_events
from wampha.state.commands import KeptEvent
from wampha.state.disposal import DeferredCleanup
from wampha.state.queued_events import REMOVED_MAX, QueuedEvents
from wampha.state.stored_event import StoredEvent, weight
from wampha.system import memory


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


@pytest.fixture
def disposal(monkeypatch: pytest.MonkeyPatch) -> DeferredCleanup:
    """Let removals wait for their steps, as in a running node."""
    disposal = DeferredCleanup()
    monkeypatch.setattr(queued_events, "DISPOSAL", disposal)
    monkeypatch.setattr(memory, "DISPOSAL", disposal)
    memory.free_in_steps()
    return disposal


def in_blocks(events: QueuedEvents) -> int:
    return sum(map(len, events._older._blocks))


@pytest.mark.parametrize("seed", range(4))
def test_events_behave_like_a_dictionary_with_counts(
    seed: int, disposal: DeferredCleanup, monkeypatch: pytest.MonkeyPatch
) -> None:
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
        if chance.random() < 0.3:
            next(disposal.steps(), None)
        assert len(events) == len(expected)
        assert [events.get(each) for each in range(serial + 2)] == [expected.get(each) for each in range(serial + 2)]
        if chance.random() < 0.7:  # the other readers end the waiting removals
            continue
        if chance.random() < 0.1:
            events = reloaded(events, copies)
        index = chance.randrange(-1, serial // 3 + 1)
        assert list(events.copied_since(index)) == [each for each in expected.items() if each[1].index > index]
        assert (list(events), len(events)) == (list(expected), len(expected))
        for each, stored in expected.items():
            assert (events[each], events.weight_of(each)) == (stored, weight(stored.event))
            assert events.copies_of(each) == copies[each]
        counted = {each for each in expected if copies[each] > 1 or each in events._recent}
        assert events._copies.keys() == events._weights.keys() == counted
        assert events._shared.keys() <= events._recent.keys()


@pytest.mark.limit("REMOVED_MAX")
def test_a_long_queue_leaves_its_blocks_in_steps(disposal: DeferredCleanup) -> None:
    events = filled(10 * REMOVED_MAX)
    before = in_blocks(events)
    events.release(range(0, 6 * REMOVED_MAX, 2))
    assert len(events) == 7 * REMOVED_MAX
    assert events.saved_bytes == pytest.approx(filled(len(events)).saved_bytes, rel=0.02)
    removed = [before - in_blocks(events), *(before - in_blocks(events) for _ in disposal.steps())]
    assert removed[:4] == [0, REMOVED_MAX, 2 * REMOVED_MAX, 3 * REMOVED_MAX]
    assert len(events) == 7 * REMOVED_MAX


def test_a_removed_queue_leaves_no_memory_behind(disposal: DeferredCleanup) -> None:
    tracemalloc.start()
    try:
        events = filled(10 * REMOVED_MAX)
        events.release(range(10 * REMOVED_MAX))
        list(disposal.steps())
        assert tracemalloc.get_traced_memory()[0] < 100_000
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(("count", "is_erased"), [(REMOVED_MAX, False), (2 * REMOVED_MAX, True)])
def test_few_or_erased_events_leave_at_once(count: int, is_erased: bool, disposal: DeferredCleanup) -> None:
    events = filled(10 * REMOVED_MAX)
    before = in_blocks(events)
    events.release(range(count), is_erased)
    assert in_blocks(events) == before - count
    assert not disposal


def test_a_program_without_a_node_removes_a_long_queue_at_once(disposal: DeferredCleanup) -> None:
    disposal.is_enabled = False
    events = filled(10 * REMOVED_MAX)
    before = in_blocks(events)
    events.release(range(2 * REMOVED_MAX))
    assert in_blocks(events) == before - 2 * REMOVED_MAX
    assert not disposal


def test_a_thread_that_loads_a_journal_leaves_no_steps_to_the_event_loop(disposal: DeferredCleanup) -> None:
    events = filled(10 * REMOVED_MAX)
    before = in_blocks(events)
    loader = Thread(target=events.release, args=(range(2 * REMOVED_MAX),))
    loader.start()
    loader.join()
    assert in_blocks(events) == before - 2 * REMOVED_MAX
    assert not disposal


@pytest.mark.parametrize("read", [QueuedEvents.portions, QueuedEvents.copied_portions])
def test_a_copy_has_no_event_that_waits_for_its_removal(read, disposal: DeferredCleanup) -> None:
    events = filled(3 * REMOVED_MAX)
    events.release(range(2 * REMOVED_MAX))
    assert [serial for block in read(events) for serial in block.ids] == list(range(2 * REMOVED_MAX, 3 * REMOVED_MAX))
    list(disposal.steps())
    assert len(events) == REMOVED_MAX


def test_a_search_finds_no_event_that_waits_for_its_removal(disposal: DeferredCleanup) -> None:
    events = filled(3 * REMOVED_MAX)
    events.release(range(2 * REMOVED_MAX))
    assert sum(map(len, events.search(bytes(100), -1))) == REMOVED_MAX


def test_the_waiting_steps_of_a_dropped_table_keep_no_block(disposal: DeferredCleanup) -> None:
    events = filled(3 * REMOVED_MAX)
    events.release(range(2 * REMOVED_MAX))
    events.dispose(disposal)
    assert not in_blocks(events)
    list(disposal.steps())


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
