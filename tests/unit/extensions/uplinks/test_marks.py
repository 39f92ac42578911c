"""The retained events in which an uplink keeps its progress. `marks-1*.json` are samples of format 1."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import cbor2
import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, FakeSession
from wampha.extensions.uplinks.child.marks import Mark, Marks, Place, PlainPlace, Receipt
from wampha.extensions.uplinks.child.value_lists import Values
from wampha.messages.payload import Payload
from wampha.names.uplinks import is_receipt
from wampha.routing.storage.receipts import reader_of
from wampha_client import WampError
from wampha_client.relay import pack

SAMPLE: dict[str, Any] = json.loads(Path(__file__).with_name("marks-1.json").read_text())
WITH_READERS: dict[str, Any] = json.loads(Path(__file__).with_name("marks-1-readers.json").read_text())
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
    assert asyncio.run(MARKS.receipts.read(site.typed)) == {ROUTE.key: receipt}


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


def test_the_sample_with_readers_is_read_and_written(site: FakeSession) -> None:
    site.retained.update({topic: cbor2.dumps(payload) for topic, payload in WITH_READERS.items()})
    since = PLACE.position - 68
    receipts = {
        ROUTE.key: Receipt("prefix", "log.", PLACE.after(PLACE.position + 5), 6, PLACE.position),
        ROUTE.key + "t": Receipt("prefix", "log.", PLACE, 0, holds=False, since=since),
    }
    plain_place = PlainPlace("prefix", "log.", PLACE.epoch, PLACE.position, since)
    assert asyncio.run(MARKS.receipts.read(site.typed)) == receipts
    assert asyncio.run(MARKS.read_plain_places(site.typed)) == {ROUTE.key: plain_place}
    asyncio.run(Values(ROUTE, site.typed, is_source=True).record_age(5000))
    written = [*(MARKS.receipts.retaining(*each) for each in receipts.items()), MARKS.plain_place(plain_place)]
    assert {each.topic: cbor2.loads(each.payload) for each in (*written, *site.batches[0])} == WITH_READERS


def test_the_router_reads_the_receipts_of_both_samples() -> None:
    positions = []
    for topic, payload in (*SAMPLE.items(), *WITH_READERS.items()):
        if is_receipt(topic):
            reader = reader_of(topic, Payload.of(*payload))
            positions.append(reader and reader.position)
    assert positions == [PLACE.position + 5, PLACE.position, None]
