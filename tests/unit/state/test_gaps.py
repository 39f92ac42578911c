"""A history knows the events that its busy topics have lost behind the reserve (protocol rule 621)."""

from __future__ import annotations

import random
from itertools import chain
from types import SimpleNamespace

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from tests.unit.ledger.storing import Process, copy_sample
from wampha.base.metrics import Counters
from wampha.ledger.disk.journal_replay import newest_event_index
from wampha.routing.storage import lowered_limits
from wampha.state import snapshot
from wampha.state.commands import VERSION, ExtendedHistorySpec, KeptEvent
from wampha.state.history import Gap, History
from wampha.state.machine import Machine
from wampha.state.stored_event import StoredEvent
from wampha.state.tables import Tables


def spec_for(limit, more=0):
    return ExtendedHistorySpec("prefix", "", limit + limit // 10 + more, 10**7, False, limit)


def entry(index, topics):
    events = (
        KeptEvent(1000 * index + place, topic, 0, 1, False, b"", b"", 0, 1, b"") for place, topic in enumerate(topics)
    )
    return [StoredEvent(index, place, event) for place, event in enumerate(events)]


def restored(tables):
    machine = Machine(Counters())
    machine.restore(snapshot.encode(tables))
    return machine.tables


def missing_inside(history, added):
    """Return each topic's newest event that the history lacks, among those that follow its oldest one."""
    kept = {stored.order for stored in history.events}
    lost = {each.event.topic: each.order for each in added if each.order not in kept and each.order > min(kept)}
    return tuple(Gap(topic, order) for topic, order in sorted(lost.items()))


@pytest.mark.parametrize("seed", range(5))
def test_the_gaps_are_exactly_the_missing_events(seed, monkeypatch):
    use_tiny_blocks(monkeypatch, 2 + seed)
    chance = random.Random(seed)
    tables = Tables()
    each = History()
    added = []
    gaps_seen = 0
    for index in range(1, 150):
        if index % 15 == 1:
            spec = spec_for(chance.choice((10, 30, 300)))
            busy = chance.choice("abc")
        topics = chance.choice([[busy], [busy], [*[busy] * 30, "quiet", "a"]])
        events = entry(index, chance.choices(topics, k=chance.choice((1, 5, 50))))
        added += events
        together = tables.kept.in_realm("r").history("prefix", "")
        together.add_all(events, spec)
        for stored in events:
            each.add(stored, spec)
        assert together.gaps() == each.gaps() == missing_inside(each, added)
        gaps_seen += len(each.gaps())
        if index % 7 == 0:
            tables = restored(tables)
    assert gaps_seen


def test_each_history_of_a_snapshot_gets_its_own_gaps():
    tables = Tables()
    names = [("r", "a"), ("r", "b"), ("r", "c"), ("s", "c")]
    for index, (realm, pattern) in enumerate(names, 1):
        limit = 500 if pattern == "c" else 10
        topics = chain([] if pattern == "b" else ["quiet"], [pattern] * (limit + 1))
        tables.kept.in_realm(realm).history("prefix", pattern).add_all(entry(index, topics), spec_for(limit))
    kept = restored(tables).kept
    found = [kept.of(realm).histories["prefix", pattern].gaps() for realm, pattern in names]
    assert found == [(Gap("a", (1, 1)),), (), (Gap("c", (3, 1)),), (Gap("c", (4, 1)),)]


@pytest.mark.parametrize("more", [-1, 1])
def test_the_limit_of_a_history_without_a_reserve_records_nothing(more):
    history = History()
    history.add_all(entry(1, ["quiet", *["busy"] * 30]), spec_for(20, more))
    assert history.count_of("quiet") == 1
    assert not history.gaps()


def test_topics_that_were_busy_once_take_no_memory():
    history = History()
    for index in range(50):
        history.add_all(entry(index, [f"topic{index}"] * 11), spec_for(10))
    assert len(history._last_dropped) == 1


def test_an_emptied_history_has_no_gap():
    history = History()
    history.add_all(entry(1, ["quiet", *["busy"] * 11]), spec_for(10))
    history.drop_all(list(history.events))
    assert not history.gaps()


def test_a_history_without_a_gap_has_the_rows_of_the_last_release():
    tables = Tables()
    tables.kept.in_realm("r").history("prefix", "").add_all(entry(1, ["a"] * 11), spec_for(10))
    _, rows = msgspec.msgpack.decode(snapshot.encode(tables)[1][1:])
    assert {len(row) for row in rows} == {4}


def test_new_events_follow_the_gaps_of_a_damaged_snapshot():
    tables = Tables()
    history = tables.kept.in_realm("r").history("prefix", "")
    history.add_all(entry(1, ["quiet"] * 450), spec_for(5000))
    for index in (7, 8):
        history.add_all(entry(index, ["busy"] * 2600), spec_for(5000))
    decoder = snapshot.Decoder(VERSION)
    for piece in snapshot.encode(tables)[:2]:
        decoder.add(piece)
    assert set(decoder.partial_tables().kept.of("r").histories["prefix", ""].topics) == {"quiet"}
    assert newest_event_index(decoder.partial_tables()) == 7


@pytest.mark.parametrize(
    ("topic", "is_prefix", "stays"),
    [("busy", False, False), ("bu", True, False), ("bu", False, True), ("other", True, True)],
)
def test_a_deletion_takes_the_gap_of_a_topic_that_had_no_events_left(topic, is_prefix, stays):
    history = History()
    history.add_all(entry(1, ["quiet", *["busy"] * 11]), spec_for(10))
    history.drop_all(list(history.of_topic("busy")))  # like large events, which leave before older small ones
    history.erase_gaps(topic, is_prefix=is_prefix)
    assert bool(history.gaps()) == stays


def test_a_raised_total_keeps_the_share_of_the_reserve(monkeypatch):
    monkeypatch.setattr(lowered_limits, "_EXCESS_MAX", 70)
    archive = Tables().kept.in_realm("r")
    archive.history("prefix", "").add_all(entry(1, [*["quiet"] * 390, *["busy"] * 10]), spec_for(1000))
    assert lowered_limits.next_step(archive, spec_for(10)) == spec_for(300)
    assert lowered_limits.next_step(archive, spec_for(10, more=1)) == spec_for(10, more=319)
    stores = SimpleNamespace(is_standalone=False, event_bytes_max=10**6)
    assert lowered_limits.without_exceeded(stores, archive, spec_for(10), "busy").has_reserve
    assert lowered_limits.without_exceeded(stores, archive, spec_for(10, more=1), "busy").topic_events_max == 10


@pytest.mark.parametrize("excess", [71, 350])
def test_each_step_has_a_reserve(excess, monkeypatch):
    monkeypatch.setattr(lowered_limits, "_EXCESS_MAX", excess)
    archive = Tables().kept.in_realm("r")
    archive.history("prefix", "").add_all(entry(1, ["busy"] * 400), spec_for(1000))
    assert lowered_limits.next_step(archive, spec_for(10)).has_reserve


def test_the_last_step_has_the_configured_limits(monkeypatch):
    monkeypatch.setattr(lowered_limits, "_EXCESS_MAX", 4)
    archive = Tables().kept.in_realm("r")
    archive.history("prefix", "").add_all(entry(1, ["busy"] * 15), spec_for(100))
    assert lowered_limits.next_step(archive, spec_for(10)) == spec_for(10)


def test_the_sample_of_format_1_is_read_whole(tmp_path):
    copy_sample("journal-gaps", tmp_path)
    process = Process(tmp_path)
    process.journal.close()
    history = process.machine.tables.kept.of("realm1").histories["prefix", "room."]
    assert [stored.event.topic for stored in history.events] == ["room.quiet", *["room.busy"] * 20]
    (gap,) = history.gaps()
    quiet, busy, *_ = history.events
    assert gap.topic == "room.busy"
    assert quiet.order < gap.order < busy.order
