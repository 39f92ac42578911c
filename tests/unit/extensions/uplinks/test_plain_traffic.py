"""The outcomes of an uplink's plain events and calls, and its planned stop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import cbor2
import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, settle
from tests.unit.extensions.uplinks.stalled_line import Line
from wampha.extensions.uplinks.child import topics
from wampha.extensions.uplinks.child.procedures import Procedures
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.topics import BACKLOG_BYTES_MAX, Topics
from wampha_client import WampError
from wampha_client.relay import Answer, Failure, Handle, Message, pack, unpack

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


def test_a_refusal_stays_in_the_status_until_an_event_of_its_topic_crosses() -> None:
    line = Line(Topics)

    def steps() -> None:
        line.publish(1)
        line.target.catch_up(WampError("wamp.error.not_authorized"))
        line.source.handlers[0](Message("log.other", {}, pack(), 2))
        line.target.catch_up()
        assert list(line.status.problems) == [("refused", ROUTE.name)]
        line.publish(3)
        line.target.catch_up()
        assert not line.status.problems

    line.run(steps)


@pytest.mark.parametrize("argument", ["text", b"bytes"])
def test_a_single_argument_leaves_its_list_only_if_it_is_opaque(argument: str | bytes) -> None:
    plain = ROUTE.publication(Message("log.a", {}, pack(argument), 1))
    opaque = ROUTE.publication(Message("log.a", {"enc_algo": "mqtt"}, pack(argument), 2))
    assert plain is not None and cbor2.loads(plain.payload) == [[argument]]
    assert opaque is not None and cbor2.loads(opaque.payload) == [argument]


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


@pytest.mark.limit("_PROBES_MAX")
def test_refused_values_are_tried_in_turn_until_one_crosses(monkeypatch: pytest.MonkeyPatch) -> None:
    rounds = asyncio.Semaphore(0)

    async def pause(_: float) -> None:
        await rounds.acquire()

    monkeypatch.setattr(topics, "asyncio", SimpleNamespace(Event=asyncio.Event, sleep=pause))
    monkeypatch.setattr(topics, "_PROBES_MAX", 1)
    line = Line(Topics)
    full = WampError("wamp.error.unavailable")
    reads = []

    async def subscribe(uri: str, options: dict[str, Any], on_event: Callable[[Message], None], *_: Any) -> Handle:
        if options.get("get_retained") and uri.startswith("log."):
            reads.append(uri)
            for number in (1, 2, 3):
                if f"log.{number}".startswith(uri):
                    on_event(Message(f"log.{number}", {"retained": True}, pack(number), number))
        return Handle(1, lambda: None)

    async def steps() -> None:
        for _ in range(2):
            line.target.catch_up(full)
            rounds.release()
            await settle()
        line.target.catch_up()
        await settle()

    monkeypatch.setattr(line.source, "subscribe", subscribe)
    line.run(steps)
    assert reads == ["log.", "log.1", "log.2", "log."]
    assert line.crossed() == [1, 2, 3, 1, 2, 1, 3]


def test_a_stop_passes_on_the_events_under_way_and_waits_for_their_answers() -> None:
    line = Line(Topics)

    async def flush() -> None:
        line.publish(1)

    async def steps() -> None:
        line.source.removals = 0
        stop = asyncio.create_task(line.way.finish())
        await settle()
        assert line.crossed() == [1] and not stop.done()
        assert line.source.removals == 1, "later events belong to the successor"
        line.target.catch_up()
        await settle()
        assert stop.done()

    line.source.flush = flush
    line.run(steps)


# ---- calls


def call(line: Line, procedure: str = "log.run") -> list[Answer]:
    """Start a call, and return the list that gets its answers."""
    answers: list[Answer] = []

    def take(answer: Answer) -> bool:
        answers.append(answer)
        return True

    message = Message(procedure, {}, pack(), 1)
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


def test_a_call_continues_after_a_progressive_result() -> None:
    line = Line(Procedures)
    part = Answer(None, {"progress": True}, pack(1))

    def steps() -> None:
        answers = call(line)
        line.source.calls[0](part)
        assert (answers, line.source.cancellations) == ([part], 0)

    line.run(steps)


@pytest.mark.parametrize("procedure", ["wamp.session.kill", "wampha.history.resume"])
def test_a_call_of_a_reserved_procedure_never_crosses(procedure: str) -> None:
    line = Line(Procedures)

    def steps() -> None:
        assert [each.error for each in call(line, procedure)] == ["wamp.error.no_such_procedure"]
        assert line.source.calls == []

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
