"""The record of the events that a pattern under `topics` has sent (protocol rule 652)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from tests.unit.extensions.uplinks.fake_routers import EPOCH, FIRST, FakeRouter
from tests.unit.extensions.uplinks.fake_sessions import ROUTE, settle
from wampha.extensions.uplinks.child import plain_record
from wampha.extensions.uplinks.child.marks import Marks, PlainPlace
from wampha.extensions.uplinks.child.plain_record import PlainRecord
from wampha.extensions.uplinks.child.way import race
from wampha.names.uri import HISTORY_POSITION

Span = tuple[int, int] | None  # the first and the last event that have crossed without a loss


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> FakeRouter:
    monkeypatch.setattr(plain_record, "_SAVE_S", 0)
    site = FakeRouter()
    site.events = [FIRST + 2]
    return site


async def saved(site: FakeRouter) -> Span:
    place = (await Marks(ROUTE).read_plain_places(site.typed)).get(ROUTE.key)
    assert place is None or place.epoch == EPOCH
    return place and (place.since - FIRST, place.position - FIRST)


def spans(site: FakeRouter, record: PlainRecord, *steps: Callable[[], object]) -> list[Span]:
    """Return the saved record, at first and after each step."""
    found = []

    async def watch() -> None:
        for step in (lambda: None, *steps):
            step()
            await settle()
            found.append(await saved(site))

    asyncio.run(race(record.keep_saved(site.typed, site.typed), watch()))
    return found


def sending(record: PlainRecord, number: int) -> Callable[[], None]:
    return lambda: record.on_sent(FIRST + number)


def test_the_record_begins_anew_after_each_loss(site: FakeRouter) -> None:
    record = PlainRecord(ROUTE)
    steps = (sending(record, 4), sending(record, 5), record.on_missed, sending(record, 7), record.on_failed)
    assert spans(site, record, *steps) == [(3, 2), (4, 4), (4, 5), (4, 5), (7, 7), (8, 7)]
    assert len(site.batches) == 5, "only a change is written"


def test_a_new_process_keeps_the_record_until_it_sends_an_event(site: FakeRouter) -> None:
    site.hold(Marks(ROUTE).plain_place(PlainPlace(ROUTE.match, ROUTE.uri, EPOCH, FIRST + 1, FIRST + 1)))
    record = PlainRecord(ROUTE)
    assert spans(site, record, record.on_failed, sending(record, 4)) == [(1, 1), (1, 1), (4, 4)]


def test_the_present_position_does_not_replace_that_of_a_sent_event(site: FakeRouter) -> None:
    record = PlainRecord(ROUTE)
    record.on_sent(FIRST + 1)
    assert spans(site, record) == [(1, 1)]


def test_a_pattern_without_an_ordered_history_has_no_record(site: FakeRouter) -> None:
    site.is_ordered = False
    record = PlainRecord(ROUTE)
    assert spans(site, record, sending(record, 4)) == [None, None]


def test_the_record_is_saved_once_the_sender_names_its_epoch(site: FakeRouter) -> None:
    site.errors[HISTORY_POSITION] = "wamp.error.unavailable"
    record = PlainRecord(ROUTE)
    assert spans(site, record, sending(record, 4), site.errors.clear) == [None, None, (4, 4)]


def test_a_stop_saves_the_record_without_the_line(site: FakeRouter) -> None:
    record = PlainRecord(ROUTE)
    asyncio.run(record.save(site.typed, site.typed))
    assert site.batches == []
    spans(site, record)
    record.on_sent(FIRST + 4)
    asyncio.run(record.save(None, site.typed))
    assert asyncio.run(saved(site)) == (4, 4)


def test_a_new_session_records_no_position_with_the_former_epoch(site: FakeRouter) -> None:
    record = PlainRecord(ROUTE)
    spans(site, record)
    site.epoch = "after a restart"
    site.errors[HISTORY_POSITION] = "wamp.error.unavailable"
    record.on_sent(FIRST + 4)
    assert spans(site, record) == [(3, 2)]
