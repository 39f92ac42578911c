"""The retained events in which an uplink keeps its progress. `marks-1.json` is a sample of format 1."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any, cast

import cbor2
import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, FakeSession
from wampha.extensions.uplinks.child import retained
from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.marks import Mark, Marks, Place, Receipt
from wampha_client import WampError
from wampha_client.relay import Message, pack

SAMPLE: dict[str, Any] = json.loads(Path(__file__).with_name("marks-1.json").read_text())
MARK_TOPIC = "wampha.uplink.ship1.mark.a90ba289"
PLACE = Place("a2e09f88", "00000000-92e355eaa2e09f88", 4503599627399168, 4503599627399168)
MARKS = Marks(ROUTE)


@pytest.fixture
def site() -> FakeSession:
    site = FakeSession()
    site.retained.update({topic: cbor2.dumps(payload) for topic, payload in SAMPLE.items()})
    return site


def test_the_sample_is_read(site: FakeSession) -> None:
    assert asyncio.run(MARKS.read_mark(site.typed, ROUTE.key)) == Mark(7, PLACE.after(PLACE.position + 2))
    receipt = Receipt("prefix", "log.", PLACE.after(PLACE.position + 5), 6)
    assert asyncio.run(MARKS.read_receipts(site.typed)) == {ROUTE.key: receipt}


def test_the_sample_is_written() -> None:
    for publication in (MARKS.mark(Mark(7, PLACE)), MARKS.receipt(PLACE.after(PLACE.position + 5), 6)):
        assert cbor2.loads(publication.payload) == SAMPLE[publication.topic]


@pytest.mark.parametrize("key", [PLACE.key_of(PLACE.position - 1), "0ther.fffffffffffff0"])
def test_an_earlier_tail_or_one_of_another_series_has_no_effect(key: str) -> None:
    assert Mark(7, PLACE).with_tail(key) == Mark(7, PLACE)


@pytest.mark.parametrize(("fields", "advice"), [({"format": 2}, "Upgrade"), ({"format": 1, "number": "7"}, "Delete")])
def test_an_unreadable_mark_is_not_taken_for_a_missing_one(
    site: FakeSession, fields: dict[str, Any], advice: str
) -> None:
    site.retained[MARK_TOPIC] = pack(**fields)
    with pytest.raises(WampError, match=f"{MARK_TOPIC}.*{advice}"):
        asyncio.run(MARKS.read_mark(site.typed, ROUTE.key))


def values_at(site: FakeSession) -> retained.CrossedValues:
    values = retained.CrossedValues(ROUTE, cast(End, site))
    asyncio.run(values.check(site.typed))
    return values


def value(topic: str, publication: int) -> Message:
    return Message(topic, {}, b"", publication)


@pytest.mark.parametrize(("stamp", "has_crossed"), [(2, False), (3, True), (4, True)])
def test_the_sample_of_crossed_values_counts_unless_the_stamp_is_older(
    site: FakeSession, stamp: int, has_crossed: bool
) -> None:
    if stamp != 3:
        site.retained["wampha.uplink.ship1.values.a90ba289.stamp"] = pack(format=1, number=stamp)
    values = values_at(site)
    assert values.has(value("log.a", 11)) == has_crossed
    assert not values.has(value("log.b", 13))


@pytest.mark.limit("TOPICS_MAX")
def test_the_oldest_crossed_value_is_forgotten(site: FakeSession, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained, "TOPICS_MAX", 2)
    values = values_at(site)
    events = [value(f"log.{number}", number) for number in range(3)]
    for event in events:
        values.add(event.uri, event.id)
    assert [values.has(each) for each in events] == [False, True, True]
