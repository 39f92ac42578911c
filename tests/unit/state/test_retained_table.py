"""The table of retained events, compared with a plain dictionary."""

from __future__ import annotations

import gc
import random

import pytest

from wampha.names.patterns import matcher
from wampha.state import retained_part, retained_table
from wampha.state.commands import KeptEvent
from wampha.state.disposal import DISPOSAL
from wampha.state.retained_part import Events
from wampha.state.retained_table import RetainedTable, View
from wampha.state.stored_event import StoredEvent, weight

PATTERNS = [("prefix", each) for each in ("", "a", "a.1", "b.12.", "c.3.x", "d")] + [
    ("wildcard", each) for each in ("..", "a..", "..x", ".7.", "b.1.y", "..z")
]


def event(number: int, topic: str, size: int = 1) -> KeptEvent:
    return KeptEvent(number, topic, 0, 1, False, b"", b"", 1, 1, b"x" * size)


def filled(count: int) -> RetainedTable:
    table = RetainedTable()
    for number in range(count):
        table.put(f"a.{number}.x", (StoredEvent(number, 0, event(number, f"a.{number}.x")),))
    return table


def check(view: View, model: dict[str, Events], match: str, pattern: str) -> None:
    expected = sorted(filter(matcher(match, pattern), model))
    assert [topic for part, *search in view.searches() for topic in sorted(part.topics(*search))] == expected
    newest: list[StoredEvent] = []
    for part, *search in view.searches():
        count, found = part.newest_first(*search)
        events = list(found)
        assert count == len(events) and events == sorted(events, key=lambda each: each.order, reverse=True)
        newest += events
    assert sorted(newest, key=lambda each: each.event.topic) == [model[topic][-1] for topic in expected]


@pytest.mark.slow
@pytest.mark.limit("PART_TOPICS_MAX")
@pytest.mark.parametrize("seed", range(3))
def test_the_table_and_its_views_agree_with_a_dictionary(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 16)
    monkeypatch.setattr(retained_part, "_FEW_TOPICS", 2)
    rng, table, model = random.Random(seed), RetainedTable(), dict[str, Events]()
    earlier = (table.view(), dict(model), "prefix", "")
    for index in range(3000):
        topic, (match, pattern) = f"{rng.choice('abc')}.{rng.randrange(40)}.{rng.choice('xy')}", rng.choice(PATTERNS)
        action = rng.random()
        if action < 0.8:
            stored = StoredEvent(index, 0, event(index, topic, size=rng.choice((1, 50, 70_000))))
            model[topic] = (*model.get(topic, ())[-2:], stored) if rng.random() < 0.2 else (stored,)
            table.put(topic, model[topic])
        elif action < 0.9:
            match, pattern = (match, pattern) if action < 0.805 else ("exact", topic)
            table.clear(match, pattern)
            model = {name: events for name, events in model.items() if not matcher(match, pattern)(name)}
        elif action < 0.91:  # a snapshot of any release
            table = RetainedTable()
            for stored in (each for name in rng.sample(list(model), len(model)) for each in model[name]):
                table.restore(stored)
        else:
            check(*earlier)
            earlier = (table.view(match, pattern), dict(model), match, pattern)
            check(*earlier)
            events, sizes = list(table.view()), [weight(each.event) for events in model.values() for each in events]
            assert events == [each for name in sorted(model) for each in model[name]]
            assert (len(table), len(table.view()), table.bytes) == (len(model), len(events), sum(sizes))
            assert table.large_bytes == sum(size for size in sizes if size > 65_536)
            assert all(len(part.last) <= 16 for part in table.view().parts)


def test_deleting_a_prefix_handles_only_its_first_and_last_part(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 16)
    table = filled(2000)
    assert table.clear("prefix", "a.1") <= 32
    assert len(table) == 2000 - 1111


def test_deletions_leave_few_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 16)
    table = filled(2000)
    for topic in set(table) - set(list(table)[::8]):
        table.clear("exact", topic)
    assert len(table.view().parts) < len(table) / 2


def test_a_part_is_copied_only_while_a_view_has_it() -> None:
    table = filled(20)
    view, part = table.view(), table.part_from("")[0]
    del view
    table.clear("exact", "a.1.x")
    assert table.part_from("")[0] is part


@pytest.mark.limit("_PATTERNS_MAX")
def test_a_part_caches_few_patterns() -> None:
    (part,) = filled(20).view().parts
    assert [part.newest_first("wildcard", f".{number}.")[0] for number in range(30)] == [1] * 20 + [0] * 10
    assert part._matches is not None and len(part._matches) <= retained_part._PATTERNS_MAX


def test_the_garbage_collector_has_no_object_per_topic() -> None:
    gc.disable()
    try:
        before = gc.get_count()[0]
        table = filled(5000)
        assert gc.get_count()[0] - before < len(table) / 10
    finally:
        gc.enable()


def test_a_node_frees_a_dropped_table_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    gc.collect()
    monkeypatch.setattr(DISPOSAL, "is_enabled", True)
    filled(5000)
    steps = 0
    while DISPOSAL:
        DISPOSAL.free_some()
        steps += 1
    assert steps >= 5
