"""The place at which a stored pattern continues, after a loss of data or an edit (protocol rules 642, 650, 652)."""

from __future__ import annotations

import asyncio
from typing import Any, Final, cast

import pytest

from tests.unit.extensions.uplinks.fake_routers import EPOCH, FIRST, SERIES, FakeRouter
from tests.unit.extensions.uplinks.fake_sessions import SENDER, settle
from wampha.extensions.uplinks.child import formers
from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.formers import FormerReceipts
from wampha.extensions.uplinks.child.history import History
from wampha.extensions.uplinks.child.marks import Mark, Marks, Place, PlainPlace, Receipt
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.start import Start, find_start
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.way import race
from wampha.names.uplinks import COUNT_BACKLOG, GAP
from wampha_client.relay import Message, pack, unpack

both_directions = pytest.mark.parametrize("direction", ["export", "import"])


def at(number: int, epoch: str = EPOCH) -> Place:
    return Place(SERIES, epoch, FIRST + number, FIRST + number)


class Pair:
    """Two sites with the route `log.a.*`. The sender's history has had the events 1 to 9."""

    def __init__(self, direction: str = "export", *, dropped: int = 0) -> None:
        self.route: Final = Route(direction, "log.a.*", None, SENDER)
        self.source: Final = FakeRouter()
        self.target: Final = FakeRouter()
        self.home: Final = self.source if self.route.is_export else self.target
        positions = [FIRST + number for number in range(1, 10)]
        self.source.dropped = positions[:dropped]
        self.source.events = positions[dropped:]

    def marks(self, pattern: str = "log.a.*") -> Marks:
        return Marks(Route(self.route.direction, pattern, None, SENDER))

    def has_crossed(self, pattern: str = "log.a.*", *, mark: int | None, taken: int, confirmed: int = 0) -> None:
        """Each mark has its event's number."""
        self.source.hold(self.marks(pattern).receipt(at(taken), confirmed))
        if mark is not None:
            self.target.hold(self.marks(pattern).mark(Mark(mark, at(mark))))

    def start(self) -> Start:
        history = History(self.source.typed, "")
        return asyncio.run(find_start(self.route, history, self.source.typed, self.target.typed))

    def outcome(self) -> tuple[int, str | None]:
        """Return the number of the event behind which the route continues, and the cause of its gap."""
        start = self.start()
        return start.place.position - FIRST, start.gap and start.gap.cause

    async def receipts(self) -> dict[str, Receipt]:
        return await self.marks().receipts.read(self.source.typed)


@pytest.mark.parametrize(
    ("direction", "mark", "outcome"),
    [
        ("export", 5, (5, None)),
        ("import", 5, (5, None)),
        ("export", 2, (2, None)),
        ("import", 2, (7, "receiver_reset")),
        ("export", None, (7, "receiver_reset")),
        ("import", None, (7, "receiver_reset")),
    ],
)
def test_the_hubs_record_decides(direction: str, mark: int | None, outcome: object) -> None:
    pair = Pair(direction)
    pair.has_crossed(mark=mark, taken=7, confirmed=5)
    assert pair.outcome() == outcome
    assert pair.start().formers == []


@pytest.mark.parametrize(("reset_at", "number"), [(5, 5), (1, 3)])
def test_a_restored_sender_continues_with_its_new_data_but_not_before_its_receipt(reset_at: int, number: int) -> None:
    pair = Pair()
    pair.source.reset_at = FIRST + reset_at
    pair.has_crossed(mark=8, taken=3)
    assert pair.outcome() == (number, "sender_reset")


@pytest.mark.parametrize(("dropped", "outcome"), [(0, (0, None)), (2, (2, "history_dropped"))])
def test_a_new_pattern_reports_only_the_unread_events_that_are_lost(dropped: int, outcome: object) -> None:
    assert Pair(dropped=dropped).outcome() == outcome


# ---- edits


@both_directions
@pytest.mark.parametrize(("mark", "number"), [(4, 4), (None, 6), (8, 6)])
def test_a_former_pattern_has_passed_the_events_up_to_its_valid_mark(
    direction: str, mark: int | None, number: int
) -> None:
    pair = Pair(direction)
    pair.has_crossed("log.a.b.*", mark=mark, taken=6)
    pair.has_crossed("other.*", mark=9, taken=9)
    (former,) = pair.start().formers
    events = [
        Message(topic, {}, pack(), FIRST + each) for topic in ("log.a.b.n", "log.a.c") for each in (number, number + 1)
    ]
    assert list(map(former.has_passed, events)) == [True, False, False, False]


@pytest.mark.parametrize(("direction", "number"), [("export", 2), ("import", 6)])
def test_only_a_restored_hub_gets_a_former_patterns_events_again(direction: str, number: int) -> None:
    pair = Pair(direction)
    pair.has_crossed("log.*", mark=2, taken=6, confirmed=5)
    assert [each.place for each in pair.start().formers] == [at(number)]


@pytest.mark.parametrize(
    ("mark", "dropped", "outcome"),
    [(3, 0, (3, None)), (3, 3, (3, None)), (7, 0, (5, None)), (3, 4, (5, "history_dropped"))],
)
def test_an_edited_pattern_gets_the_events_that_waited_beyond_the_limit(
    mark: int, dropped: int, outcome: object
) -> None:
    pair = Pair(dropped=dropped)
    pair.source.begins_after = FIRST + 5
    pair.has_crossed("log.a.b.*", mark=mark, taken=mark)
    assert pair.outcome() == outcome


def test_the_gap_of_an_edited_pattern_counts_only_the_events_that_had_yet_to_cross() -> None:
    pair = Pair(dropped=5)
    pair.has_crossed("log.*", mark=3, taken=3)
    assert pair.start().gap.events == 2


@pytest.mark.parametrize(
    ("former", "mark", "dropped", "number"),
    [("log.*", 6, 5, 5), ("log.*", 4, 5, 2), ("log.a.b.*", 6, 5, 2), ("log.*", 1, 5, 2), ("log.*", 6, 0, 2)],
)
def test_a_restored_pattern_skips_only_the_losses_that_a_wider_one_has_passed(
    former: str, mark: int, dropped: int, number: int
) -> None:
    pair = Pair(dropped=dropped)
    pair.has_crossed(mark=2, taken=2)
    pair.has_crossed(former, mark=mark, taken=mark)
    assert pair.outcome() == (number, None)


@both_directions
@pytest.mark.parametrize(("epoch", "number"), [(EPOCH, 6), ("before a restore", 4)])
def test_the_record_of_a_plain_pattern_becomes_a_receipt(direction: str, epoch: str, number: int) -> None:
    pair = Pair(direction)
    pair.source.reset_at = FIRST + 4
    for uri in ("log.a.", "other."):
        pair.home.hold(pair.marks(f"{uri}*").plain_place(PlainPlace("prefix", uri, epoch, FIRST + 6, FIRST + 3)))
    (former,) = pair.start().formers
    sent = [each for each in range(1, 10) if former.has_sent(Message("log.a.n", {}, pack(), FIRST + each))]
    assert sent == list(range(3, number + 1))
    assert [each.holds for each in asyncio.run(pair.receipts()).values()] == [False]
    assert [each.uri for each in asyncio.run(pair.marks().read_plain_places(pair.home.typed)).values()] == ["other."]


def release(pair: Pair, *steps: Any) -> list[list[str]]:
    """Release the former receipts. Return the patterns that hold events, at first and after each step."""
    holding = []

    async def watch() -> None:
        for step in (lambda: None, *steps):
            step()
            await settle()
            holding.append(sorted(each.uri for each in (await pair.receipts()).values() if each.holds))

    far = pair.target if pair.route.is_export else pair.source
    ends = (cast(End, pair.home), cast(End, far))
    opposite = Route("import" if pair.route.is_export else "export", "*", None, SENDER)  # it is no heir
    receipts = FormerReceipts(*ends, Status(lambda _: None), prefix=pair.route.prefix, routes=[pair.route, opposite])
    asyncio.run(race(receipts.run(), watch()))
    return holding


@both_directions
def test_a_former_receipt_holds_its_events_until_its_heir_has_one(
    direction: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(formers, "pauses", lambda: [0] * 1000)
    pair = Pair(direction)
    pair.has_crossed("log.*", mark=2, taken=2)
    pair.has_crossed("other.*", mark=2, taken=2)
    released = pair.marks().receipts.retaining(pair.route.key, Receipt("prefix", "log.a.", at(1), 0, holds=False))
    holding = release(pair, lambda: pair.source.hold(released), lambda: pair.has_crossed(mark=2, taken=2))
    assert holding == [["log."], ["log."], ["log.a."]]
    counts = [keywords for _, keywords in pair.source.calls_of(COUNT_BACKLOG)]
    assert counts == [{}, {"without": [pair.marks().receipt_topic]}]
    assert pair.route.prefix + GAP not in pair.source.retained


@both_directions
@pytest.mark.parametrize("pattern", ["other.*", "other.*.n", "other"])
def test_both_sites_learn_of_the_waiting_events_of_a_removed_pattern(direction: str, pattern: str) -> None:
    pair = Pair(direction)
    pair.source.waiting = 3
    pair.has_crossed(pattern, mark=2, taken=2)
    assert release(pair) == [[]]
    for site in (pair.source, pair.target):
        gap = unpack(site.retained[pair.route.prefix + GAP])[1]
        assert [gap[name] for name in ("direction", "pattern", "cause", "count")] == [
            direction,
            pattern,
            "pattern_changed",
            3,
        ]


def test_the_receipts_are_read_once_if_none_must_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(formers, "pauses", lambda: [0] * 1000)
    pair = Pair()
    release(pair)
    assert [len(site.asked) for site in (pair.source, pair.target)] == [2, 1], "the test reads the exports too"
