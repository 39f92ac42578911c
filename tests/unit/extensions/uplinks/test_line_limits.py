"""The limits of plain events and calls on a slow line, and those of a chain of sites."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Final, cast

import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE
from tests.unit.extensions.uplinks.stalled_line import Line
from wampha.extensions.uplinks.child import topics
from wampha.extensions.uplinks.child.procedures import CALL_BYTES_MAX, Procedures
from wampha.extensions.uplinks.child.route import HOPS_MAX
from wampha.extensions.uplinks.child.topics import BACKLOG_BYTES_MAX, LAG_MAX_S, Topics
from wampha.extensions.uplinks.child.way import race
from wampha_client import WampError
from wampha_client.relay import Answer, Message, pack

MIB: Final = 1 << 20


@pytest.mark.limit("BACKLOG_BYTES_MAX")  # drops new events, and reports that
def test_large_events_are_dropped_by_their_bytes_until_the_line_has_caught_up() -> None:
    line = Line(Topics)
    fitting = BACKLOG_BYTES_MAX // MIB

    def steps() -> None:
        for number in range(fitting + 3):
            line.publish(number, MIB)
        line.target.catch_up()
        line.publish(100, MIB)

    line.run(steps)
    assert line.crossed() == [*range(fitting), 100]
    assert line.status.counts["events_dropped"] == 3
    assert "too slow" in line.status.problems["dropped", ROUTE.name]


@pytest.mark.limit("LAG_MAX_S")  # drops new events
def test_events_are_dropped_while_an_earlier_one_waits_too_long(monkeypatch: pytest.MonkeyPatch) -> None:
    times = [0.0]
    monkeypatch.setattr(topics, "time", SimpleNamespace(monotonic=lambda: times[-1]))
    line = Line(Topics)

    def steps() -> None:
        for number, now in enumerate((0, LAG_MAX_S, LAG_MAX_S + 0.1)):
            times.append(now)
            line.publish(number)
        line.target.catch_up()
        line.publish(3)

    line.run(steps)
    assert line.crossed() == [0, 1, 3]


@pytest.mark.parametrize(("handled", "crossed", "dropped"), [({1, 2, 4}, [3, 5], 0), (None, [4, 5], 3)])
def test_a_successor_passes_only_the_events_that_its_predecessor_has_not(
    handled: set[int] | None, crossed: list[int], dropped: int
) -> None:
    line = Line(Topics)
    way = cast(Topics, line.way)
    way.hold()

    def steps() -> None:
        for number in (1, 2, 3):
            line.publish(number)
        assert line.crossed() == []
        way.release(handled)
        line.publish(4)
        line.publish(5)

    line.run(steps)
    assert (line.crossed(), line.status.counts["events_dropped"]) == (crossed, dropped)


@pytest.mark.limit("CALL_BYTES_MAX")  # unavailable
def test_calls_fail_at_once_while_the_line_is_full() -> None:
    line = Line(Procedures)
    answers: list[Answer] = []

    def call() -> None:
        incoming = SimpleNamespace(
            message=Message("log.run", {}, pack(bytes(MIB)), 1),
            is_interrupted=False,
            answer=answers.append,
            when_interrupted=lambda _: None,
            forget=lambda _: None,
        )
        line.target.handlers[0](incoming)

    def steps() -> None:
        for _ in range(CALL_BYTES_MAX // MIB + 1):
            call()
        line.source.catch_up()
        call()

    line.run(steps)
    assert [each.error for each in answers] == ["wamp.error.unavailable"]
    assert len(line.source.waiting) == 1


@pytest.mark.limit("HOPS_MAX")  # an event stays, and a call fails with no_such_procedure
@pytest.mark.parametrize(("uplinks", "crosses"), [(HOPS_MAX - 1, True), (HOPS_MAX, False)])
def test_a_message_crosses_a_limited_number_of_uplinks(uplinks: int, crosses: bool) -> None:
    senders = [{"session": number, "authid": "other", "authrole": "uplink"} for number in range(1 + uplinks)]
    assert (ROUTE.onward({"forward_for": senders}, "caller") is not None) == crosses


def test_a_race_raises_only_an_error_that_was_raised() -> None:
    async def end(*, raises: bool) -> WampError:
        reason = WampError("wamp.close.normal")
        if raises:
            raise reason
        return reason

    asyncio.run(race(end(raises=False), asyncio.sleep(60)))
    with pytest.raises(WampError):
        asyncio.run(race(end(raises=True), asyncio.sleep(60)))
