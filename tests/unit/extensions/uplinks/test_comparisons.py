"""The rule by which an uplink compares retained values, and the form in which an event crosses (rules 643, 644)."""

from __future__ import annotations

import asyncio
import math
import time
from types import SimpleNamespace

import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, SENDER, brought_by
from wampha.extensions.uplinks.child import doubts
from wampha.extensions.uplinks.child.doubts import ROUND_TOPICS_MAX, Doubts
from wampha.extensions.uplinks.child.pages import stamp
from wampha.extensions.uplinks.child.route import STORED_AT, Route, has_expired, position_of
from wampha.extensions.uplinks.child.value_lists import NAMES_MAX, Value, Values
from wampha.extensions.uplinks.child.values import Site, Verdict, verdict
from wampha_client.relay import Message, pack

DAY_MS = 86_400_000


def original(age_ms: int, digest: bytes = b"a") -> Value:
    return Value(digest, False, age_ms, 0)


def copy(age_ms: int, digest: bytes = b"b", waited_ms: int = 0) -> Value:
    return Value(digest, True, age_ms, 0, waited_ms)


def site(value: Value | None, known_ms: float = 100) -> Site:
    return Site({"n": value} if value else {}, known_ms)


@pytest.mark.parametrize(
    ("one", "other", "verdicts"),
    [
        (site(original(50)), site(None), (Verdict.SEND, None)),
        (site(original(50)), site(copy(1)), (Verdict.SEND, None)),
        (site(original(1)), site(original(2, b"b")), (Verdict.SEND, None)),
        (site(original(1)), site(original(2)), (None, None)),
        (site(original(1)), site(copy(2, b"a")), (None, None)),
        (site(copy(1)), site(copy(2, b"c")), (Verdict.SEND, None)),
        (site(None), site(copy(100)), (Verdict.DELETE, None)),
        (site(None), site(copy(101)), (None, Verdict.SEND)),
        (site(None, -math.inf), site(copy(0)), (None, Verdict.SEND)),
    ],
)
def test_at_most_one_site_changes_the_other(one: Site, other: Site, verdicts: tuple[object, object]) -> None:
    assert (verdict("n", one, other), verdict("n", other, one)) == verdicts


def test_of_two_swapped_values_the_later_change_wins() -> None:
    hub = site(copy(5, b"from the shop", waited_ms=900))
    shop = site(copy(9, b"from the hub", waited_ms=800))
    assert (verdict("n", shop, hub), verdict("n", hub, shop)) == (Verdict.SEND, None)


@pytest.mark.limit("ROUND_TOPICS_MAX", "DOUBTS_MAX")
def test_doubts_are_settled_in_rounds_or_all_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doubts, "DOUBTS_MAX", ROUND_TOPICS_MAX + 1)
    topics = [f"t{number}" for number in range(ROUND_TOPICS_MAX + 2)]
    some = Doubts()
    for topic in topics[:-1]:
        some.add(topic)
    assert some.has_more
    assert [some.take(), some.take(), some.take()] == [topics[:-2], topics[-2:-1], []]
    for topic in topics:
        some.add(topic)
    assert [some.take(), some.take()] == [None, []]


@pytest.mark.limit("NAMES_MAX")
def test_values_are_fetched_in_portions_as_far_as_each_answer_reaches() -> None:
    asked = []

    async def ask_raw(*_: object, names: list[str]) -> bytes:
        asked.append((names[0], len(names)))
        return pack({"events": [], "count": min(len(names), 150), "now": "2027-01-01T00:00:00Z"})

    async def fetch() -> None:
        values = Values(ROUTE, SimpleNamespace(ask_raw=ask_raw), is_source=True)
        async for _ in values.fetch([str(number) for number in range(400)]):
            pass

    asyncio.run(fetch())
    assert asked == [("0", NAMES_MAX), ("150", NAMES_MAX), ("300", 100)]


# ---- an event crosses as it is


def routes(back: str, back_alias: str | None) -> Route:
    route = Route("import", "ship1.device.*", "device.*", SENDER)
    route.opposites = [Route("export", back, back_alias, SENDER)]
    return route


@pytest.mark.parametrize(
    ("back", "alias", "wanted", "named"),
    [
        ("device.*", "ship1.device.*", "ship1/device/a.b/reply", "device/a.b/reply"),
        ("device.*", "ship1.device.*", "ship1.device.reply", "device/reply"),
        ("device.*", "ship%2E1.%.device.*", "ship.1//device/reply", "device/reply"),
        ("reply", "ship1.reply", "ship1/reply", "reply"),
        ("reply", "ship1.reply", "ship1/reply/1", "ship1/reply/1"),
        ("device.*", None, "device.reply", "device.reply"),
        ("device.*", "ship1.device.*", "other/reply", "other/reply"),
    ],
)
def test_a_response_topic_gets_the_name_by_which_the_answer_returns(
    back: str, alias: str | None, wanted: str, named: str
) -> None:
    event = Message("ship1.device.a", {"_mqtt": {"response_topic": wanted}}, pack(), 1)
    assert routes(back, alias).publication(event).options["_mqtt"] == {"response_topic": named}


@pytest.mark.parametrize(("waited_s", "left_s"), [(0, 60), (20.5, 40), (59.5, 1), (60, None)])
def test_an_expiry_counts_from_the_first_publication(waited_s: float, left_s: int | None) -> None:
    event = Message("ship1.device.a", {"_mqtt": {"message_expiry": 60}, "_retain": True}, pack(), 1)
    stamp(event.details, DAY_MS, DAY_MS + 1000 * waited_s)
    value = routes("device.*", None).value(event)
    assert has_expired(event) == (left_s is None)
    assert (value and value.options["_mqtt"]["message_expiry"]) == left_s


def test_the_first_sites_time_passes_further_sites() -> None:
    event = Message("ship1.device.a", {"x_first_ms": 5}, pack(), 1)
    stamp(event.details, DAY_MS, DAY_MS)
    options = routes("device.*", None).publication(event).options
    assert options["x_first_ms"] == 5
    assert STORED_AT not in options and event.details[STORED_AT] <= time.monotonic()


def test_a_value_adds_its_wait_at_each_site_and_can_return_to_all() -> None:
    route = routes("device.*", None)
    origin, other_site = ({"session": 1, "authid": name, "authrole": "r"} for name in ("device", "ship2"))
    details = {**brought_by(route), "forward_for": [origin, other_site, SENDER], "_retain": True, "x_waited_ms": 500}
    stamp(details, DAY_MS, DAY_MS + 2000)
    options = route.value(Message("ship1.device.a", details, pack(), 1)).options
    assert 2500 <= options["x_waited_ms"] < 4000
    assert options["forward_for"] == [origin, SENDER]


def test_an_event_of_another_site_is_no_copy() -> None:
    route = routes("device.*", None)
    event = Message("ship1.device.a", {**brought_by(route), "publisher_authid": "ship2"}, pack(), 1)
    assert not route.is_copy(event)


@pytest.mark.parametrize(("detail", "position"), [(7, 7), (8, 0), ("7", 0), (None, 0)])
def test_a_publisher_cannot_make_up_a_position(detail: object, position: int) -> None:
    assert position_of(Message("a", {"_publication": detail}, pack(), 7)) == position
