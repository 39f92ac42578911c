"""The values that a comparison sends, deletes and puts in doubt (protocol rule 644)."""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final

import pytest

from tests.unit.extensions.uplinks.fake_routers import NOW_MS, FakeRouter, Kept
from tests.unit.extensions.uplinks.fake_sessions import SENDER
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.value_lists import Names, SubscribedValues
from wampha.extensions.uplinks.child.values import Comparer, Scope
from wampha.names.uplinks import GET_VALUES, LIST_VALUES, since_prefix
from wampha.state.session_updates import CLEAR
from wampha_client import WampError
from wampha_client.relay import Message, unpack

DELETED = "deleted"
OUTAGE_MS = 100_000
DENIED = "wamp.error.not_authorized"

both_directions = pytest.mark.parametrize("direction", ["export", "import"])


class Pair:
    """Two sites, and a route that renames `a.*` to `b.*`."""

    def __init__(self, direction: str = "export", *, is_shared: bool = False, can_list: bool = True) -> None:
        self.route: Final = Route(direction, "a.*", "b.*", SENDER)
        self.opposite: Final = Route("import" if direction == "export" else "export", "b.*", "a.*", SENDER)
        self.route.opposites = [self.opposite] if is_shared else []
        self.source: Final = FakeRouter(is_hub=direction == "import")
        self.target: Final = FakeRouter(is_hub=direction == "export")
        self.hub: Final = self.target if direction == "export" else self.source
        if not can_list:
            self.hub.errors[LIST_VALUES] = "wamp.error.no_such_procedure"
        self._sent: Final[list[Message]] = []
        cut_at = time.monotonic() - OUTAGE_MS / 1000
        self._comparer: Final = Comparer(self.route, self.source.typed, self.target.typed, self._send, cut_at=cut_at)

    def put(self, name: str, ours: Kept | None, theirs: Kept | None = None) -> None:
        if ours is not None:
            self.source.values[f"a.{name}"] = ours
        if theirs is not None:
            self.target.values[f"b.{name}"] = theirs

    def compare(self, topics: list[str] | None = None, **scope: Any) -> list[Any]:
        """Return the values that are sent, in their order."""
        self._sent.clear()
        asyncio.run(self._comparer.compare(Scope(topics, **scope)))
        return [DELETED if CLEAR in each.details else unpack(each.payload)[0][0] for each in self._sent]

    async def _send(self, events: list[Message]) -> None:
        self._sent.extend(events)


def copy(value: Any, age_ms: int = 1000, position: int = 0) -> Kept:
    return Kept(value, age_ms, is_copy=True, position=position)


@both_directions
def test_only_the_differences_cross_and_the_oldest_comes_first(direction: str) -> None:
    pair = Pair(direction)
    pair.put("changed", Kept("changed", 10), copy("former"))
    pair.put("equal", Kept("equal"), copy("equal"))
    pair.put("gone", None, copy("gone"))
    pair.put("local", None, Kept("local"))
    pair.put("new", Kept("new", 20))
    pair.put("overwritten", Kept("earlier", 20), Kept("later", 10))
    assert pair.compare() == [DELETED, "new", "changed"]
    assert (pair.route.doubts.take(), pair.opposite.doubts.take()) == ([], [])


@both_directions
def test_equal_values_are_not_fetched(direction: str) -> None:
    pair = Pair(direction)
    pair.put("n", Kept(1), copy(1))
    assert pair.compare() == []
    assert pair.source.calls_of(GET_VALUES) == []
    assert [bool(keywords.get("digest")) for _, keywords in pair.hub.calls_of(LIST_VALUES)] == [True]


@both_directions
def test_only_the_receiving_end_lists_as_a_receiver(direction: str) -> None:
    pair = Pair(direction)
    pair.compare()
    lists = [*pair.source.calls_of(LIST_VALUES), *pair.target.calls_of(LIST_VALUES)]
    assert [(args[0], keywords.get("as_receiver")) for args, keywords in lists] == [("a.", None), ("b.", True)]


@both_directions
@pytest.mark.parametrize(("source_max", "target_max"), [(2, 9), (9, 2), (2, 3)])
def test_the_end_of_a_list_is_no_deletion_and_no_missing_value(
    direction: str, source_max: int, target_max: int
) -> None:
    pair = Pair(direction)
    pair.source.listed_max = source_max
    pair.target.listed_max = target_max
    for number in range(8):
        pair.put(str(number), Kept(number), copy(number if number % 3 else "former"))
    assert pair.compare() == [0, 3, 6]


@both_directions
@pytest.mark.parametrize("can_list", [True, False])
def test_a_round_of_doubts_compares_only_its_topics(direction: str, can_list: bool) -> None:
    pair = Pair(direction, can_list=can_list)
    pair.put("1", Kept(1))
    pair.put("2", Kept(2))
    assert [pair.compare(["a.2"]), pair.compare([]), pair.compare(["a.1"])] == [[2], [], [1]]


@both_directions
@pytest.mark.parametrize("known_ms", [None, 10])
def test_a_sender_that_has_started_empty_deletes_no_copy(direction: str, known_ms: int | None) -> None:
    pair = Pair(direction)
    pair.source.known_ms = known_ms
    pair.put("n", None, copy(1, 50_000))
    assert pair.compare() == []


@both_directions
@pytest.mark.parametrize(("known_ms", "is_recorded"), [(None, True), (4999, True), (5000, False)])
def test_both_sites_record_the_age_of_their_oldest_value(
    direction: str, known_ms: int | None, is_recorded: bool
) -> None:
    pair = Pair(direction)
    pair.put("n", Kept(1, 5000), copy(1, 5000))
    pair.source.known_ms = known_ms
    pair.target.known_ms = known_ms
    pair.compare()
    for site in (pair.source, pair.target):
        record = site.retained.get(since_prefix(pair.route.prefix) + pair.route.key)
        assert (record is not None) == is_recorded
        assert record is None or unpack(record)[1]["earlier_ms"] >= 5000


def test_a_value_whose_event_still_waits_is_not_fetched() -> None:
    pair = Pair()
    pair.put("crossed", Kept("crossed", position=5))
    pair.put("waits", Kept("waits", position=6))
    assert pair.compare(up_to=5, after=5) == ["crossed"]
    assert [keywords["names"] for _, keywords in pair.source.calls_of(GET_VALUES)] == [["crossed"]]


def test_a_value_that_changes_during_the_comparison_crosses_with_its_event(monkeypatch: pytest.MonkeyPatch) -> None:
    async def change_first(*args: Any, **keywords: Any) -> bytes:
        pair.put("n", Kept("later", position=6))
        return await FakeRouter.ask_raw(pair.source, *args, **keywords)

    pair = Pair()
    pair.put("n", Kept("listed", position=5))
    monkeypatch.setattr(pair.source, "ask_raw", change_first)
    assert pair.compare(up_to=5) == []


def test_without_a_gap_a_cleared_command_does_not_return() -> None:
    pair = Pair("import")
    pair.put("cleared", Kept("cleared"))
    pair.put("changed", Kept("changed"), copy("former"))
    assert pair.compare(restores=False) == ["changed"]


# ---- topics that cross both ways


@both_directions
@pytest.mark.parametrize(("is_shared", "sent"), [(True, [1]), (False, [])])
def test_a_copy_returns_to_an_empty_site_only_on_a_shared_topic(
    direction: str, is_shared: bool, sent: list[int]
) -> None:
    pair = Pair(direction, is_shared=is_shared)
    pair.target.known_ms = None
    pair.put("n", copy(1, position=9))
    assert pair.compare(up_to=5) == sent


@pytest.mark.parametrize(("is_shared", "sent"), [(True, [1]), (False, [])])
def test_a_mutual_comparison_omits_the_topics_that_cross_one_way(is_shared: bool, sent: list[int]) -> None:
    pair = Pair(is_shared=is_shared)
    pair.put("n", Kept(1))
    assert pair.compare(is_mutual=True) == sent


@pytest.mark.parametrize(
    ("ours", "theirs", "doubts"),
    [
        (Kept(1, 10), Kept(2, 20), (["a.n"], [])),
        (copy(1, 10), copy(2, 20), (["a.n"], [])),
        (Kept(1, 20), Kept(2, 10), ([], ["b.n"])),
        (copy(1), None, ([], ["b.n"])),
        (Kept(1), copy(2), ([], [])),
        (Kept(1), None, ([], [])),
        (Kept(1), copy(1), ([], [])),
    ],
)
def test_a_contested_or_lost_value_stays_in_doubt(ours: Kept, theirs: Kept | None, doubts: object) -> None:
    pair = Pair(is_shared=True)
    pair.put("n", ours, theirs)
    pair.put("other", Kept(0))
    pair.compare()
    assert (pair.route.doubts.take(), pair.opposite.doubts.take()) == doubts


@both_directions
def test_each_contest_causes_one_doubt_although_its_values_recur(direction: str) -> None:
    pair = Pair(direction, is_shared=True)
    doubts = []
    for later_ms, age_ms in ((0, 10), (500, 510), (60_000, 10)):
        pair.source.now_ms = pair.target.now_ms = NOW_MS + later_ms
        pair.put("n", copy("on", age_ms), copy("off", age_ms + 2))
        pair.compare()
        doubts.append(pair.route.doubts.take())
    assert doubts == [["a.n"], [], ["a.n"]]


@both_directions
def test_the_time_of_the_hubs_value_makes_no_contest_new(direction: str) -> None:
    """A hub that cannot list its values has no times, so the doubts would never end."""
    pair = Pair(direction, is_shared=True)
    pair.put("n", copy("on", 10), copy("off", 20))
    pair.compare()
    assert pair.route.doubts.take() == ["a.n"]
    pair.hub.now_ms += 500
    assert (pair.compare(), pair.route.doubts.take()) == (["on"], [])


def test_a_value_that_crosses_one_way_is_never_contested() -> None:
    pair = Pair()
    pair.put("n", Kept(1, 10), Kept(2, 20))
    assert (pair.compare(), pair.route.doubts.take()) == ([1], [])


# ---- two patterns with one target


@both_directions
def test_of_two_patterns_with_one_target_the_younger_value_wins(direction: str) -> None:
    pair = Pair(direction)
    pair.route.rivals = [Route(direction, "c.*", "b.*", SENDER), Route(direction, "d", "b.exact", SENDER)]
    pair.put("younger", Kept("younger", 10), copy("rival"))
    pair.put("older", Kept("older", 30), copy("rival"))
    pair.put("exact", Kept("exact", 30), copy("rival"))
    pair.put("theirs", None, copy("rival"))
    pair.put("gone", None, copy("gone"))
    pair.source.values.update(dict.fromkeys(("c.younger", "c.older", "c.theirs", "d"), Kept("rival", 20)))
    assert pair.compare() == [DELETED, "younger"]


@both_directions
def test_another_patterns_value_is_in_doubt_only_if_the_target_differs(direction: str) -> None:
    pair = Pair(direction)
    rival = Route(direction, "c.*", "b.*", SENDER)
    pair.route.rivals = [rival]
    pair.put("settled", None, copy("rival"))
    pair.put("stale", None, copy("former"))
    pair.put("missing", Kept("older", 30))
    pair.source.values.update(dict.fromkeys(("c.settled", "c.stale", "c.missing"), Kept("rival", 20)))
    assert pair.compare() == []
    assert sorted(rival.doubts.take()) == ["c.missing", "c.stale"]


def test_a_refused_pattern_keeps_its_copies_and_stops_no_value(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse_rival(procedure: str, uri: str, *args: Any, **keywords: Any) -> Any:
        if uri == "c.":
            raise WampError(DENIED, "No permission.")
        return await FakeRouter.ask(pair.source, procedure, uri, *args, **keywords)

    pair = Pair("import")
    pair.route.rivals = [Route("import", "c.*", "b.*", SENDER)]
    pair.put("theirs", None, copy("rival"))
    pair.put("ours", Kept("new"), copy("former"))
    monkeypatch.setattr(pair.source, "ask", refuse_rival)
    assert pair.compare() == ["new"]


def test_the_ages_of_two_patterns_values_count_from_one_moment(monkeypatch: pytest.MonkeyPatch) -> None:
    async def wait_first(*args: Any, **keywords: Any) -> Any:
        pair.source.now_ms += 500
        return await FakeRouter.ask(pair.target, *args, **keywords)

    pair = Pair()
    pair.route.rivals = [Route("export", "c.*", "b.*", SENDER)]
    pair.put("n", Kept("older", 30), copy("rival"))
    pair.source.values["c.n"] = Kept("rival", 520)
    monkeypatch.setattr(pair.target, "ask", wait_first)
    assert pair.compare() == []


@pytest.mark.parametrize(("direction", "sent"), [("export", []), ("import", ["older"])])
def test_only_a_sender_with_ages_can_choose_between_two_patterns(direction: str, sent: list[str]) -> None:
    pair = Pair(direction, can_list=False)
    pair.route.rivals = [Route(direction, "c.*", "b.*", SENDER)]
    pair.put("n", Kept("older", 30))
    pair.source.values["c.n"] = Kept("rival", 20)
    assert pair.compare() == sent


# ---- a hub that cannot list its values


def test_another_error_is_no_reason_to_subscribe() -> None:
    pair = Pair()
    pair.hub.errors[LIST_VALUES] = "wamp.error.unavailable"
    with pytest.raises(WampError, match="unavailable"):
        pair.compare()


def test_a_hub_without_lists_is_asked_once_and_read_for_each_comparison() -> None:
    pair = Pair("import", can_list=False)
    pair.put("gone", None, copy("gone"))
    pair.put("equal", Kept("equal"), copy("equal"))
    assert pair.compare() == []
    pair.put("n", Kept(1))
    assert pair.compare() == [1]
    assert (len(pair.hub.calls_of(LIST_VALUES)), pair.hub.retained) == (1, {})


@pytest.mark.parametrize(("age_ms", "sent"), [(OUTAGE_MS // 2, [1]), (OUTAGE_MS * 2, [])])
def test_only_a_change_since_the_outage_beats_a_hub_without_ages(age_ms: int, sent: list[int]) -> None:
    pair = Pair(is_shared=True, can_list=False)
    pair.put("n", Kept(1, age_ms), Kept(2))
    assert pair.compare() == sent


@pytest.mark.parametrize(("direction", "sent"), [("export", []), ("import", [1])])
def test_of_two_swapped_values_that_of_a_hub_without_ages_wins(direction: str, sent: list[int]) -> None:
    pair = Pair(direction, is_shared=True, can_list=False)
    pair.put("n", copy(1, 0), copy(2, 0))
    assert pair.compare() == sent


def test_a_hub_without_lists_gets_only_the_stored_values_behind_its_mark() -> None:
    pair = Pair(can_list=False)
    pair.put("5", Kept(5, position=5))
    pair.put("6", Kept(6, position=6))
    assert pair.compare(after=5) == [6]
    assert pair.hub.calls_of("subscribe b.") == []


def test_an_import_from_a_hub_without_lists_restores_values_before_the_mark() -> None:
    pair = Pair("import", can_list=False)
    pair.put("5", Kept(5, position=5))
    assert pair.compare(after=5) == [5]


def test_a_receiving_hub_need_not_permit_a_subscription() -> None:
    pair = Pair(is_shared=True, can_list=False)
    pair.hub.errors["subscribe b."] = DENIED
    pair.put("n", Kept(1))
    assert pair.compare() == [1]


def test_a_sending_hub_must_permit_the_pattern_but_not_each_topic() -> None:
    pair = Pair("import", can_list=False)
    pair.put("1", Kept(1))
    pair.put("2", Kept(2))
    pair.hub.errors["subscribe a.1"] = DENIED
    assert pair.compare(["a.1", "a.3"]) == [1]
    pair.hub.errors["subscribe a."] = DENIED
    with pytest.raises(WampError, match=DENIED):
        pair.compare()


def test_a_hub_without_lists_names_whole_topics_for_a_wildcard() -> None:
    async def listed() -> list[str]:
        values = SubscribedValues(Route("import", "a.*.c", None, SENDER), hub.typed, is_source=True, age_ms=0)
        return list((await values.list_of(Names(["a.b.c"]))).values)

    hub = FakeRouter(is_hub=True)
    hub.values.update({"a.b.c": Kept(1), "a.d.c": Kept(2)})
    assert asyncio.run(listed()) == ["a.b.c"]
    assert [each[0] for each in hub.asked] == ["subscribe a.b.c"]


def test_a_malformed_list_is_an_error_of_the_other_site() -> None:
    pair = Pair()
    pair.hub.known_ms = "soon"
    with pytest.raises(WampError, match="wrong result"):
        pair.compare()
