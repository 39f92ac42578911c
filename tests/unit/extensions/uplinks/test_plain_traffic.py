"""The outcomes of an uplink's plain events and calls, and its planned stop."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, settle
from tests.unit.extensions.uplinks.stalled_line import Line
from wampha.extensions.uplinks.child.procedures import Procedures
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.topics import BACKLOG_BYTES_MAX, Topics
from wampha_client import WampError
from wampha_client.relay import Answer, Failure, Message, pack, unpack

TOO_LARGE = "wamp.error.payload_size_exceeded"

# ---- events


@pytest.mark.parametrize(
    ("error", "counter", "problems"),
    [
        (None, "events", []),
        (WampError(TOO_LARGE), "events_dropped", ["dropped"]),
        (WampError("wamp.error.not_authorized"), "events_dropped", ["refused"]),
    ],
)
def test_the_status_shows_the_outcome_of_an_event(error: Failure, counter: str, problems: list[str]) -> None:
    line = Line(Topics)

    def steps() -> None:
        line.publish(1)
        line.target.catch_up(error)

    line.run(steps)
    assert +line.status.counts == {counter: 1}
    assert [kind for kind, _ in line.status.problems] == problems


def test_a_retained_event_crosses_once() -> None:
    line = Line(Topics)

    def steps() -> None:
        for number in (1, 2, 2):
            line.publish(number, _retain=True)

    line.run(steps)
    assert line.crossed() == [1, 2]


def test_a_dropped_retained_event_crosses_when_the_line_has_caught_up() -> None:
    line = Line(Topics)

    async def steps() -> None:
        line.publish(1, BACKLOG_BYTES_MAX)
        line.publish(2, _retain=True)
        line.source.handlers.clear()
        line.target.catch_up()
        await settle()
        line.publish(2, retained=True)  # to the subscription that asks for the retained events again

    line.run(steps)
    assert line.crossed() == [1, 2]


def test_a_stop_passes_on_the_events_under_way_and_waits_for_their_answers() -> None:
    line = Line(Topics)

    async def flush() -> None:
        line.publish(1)

    async def steps() -> None:
        stop = asyncio.create_task(line.way.finish())
        await settle()
        assert line.crossed() == [1] and not stop.done()
        line.target.catch_up()
        await settle()
        assert stop.done()

    line.source.flush = flush
    line.run(steps)


# ---- calls


def call(line: Line) -> list[Answer]:
    """Start a call, and return the list that gets its answers."""
    answers: list[Answer] = []

    def take(answer: Answer) -> bool:
        answers.append(answer)
        return True

    message = Message("log.run", {}, pack(), 1)
    line.target.handlers[0](
        SimpleNamespace(message=message, is_interrupted=False, answer=take, when_interrupted=id, forget=id)
    )
    return answers


def test_a_caller_gets_exactly_the_callees_result() -> None:
    line = Line(Procedures)
    result = Answer(None, {}, pack(42))

    def steps() -> None:
        answers = call(line)
        line.source.calls[0](result)
        line.source.catch_up()
        assert answers == [result]

    line.run(steps)


def test_a_caller_learns_that_its_call_may_have_run_if_the_line_breaks() -> None:
    line = Line(Procedures)

    def steps() -> None:
        answers = call(line)
        line.source.catch_up(ConnectionError())
        (answer,) = answers
        assert (answer.error, unpack(answer.payload)[1]) == ("wamp.error.canceled", {"outcome": "unknown"})

    line.run(steps)


def test_a_call_waits_for_the_line_and_is_then_sent_once() -> None:
    line = Line(Procedures)

    async def steps() -> None:
        line.source.current = None
        answers = call(line)
        line.source.current = line.source
        await settle()
        assert (answers, len(line.source.calls)) == ([], 1)

    line.run(steps)


def test_a_renamed_procedure_has_its_own_name_at_the_callees_site() -> None:
    renamed = Route("export", "log.*", "ship1.log.*", {"session": 1, "authid": "ship1", "authrole": "uplink"})
    assert renamed.procedure("ship1.log.run") == ROUTE.procedure("log.run") == "log.run"
