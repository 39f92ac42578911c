"""The commands that add, drop and expire segments, and the deletions that hide their events (rules 660-662)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.unit.state.commands import A, B, Log
from tests.unit.state.random_commands import FIRST_COMMANDS, REALM, RandomCommands
from tests.unit.state.spilled import NAME, SpillingLog
from wampha.base.metrics import Counters
from wampha.state import snapshot
from wampha.state.commands import BELOW, Delete, DropSegments, Erase, ExpireSegments, Outcome
from wampha.state.machine import Machine
from wampha.state.segments import SEGMENT_EVENTS_MAX, Deleted, Hidden
from wampha.state.stored_event import position_at


@pytest.fixture
def log() -> SpillingLog:
    """Three segments with the events 1-2, 3-4 and 5-6."""
    log = SpillingLog()
    for _ in range(3):
        log.add_segment("h.a.1", "h.b.1")
    return log


def drop(log: SpillingLog, first: int, last: int) -> DropSegments:
    return DropSegments(A, *NAME, log.segments.rows[first].name, log.segments.rows[last].name)


def test_a_spill_takes_effect_once_and_loses_nothing() -> None:
    log = SpillingLog()
    log.store(*5 * ["h.a"])
    events = list(log.history.events)
    spill = log.next_spill(2)
    assert log(replace(spill, owner=B)) is not Outcome.OK
    assert (log(spill), log(spill)) == (Outcome.OK, Outcome.REFUSED)
    assert [*log.events_on_disk(), *log.history.events] == events
    assert (log.history.count, log.history.dropped) == (5, 0)
    assert not log.history.losses.any_after(position_at(*events[0].order) - 1, "prefix", "h.")


@pytest.mark.limit("SEGMENT_EVENTS_MAX")
@pytest.mark.parametrize(
    ("events_max", "bytes_max", "count"),
    [(0, 1 << 30, 1), (10**6, 1 << 30, SEGMENT_EVENTS_MAX), (9, 0, 1), (9, 2500, 2), (9, 3000, 3)],
)
def test_a_segment_ends_with_the_event_that_reaches_a_limit(events_max: int, bytes_max: int, count: int) -> None:
    log = SpillingLog()
    for _ in range(2):
        log.store(*(count // 2 + 5) * ["h.a"], data=bytes(1000))
    log(log.next_spill(events_max, bytes_max))
    assert log.segments.count == count


def test_a_history_with_segments_ignores_the_limits_of_a_command(log: SpillingLog) -> None:
    log.store(*5 * ["h.a"], events_max=1)
    assert log.history.count == 11


def test_a_drop_needs_both_names_in_order_and_counts_as_a_loss_on_all_topics(log: SpillingLog) -> None:
    last = position_at(*log.segments.rows[1].last)
    middle = drop(log, 1, 1)
    whole = drop(log, 0, 2)
    overlapping = drop(log, 0, 1)
    assert log(drop(log, 1, 0)) is Outcome.REFUSED
    assert (log(middle), log(middle), log(overlapping)) == (Outcome.OK, Outcome.REFUSED, Outcome.REFUSED)
    assert log.visible() == [1, 2, 5, 6] and (log.history.dropped, len(log.segments.unwritten)) == (2, 2)
    assert log.history.losses.any_after(last - 1, "exact", "h.quiet")
    assert not log.history.losses.any_after(last, "prefix", "h.")
    assert log(whole) is Outcome.OK
    assert log.history.is_empty and not log.machine.tables.kept.has_segments
    assert log(whole) is Outcome.REFUSED


@pytest.mark.parametrize(("before_ms", "rows"), [(2, 3), (3, 2), (4, 2), (6, 1)])
def test_expiry_drops_segments_and_hides_the_start_of_the_next(log: SpillingLog, before_ms: int, rows: int) -> None:
    expire = ExpireSegments(A, *NAME, before_ms, 1000)
    newest_lost = position_at(*log.events_on_disk()[before_ms - 2].order)
    assert (log(expire), log(expire)) == (Outcome.OK, Outcome.REFUSED)
    assert log.visible() == list(range(before_ms, 7))
    assert (len(log.segments.rows), log.segments.terms.age_ms) == (rows, 1000)
    assert log.history.losses.any_after(newest_lost - 1, "prefix", "h.")


def test_expiry_spares_a_later_segment_whose_clock_was_behind(log: SpillingLog) -> None:
    log.stored = 0
    log.add_segment("h.a.1")
    log(ExpireSegments(A, *NAME, 2, 1000))
    assert log.visible() == [2, 3, 4, 5, 6, 1]


@pytest.mark.parametrize(
    ("match", "topic", "number", "visible"),
    [
        ("exact", "h.a.1", 0, [2, 4, 6]),
        ("exact", "h.a.", 0, [1, 2, 3, 4, 5, 6]),
        (BELOW, "h.b.", 0, [1, 3, 5]),
        (BELOW, "h.b.1.longer", 0, [1, 2, 3, 4, 5, 6]),
        (BELOW, "h", 0, []),
        ("exact", "h.a.1", 3, [1, 2, 4, 5, 6]),
        ("exact", "h.b.1", 3, [1, 2, 3, 4, 5, 6]),
    ],
)
def test_a_deletion_hides_only_its_earlier_events(
    log: SpillingLog, match: str, topic: str, number: int, visible: list[int]
) -> None:
    events = log.events_on_disk()
    log(Delete(A, REALM, match, topic, 1, events[number - 1].event.publication if number else 0))
    for stored in events:
        if stored.event.time_ms not in visible:
            assert log.history.losses.any_after(position_at(*stored.order) - 1, "exact", stored.event.topic)
    log.add_segment("h.a.1", "h.b.1")
    assert log.visible() == [*visible, 7, 8]
    for row in log.segments.rows:
        own = [each for each in log.events_on_disk() if row.first <= each.order <= row.last]
        hidden = log.segments.hidden.within(row) or Hidden()
        assert hidden.visible(own) == log.segments.hidden.visible(own)
        assert hidden.concerns(each.event.topic for each in own) or hidden.visible(own) == own


def test_a_deletion_lasts_as_long_as_a_segment_of_its_time_and_keeps_no_topic(log: SpillingLog) -> None:
    log(Erase(A, REALM, "exact", "h.a.1", 1))
    log.add_segment("h.a.1")
    before = log.segments.hidden
    log(drop(log, 0, 1))
    assert log.visible() == [6, 7]
    assert "h.a.1" not in repr(log.segments.hidden.deleted)
    log(drop(log, 0, 0))
    assert log.visible() == [7] and not log.segments.hidden.deleted
    assert before.deleted, "a thread may still read that object"


def test_a_further_deletion_leaves_the_object_that_threads_read_unchanged(log: SpillingLog) -> None:
    log.segments.hide(Deleted.of("h.a.", 0, is_prefix=True), log.index)
    before = log.segments.hidden
    log.segments.hide(Deleted.of("h.b.1", 0, is_prefix=False), log.index)
    assert log.visible() == []
    assert len(before.visible(log.events_on_disk())) == 3


@pytest.mark.parametrize("seed", range(4))
def test_a_node_that_gets_snapshots_has_the_tables_of_one_that_applies_all_commands(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 3)
    source = RandomCommands(seed, with_segments=True)
    steady = Log()
    lagging = Log()
    for command in FIRST_COMMANDS:
        steady(command)
        lagging(command)
    deletions = 0
    for _ in range(6):
        for _ in range(30):
            command = source.next(steady.machine.tables)
            assert steady(command) is lagging(command)
        erase = Delete(A, REALM, BELOW, "c.t1", 1, 0)
        assert steady(erase) is lagging(erase)
        assert steady.machine.digest() == lagging.machine.digest()
        lagging.machine = Machine(Counters())
        lagging.machine.restore(steady.machine.snapshot())
        assert summary(lagging) == summary(steady)
        deletions += sum(len(each.hidden.deleted) for each in steady.machine.tables.kept.all_segments().values())
    assert deletions


def summary(log: Log) -> list[object]:
    return [
        (name, each.rows, each.bytes, each.count, each.terms, each.hidden.deleted, each.hidden.expired)
        for name, each in log.machine.tables.kept.all_segments().items()
    ]
