"""The order of receipts, batches and marks, and the limits of an uplink's stored events (protocol rules 639-641)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any, Final, cast

import cbor2
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, FakeSession, brought_by, settle
from wampha.extensions.uplinks.child import crossing, gaps, history, window
from wampha.extensions.uplinks.child.crossing import Crossing
from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.history import LIVE_BYTES_MAX, History
from wampha.extensions.uplinks.child.marks import Mark, Marks, Place
from wampha.extensions.uplinks.child.pages import read_page
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.start import Start, find_start
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.way import Way
from wampha.names.uplinks import GAP, SEQUENCE
from wampha_client import WampError
from wampha_client.relay import Message, pack, unpack

PLACE = Place("s", "e", 0, 0)
NOW = "2027-01-01T00:00:00Z"


def event(position: int, size: int = 0) -> Message:
    return Message("log.a", {}, pack("x" * size), position)


def page_of(events: list[dict[str, Any]], position: int = 0, *, more: bool = False, is_reset: bool = False) -> bytes:
    fields = {"epoch": "e", "position": position, "last": position, "more": more, "missed": False, "now": NOW}
    common = {"timestamp": NOW, "publication": 1, "topic": "log.a", "details": {}}
    return pack({"events": [common | each for each in events], "invalid_epoch": is_reset, **fields})


class Source(FakeSession):
    """A sending site whose history has the events 1 to `newest`."""

    def __init__(self) -> None:
        super().__init__()
        self.newest = 0
        self.limits: Final[list[int]] = []

    async def ask_raw(
        self, _procedure: str, _subscription: int, after: int, epoch: str, limit: int, **_: int
    ) -> bytes:
        self.limits.append(limit)
        end = min(after + limit, self.newest)
        events = [{"publication": each} for each in range(after + 1, end + 1)]
        return page_of(events, end, more=end < self.newest, is_reset=epoch != PLACE.epoch)


class Rig:
    """A crossing that has caught up."""

    def __init__(self) -> None:
        self.source: Final = Source()
        self.target: Final = FakeSession()
        self.history: Final = History(self.source.typed, "")
        way = Way(ROUTE, cast(End, self.source), cast(End, self.target), Status(lambda _: None))
        start = Start(Mark(1, PLACE), None, PLACE, None, [])
        self.crossing: Final = Crossing(way, self.history, start, source=self.source.typed, target=self.target.typed)

    async def publish(self, count: int, size: int = 0) -> None:
        for _ in range(count):
            self.source.newest += 1
            self.history.on_event(event(self.source.newest, size))
        await settle()

    def sent(self) -> list[int]:
        """Return the positions of all events that the receiving site has got."""
        keys = [each.options.get("_key") for batch in self.target.batches for each in batch]
        return [int(key.partition(".")[2], 16) for key in keys if key]


@asynccontextmanager
async def running() -> AsyncIterator[Rig]:
    rig = Rig()
    task = asyncio.create_task(rig.crossing.run())
    await settle()
    rig.target.batches.clear()
    yield rig
    assert not task.done(), task.exception()


def with_rig(test: Callable[[Rig], Coroutine[Any, Any, None]]) -> None:
    async def run() -> None:
        async with running() as rig:
            await test(rig)

    asyncio.run(run())


def test_no_event_leaves_before_the_senders_disks_have_it() -> None:
    async def test(rig: Rig) -> None:
        rig.source.holds = True
        await rig.publish(2)
        assert rig.sent() == []
        assert (await Marks(ROUTE).receipts.read(rig.source.typed))[ROUTE.key].taken.position == 2
        rig.source.answer()
        await settle()
        assert rig.sent() == [1, 2]

    with_rig(test)


def test_each_batch_fits_a_rate_limit_and_ends_with_the_mark_of_its_last_event() -> None:
    async def test(rig: Rig) -> None:
        rig.target.batch_messages_max = 3
        await rig.publish(5)
        assert [len(batch) for batch in rig.target.batches] == [3, 3, 2]
        marks = [cbor2.loads(batch[-1].payload)[1] for batch in rig.target.batches]
        assert [each["place"]["position"] for each in marks] == [2, 4, 5]

    with_rig(test)


def test_each_batch_fits_one_message() -> None:
    async def test(rig: Rig) -> None:
        await rig.publish(5, rig.target.batch_bytes_max // 3)
        assert [len(batch) for batch in rig.target.batches] == [3, 3, 2]

    with_rig(test)


def test_a_sequence_begins_anew_when_no_batch_is_under_way() -> None:
    async def test(rig: Rig) -> None:
        await rig.publish(1)
        await rig.publish(1)
        assert [[each.options[SEQUENCE][1] for each in batch] for batch in rig.target.batches] == [[0, 1], [0, 1]]

    with_rig(test)


def test_the_receipt_follows_the_last_confirmation(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(rig: Rig) -> None:
        await rig.publish(1)
        mark = await Marks(ROUTE).read_mark(rig.target.typed, ROUTE.key)
        receipts = await Marks(ROUTE).receipts.read(rig.source.typed)
        assert mark is not None and receipts[ROUTE.key].confirmed == mark.number

    monkeypatch.setattr(crossing, "_RECEIPT_S", 0)
    with_rig(test)


def test_an_event_that_the_uplink_has_brought_does_not_go_back() -> None:
    async def test(rig: Rig) -> None:
        rig.history.on_event(Message("log.a", brought_by(ROUTE), pack(), 1))
        rig.source.newest = 1
        await rig.publish(1)
        assert rig.sent() == [2]

    with_rig(test)


def test_a_stop_waits_for_the_batches_under_way_and_records_their_confirmation() -> None:
    async def test(rig: Rig) -> None:
        rig.target.holds = True
        await rig.publish(1)
        stop = asyncio.create_task(rig.crossing.finish())
        await settle()
        assert not stop.done()
        rig.target.answer()
        await settle()
        stop.result()
        mark = await Marks(ROUTE).read_mark(rig.target.typed, ROUTE.key)
        receipts = await Marks(ROUTE).receipts.read(rig.source.typed)
        assert mark is not None and receipts[ROUTE.key].confirmed == mark.number

    with_rig(test)


async def refused(rig: Rig, error: BaseException) -> None:
    """Run the crossing until the receiving site has refused its first event."""
    task = asyncio.create_task(rig.crossing.run())
    await settle()
    rig.target.holds = True
    await rig.publish(1)
    rig.target.holds = False
    rig.target.answer(error)
    await settle()
    task.result()


def test_an_event_that_can_never_cross_is_skipped_and_both_sites_learn_of_it() -> None:
    rig = Rig()
    asyncio.run(refused(rig, WampError("wamp.error.payload_size_exceeded")))
    for site in (rig.source, rig.target):
        assert unpack(site.retained[ROUTE.prefix + GAP])[1]["cause"] == "event_refused"
    mark = asyncio.run(Marks(ROUTE).read_mark(rig.target.typed, ROUTE.key))
    assert mark is not None and mark.place.position == 1


@pytest.mark.parametrize("error", [ConnectionError(), WampError("wamp.error.not_authorized")])
def test_any_other_error_ends_the_run_without_a_gap(error: BaseException) -> None:
    rig = Rig()
    with pytest.raises(type(error)):
        asyncio.run(refused(rig, error))
    assert ROUTE.prefix + GAP not in rig.target.retained


def test_a_revoked_subscription_ends_the_run() -> None:
    source = History(Source().typed, "")
    source.on_revoked()
    with pytest.raises(WampError, match="revoked"):
        asyncio.run(source.after(PLACE))


def test_a_new_pattern_starts_before_the_oldest_event_without_a_gap() -> None:
    rig = Rig()
    rig.source.newest = 1 << 53
    start = asyncio.run(find_start(ROUTE, rig.history, rig.source.typed, rig.target.typed))
    assert (start.place.position, start.gap) == (1 << 52, None)


@pytest.mark.parametrize(("epoch", "gap"), [(PLACE.epoch, None), ("forgotten", gaps.SENDER_RESET)])
def test_a_sender_without_a_receipt_reports_a_gap_unless_it_knows_the_marks_epoch(
    epoch: str, gap: gaps.Gap | None
) -> None:
    rig = Rig()
    rig.source.newest = 9
    mark = Marks(ROUTE).mark(Mark(1, Place("s", epoch, 5, 5)))
    rig.target.retained[mark.topic] = mark.payload
    start = asyncio.run(find_start(ROUTE, rig.history, rig.source.typed, rig.target.typed))
    assert (start.place.position, start.gap) == (5, gap)


def test_both_directions_of_a_pattern_keep_their_receipts_apart() -> None:
    imported = Route("import", "log.*", None, {"session": 1, "authid": "ship1", "authrole": "uplink"})
    topics = [Marks(route).receipt(PLACE, 1).topic for route in (ROUTE, imported)]
    assert topics == [f"{ROUTE.prefix}exported.{ROUTE.key}", f"{ROUTE.prefix}imported.{imported.key}"]


@pytest.mark.limit("BATCHES_MAX")
@pytest.mark.parametrize(("late_s", "sizes"), [(60, [2, 4, 8, 16, 16]), (-1, [1, 1, 1, 1, 1])])
def test_more_batches_are_under_way_while_the_answers_are_quick(
    monkeypatch: pytest.MonkeyPatch, late_s: float, sizes: list[int]
) -> None:
    async def test(rig: Rig) -> None:
        rig.target.batch_messages_max = 2
        rig.target.holds = True
        await rig.publish(100)
        for size in sizes:
            assert len(rig.target.batches) == size
            rig.target.batches.clear()
            rig.target.answer()
            await settle()

    monkeypatch.setattr(window, "_LATE_S", late_s)
    with_rig(test)


@pytest.mark.limit("LIVE_BYTES_MAX", "_PAGE_GROWTH_MAX")
def test_live_events_above_the_limit_come_from_the_history_in_growing_pages() -> None:
    async def test(rig: Rig) -> None:
        await rig.publish(200, LIVE_BYTES_MAX // 10)
        await rig.publish(1)
        assert rig.sent() == list(range(1, 202))
        assert rig.source.limits[1:3] == [16, 128]
        rig.source.limits.clear()
        await rig.publish(1)
        assert (rig.sent()[-1], rig.source.limits) == (202, []), "live events need no page again"

    with_rig(test)


def test_a_quiet_pattern_renews_its_mark(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(rig: Rig) -> None:
        await settle()
        assert rig.target.batches
        assert rig.sent() == []

    monkeypatch.setattr(history, "_QUIET_S", 0)
    with_rig(test)


def test_an_event_that_the_receiver_refuses_and_then_passes_is_a_gap() -> None:
    async def run() -> None:
        task = asyncio.create_task(rig.crossing.run())
        await settle()
        rig.target.holds = True
        await rig.publish(1)
        rig.target.holds = False
        rig.target._unanswered.pop(0).set_result(WampError("wamp.error.not_authorized"))
        rig.target.answer()
        await settle()
        task.result()

    rig = Rig()
    asyncio.run(run())
    assert unpack(rig.target.retained[ROUTE.prefix + GAP])[1]["count"] == 1


def test_the_receipt_holds_an_event_until_the_receiver_has_confirmed_it(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read(rig: Rig) -> int | None:
        return (await Marks(ROUTE).receipts.read(rig.source.typed))[ROUTE.key].read

    async def test(rig: Rig) -> None:
        rig.target.holds = True
        await rig.publish(2)
        assert (await read(rig), rig.crossing.is_idle) == (0, False)
        rig.target.answer()
        await settle()
        assert (await read(rig), rig.crossing.is_idle) == (2, True)

    monkeypatch.setattr(crossing, "_RECEIPT_S", 0)
    with_rig(test)


_VALUES = st.recursive(
    st.none() | st.integers() | st.floats() | st.text() | st.binary(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=5,
)
_KWARGS = st.dictionaries(st.sampled_from(["events", "args", "k"]), _VALUES)


@settings(max_examples=30)
@given(st.lists(st.tuples(st.lists(_VALUES)) | st.tuples(st.lists(_VALUES), _KWARGS), max_size=3))
def test_a_page_keeps_the_bytes_of_each_payload(payloads: list[tuple[Any, ...]]) -> None:
    page = read_page(page_of([dict(zip(("args", "kwargs"), each, strict=False)) for each in payloads]))
    assert [each.payload for each in page.events] == list(map(cbor2.dumps, payloads))
