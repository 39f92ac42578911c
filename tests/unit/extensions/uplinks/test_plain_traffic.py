"""The outcomes of an uplink's plain events and calls, and its planned stop."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import cbor2
import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, settle
from tests.unit.extensions.uplinks.stalled_line import Line
from wampha.extensions.uplinks.child import topics
from wampha.extensions.uplinks.child.procedures import Procedures
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.topics import BACKLOG_BYTES_MAX, Topics
from wampha.extensions.uplinks.child.values import Comparer, Scope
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


@pytest.fixture
def scopes(monkeypatch: pytest.MonkeyPatch) -> list[list[str] | None]:
    """Record the topics of each comparison, which then sends the value 2 of `log.n`. Skip all pauses."""
    found: list[list[str] | None] = []

    async def compare(self: Comparer, scope: Scope) -> None:
        found.append(scope.topics)
        if scope.topics:
            await self._send([Message("log.n", {"_retain": True}, pack(2), 2)])

    async def pause(_: float) -> None:
        await asyncio.sleep(0)

    monkeypatch.setattr(Comparer, "compare", compare)
    monkeypatch.setattr(topics, "asyncio", SimpleNamespace(Event=asyncio.Event, sleep=pause))
    return found


def test_a_dropped_value_is_compared_and_crosses_once(scopes: list[list[str] | None]) -> None:
    line = Line(Topics)

    async def steps() -> None:
        line.publish(1, BACKLOG_BYTES_MAX)
        line.publish(2, _retain=True)
        line.target.catch_up()
        await settle()
        line.target.catch_up()
        line.publish(2, _retain=True)  # a comparison can be ahead of the live events

    line.run(steps)
    assert (line.crossed(), scopes) == ([1, 2], [None, ["log.n"]])


@pytest.mark.parametrize(("uri", "crossed"), [("wamp.error.unavailable", [2, 2, 2]), (TOO_LARGE, [2])])
def test_a_refused_value_is_tried_until_it_crosses(scopes: object, uri: str, crossed: list[int]) -> None:
    line = Line(Topics)

    async def steps() -> None:
        line.publish(2, _retain=True)
        for error in (WampError(uri), WampError(uri), None, None):
            line.target.catch_up(error)
            await settle()

    line.run(steps)
    assert line.crossed() == crossed


def test_no_comparison_replaces_a_live_value(monkeypatch: pytest.MonkeyPatch) -> None:
    async def compare(self: Comparer, _: Scope) -> None:
        line.publish(3, _retain=True)
        await self._send([Message("log.n", {"_retain": True}, pack(2), 2)])

    monkeypatch.setattr(Comparer, "compare", compare)
    line = Line(Topics)
    line.run(lambda: None)
    assert line.crossed() == [3]


def test_a_loss_between_the_senders_nodes_puts_all_values_in_doubt(scopes: list[list[str] | None]) -> None:
    line = Line(Topics)

    async def steps() -> None:
        line.source.on_gap()
        await settle()

    line.run(steps)
    assert scopes == [None, None]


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
