"""A stored pattern from its start: the receiver's check, its values, its edits and its backlog (rules 639-652)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any, Final, cast

import pytest

from tests.unit.extensions.uplinks.fake_routers import EPOCH, FIRST, SERIES, FakeRouter, Kept
from tests.unit.extensions.uplinks.fake_sessions import SENDER, brought_by, settle
from wampha.extensions.uplinks.child import backlog, crossing, stored
from wampha.extensions.uplinks.child.backlog import Backlog, Waiting
from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.marks import Mark, Marks, Place, PlainPlace
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.stored import Stored
from wampha.extensions.uplinks.child.way import race
from wampha.names.uplinks import COUNT_BACKLOG, GAP, LIST_VALUES, UPLINKS, WAITED_MS
from wampha.names.uri import HISTORY_POSITION, HISTORY_RESUME
from wampha.state.session_updates import CLEAR
from wampha_client.relay import Publication, unpack


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored, "_LOOK_S", 0)
    monkeypatch.setattr(stored, "_LOOK_PART", 0)
    monkeypatch.setattr(crossing, "_COMPARE_S", 0)


class Pair:
    """Two sites with the route `log.*`. The sender's history has had the events 1 to 5."""

    def __init__(self, direction: str = "export", *, mark: int | None = None, dropped: int = 0) -> None:
        self.route: Final = Route(direction, "log.*", None, SENDER)
        self.source: Final = FakeRouter(is_hub=direction == "import")
        self.target: Final = FakeRouter(is_hub=direction == "export")
        self.status: Final = Status(lambda _: None)
        self.way: Final = Stored(self.route, cast(End, self.source), cast(End, self.target), self.status)
        positions = [FIRST + number for number in range(1, 6)]
        self.source.dropped = positions[:dropped]
        self.source.events = positions[dropped:]
        if mark is not None:
            place = Place(SERIES, EPOCH, FIRST + mark, FIRST + mark)
            self.source.hold(Marks(self.route).receipt(place, 1))
            self.target.hold(Marks(self.route).mark(Mark(1, place)))

    def share(self) -> None:
        self.route.opposites = [Route("import" if self.route.is_export else "export", "log.*", None, SENDER)]

    def drive(self, steps: Callable[[], Awaitable[None]] = settle) -> None:
        """Run the route until it waits, and then during the steps."""

        async def when_ready() -> None:
            await settle()
            await steps()

        asyncio.run(race(self.way.run(), when_ready()))

    def run(self, steps: Callable[[], Awaitable[None]] = settle) -> list[Any]:
        """Return the number of each event that has crossed, and each compared value."""
        self.drive(steps)
        sent = [each for batch in self.target.batches for each in batch if not each.topic.startswith(UPLINKS)]
        keys = [each.options.get("_key") for each in sent]
        return [
            int(key.partition(".")[2], 16) - FIRST if key else unpack(each.payload)[0][0]
            for key, each in zip(keys, sent, strict=True)
        ]

    def gap(self) -> tuple[str, int | None] | None:
        notice = self.target.retained.get(self.route.prefix + GAP)
        return notice and (unpack(notice)[1]["cause"], unpack(notice)[1]["count"])

    def backlog_bytes(self) -> int:
        return self.status.backlogs[self.route.name]()[0]


def test_no_event_crosses_to_a_site_without_an_ordered_history() -> None:
    pair = Pair()
    pair.target.is_ordered = False
    assert pair.run() == []
    assert "no ordered history" in pair.status.problems["refused", pair.route.name]


@pytest.mark.parametrize(("error", "sent"), [("no_such_procedure", [4, 5]), ("not_authorized", [])])
def test_only_a_hub_without_the_procedure_needs_no_ordered_history(error: str, sent: list[int]) -> None:
    pair = Pair(mark=3)
    pair.target.errors[HISTORY_POSITION] = f"wamp.error.{error}"
    assert pair.run() == sent


def test_a_route_that_has_finished_sends_nothing() -> None:
    pair = Pair()
    asyncio.run(pair.way.finish())
    assert pair.run() == []


# ---- values


@pytest.mark.parametrize(
    ("mark", "dropped", "sent", "gap"),
    [(2, 2, [3, 4, 5], None), (1, 2, ["value", 3, 4, 5], ("history_dropped", 1))],
)
def test_the_values_are_compared_before_the_events_behind_a_gap(
    mark: int, dropped: int, sent: list[Any], gap: object
) -> None:
    pair = Pair(mark=mark, dropped=dropped)
    pair.source.values["log.n"] = Kept("value", position=FIRST + 1)
    assert (pair.run()[:4], pair.gap()) == (sent, gap)


def test_a_value_that_a_deadline_has_dropped_among_the_events_follows_them() -> None:
    pair = Pair(mark=2)
    pair.source.dropped = [pair.source.events.pop(3)]
    pair.source.values["log.n"] = Kept("value", position=FIRST + 4)
    assert (pair.run(), pair.gap()) == ([3, 5, "value"], ("history_dropped", 1))


def test_a_new_site_gets_the_values_without_an_event_first() -> None:
    pair = Pair("import")
    pair.source.begins_after = FIRST + 3
    pair.source.values.update({"log.old": Kept("old", position=FIRST + 3), "log.a": Kept("new", position=FIRST + 4)})
    assert (pair.run(), pair.gap()) == (["old", 4, 5], None)


def test_a_shared_pattern_repairs_a_swap_and_restores_no_cleared_command() -> None:
    pair = Pair("import", mark=3)
    pair.share()
    pair.source.values.update({"log.cleared": Kept("cleared"), "log.n": Kept("original")})
    pair.target.values["log.n"] = Kept("copy", is_copy=True)

    async def doubt() -> None:
        pair.route.doubts.add("log.cleared")
        await settle()

    assert pair.run(doubt) == [4, 5, "original"]
    assert len(pair.target.calls_of(LIST_VALUES)) == 2


@pytest.mark.parametrize(("is_shared", "compared"), [(False, []), (True, [None, ["a"]])])
def test_only_a_value_that_crosses_both_ways_is_compared_after_its_event(is_shared: bool, compared: list[Any]) -> None:
    pair = Pair(mark=3)
    if is_shared:
        pair.share()
    pair.source.details[FIRST + 4] = {"_retain": True}
    assert pair.run() == [4, 5]
    assert [keywords.get("names") for _, keywords in pair.target.calls_of(LIST_VALUES)] == compared


def test_an_expired_message_is_a_gap_and_puts_its_value_in_doubt() -> None:
    pair = Pair(mark=2)
    pair.source.age_ms = 61_000
    expiry = {"_mqtt": {"message_expiry": 60}}
    pair.source.details[FIRST + 3] = {**expiry, "_retain": True}
    pair.source.details[FIRST + 4] = {**expiry, **brought_by(pair.route)}
    assert (pair.run(), pair.gap()) == ([5], ("request_expired", 1))
    assert [keywords["names"] for _, keywords in pair.target.calls_of(LIST_VALUES)] == [["a"]]


# ---- a clear and a change that have crossed each other


def crossed(direction: str = "export", *, clear: Kept | None) -> Pair:
    """Return sites where event 4 is a change that is 5 s old, and event 5 a clear that the opposite route has brought.

    The target already has the change's copy. `clear` is the last one that the source's history reports.
    """
    pair = Pair(direction, mark=3)
    pair.share()
    pair.source.details[FIRST + 4] = {"_retain": True}
    pair.source.details[FIRST + 5] = {"_retain": True, CLEAR: True, **brought_by(pair.route)}
    pair.target.values["log.a"] = Kept("change", 5000, is_copy=True)
    if clear is not None:
        pair.source.clears["log.a"] = clear
    return pair


def brought_clear(age_ms: int, position: int = FIRST + 5) -> Kept:
    return Kept(None, age_ms, is_copy=True, position=position)


def values_sent_to(site: FakeRouter) -> list[Publication]:
    """Return the publications that are neither stored events nor the uplink's records."""
    sent = [each for batch in site.batches for each in batch]
    return [each for each in sent if "_key" not in each.options and not each.topic.startswith(UPLINKS)]


@pytest.mark.parametrize("direction", ["export", "import"])
@pytest.mark.parametrize(
    ("clear", "returns"),
    [
        (brought_clear(60_000), True),
        (None, True),
        (brought_clear(1000), False),
        (Kept(None, 60_000, position=FIRST + 6), False),
    ],
    ids=["earlier", "unknown", "later", "the source's own"],
)
def test_a_change_returns_unless_the_last_clear_beats_it(direction: str, clear: Kept | None, returns: bool) -> None:
    pair = crossed(direction, clear=clear)
    pair.drive()
    returned = [(each.topic, unpack(each.payload)[0], each.options["retain"]) for each in values_sent_to(pair.source)]
    assert returned == ([("log.a", ["change"], True)] if returns else [])


def test_a_change_replaces_no_value_that_has_followed_the_clear() -> None:
    pair = crossed(clear=brought_clear(60_000))
    pair.source.values["log.a"] = Kept("latest", is_copy=True)
    pair.drive()
    assert values_sent_to(pair.source) == []


def test_the_deletion_of_an_earlier_change_counts_as_just_as_old() -> None:
    pair = crossed(clear=brought_clear(1000))
    pair.drive()
    options = values_sent_to(pair.target)[0].options
    assert (options[CLEAR], options[WAITED_MS], options["exclude_me"]) == (True, 5000, False)


def test_a_clear_is_decided_after_the_change_has_arrived_and_before_the_mark_passes() -> None:
    pair = crossed(clear=brought_clear(60_000))
    pair.target.holds = True
    pair.source.errors[LIST_VALUES] = "wamp.error.unavailable"

    async def confirm() -> None:
        assert pair.target.calls_of(LIST_VALUES) == []
        pair.target.holds = False
        pair.target.answer()
        await settle()
        assert pair.target.calls_of(LIST_VALUES)
        mark = await Marks(pair.route).read_mark(pair.target.typed, pair.route.key)
        assert mark.place.position == FIRST + 4

    pair.drive(confirm)


def test_a_change_does_not_return_while_the_opposite_route_sends_a_batch() -> None:
    pair = crossed(clear=brought_clear(60_000))
    lock = pair.route.opposites[0].batch_lock
    asyncio.run(lock.acquire())

    async def release() -> None:
        assert pair.source.calls_of(LIST_VALUES) == []
        lock.release()
        await settle()

    pair.drive(release)
    assert len(values_sent_to(pair.source)) == 1


def test_no_batch_leaves_while_the_opposite_route_returns_a_change() -> None:
    pair = Pair(mark=3)
    asyncio.run(pair.route.batch_lock.acquire())
    assert pair.run() == []


@pytest.mark.parametrize(("position", "deletions"), [(FIRST + 5, 1), (FIRST + 6, 0)])
def test_no_comparison_deletes_a_copy_before_the_route_has_read_its_clear(position: int, deletions: int) -> None:
    pair = crossed(clear=brought_clear(60_000, position))
    pair.source.details.clear()
    pair.drive()
    assert len(values_sent_to(pair.target)) == deletions


# ---- a move from `topics`


@pytest.mark.parametrize(("since", "gap"), [(1, None), (2, ("pattern_changed", None))])
def test_a_moved_pattern_repeats_no_event_and_reports_those_that_it_may_have_missed(since: int, gap: object) -> None:
    pair = Pair()
    pair.source.hold(Marks(pair.route).plain_place(PlainPlace("prefix", "log.", EPOCH, FIRST + 3, FIRST + since)))
    assert (pair.run(), pair.gap()) == ([4, 5], gap)


# ---- the backlog


def test_a_backlog_grows_older_from_its_count_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "time", SimpleNamespace(monotonic=iter((100.0, 103.0)).__next__))
    counted = Backlog()
    counted.set(Waiting(events=1, bytes=50, age_ms=2000))
    assert counted.figures() == (50, 5.0)


def test_an_export_counts_its_backlog_in_an_outage() -> None:
    pair = Pair()
    pair.target.is_ordered = False
    pair.source.waiting = 3

    async def lose_the_sender() -> None:
        assert pair.backlog_bytes() == 300
        pair.source.current = None
        await settle()

    pair.run(lose_the_sender)
    assert pair.backlog_bytes() == 0


def test_unconfirmed_events_are_a_backlog() -> None:
    pair = Pair("import", mark=3)
    pair.target.holds = True
    pair.source.waiting = 2
    pair.run()
    assert pair.backlog_bytes() == 200
    assert pair.source.calls_of(COUNT_BACKLOG)[-1][0][1] == FIRST + 3


@pytest.mark.parametrize(
    ("direction", "is_shared", "counter", "counts"),
    [
        ("export", False, "calls", True),
        ("import", False, "events", False),
        ("import", True, "calls", False),
        ("import", True, "events", True),
        ("import", True, "stored_events", True),
    ],
)
def test_an_idle_import_counts_only_after_the_uplink_has_added_to_its_history(
    direction: str, is_shared: bool, counter: str, counts: bool
) -> None:
    pair = Pair(direction, mark=3)
    if is_shared:
        pair.share()

    async def send() -> None:
        pair.source.asked.clear()
        pair.status.counts[counter] += 1
        await settle()

    pair.run(send)
    assert bool(pair.source.calls_of(COUNT_BACKLOG)) == counts


@pytest.mark.parametrize("waiting", [0, 1])
def test_an_idle_route_passes_the_events_that_its_subscription_never_gets(waiting: int) -> None:
    pair = Pair(mark=3)

    async def hide_an_event() -> None:
        pair.source.asked.clear()
        pair.source.waiting = waiting
        await settle()

    pair.run(hide_an_event)
    assert bool(pair.source.calls_of(HISTORY_RESUME)) == bool(waiting)
