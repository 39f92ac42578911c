"""Rare orders of events in the layer: revocations, late messages, and requests behind a session's end."""

from __future__ import annotations

import pytest
from autobahn.wamp.exception import ApplicationError, TransportLost
from autobahn.wamp.message import Publish
from autobahn.wamp.types import CallOptions
from twisted.internet import reactor

from tests.support.wampclient import (
    ABORT,
    CALL,
    CANCEL,
    ERROR,
    GOODBYE,
    HELLO,
    RESULT,
    SUBSCRIBE,
    UNREGISTERED,
    UNSUBSCRIBED,
)
from tests.unit.python_client.autobahn_layer.scene import (
    FLUSH,
    LOST,
    PING,
    REGISTRATION,
    Endpoint,
    Line,
    Scene,
    error_of,
    invoke,
)
from wampha_client.autobahn.twisted import ApplicationRunner, ApplicationSession

UNCHECKED = "wamp.error.authorization_failed"
REVOCATIONS = [(UNSUBSCRIBED, {"subscription": 8}), (UNREGISTERED, {"registration": REGISTRATION})]


@pytest.mark.parametrize(("kind", "details"), REVOCATIONS)
@pytest.mark.parametrize("reason", [UNCHECKED, "wamp.error.not_authorized"])
def test_a_revocation_after_a_move_is_logged_and_ends_the_session_if_the_authorizer_has_failed(
    scene: Scene, caplog: pytest.LogCaptureFixture, kind: int, details: dict[str, int], reason: str
) -> None:
    old = scene.connect()
    scene.serve(old)
    new = scene.offer(old).resume()
    new.send(kind, 0, {**details, "reason": reason})
    assert f"has revoked a subscription or registration: {reason}" in caplog.text
    caplog.clear()
    assert new.is_closed == (reason == UNCHECKED)
    if new.is_closed:
        scene.admit()
        assert scene.story == ["join", LOST, "join"]


@pytest.mark.parametrize(("kind", "details"), REVOCATIONS)
def test_a_revocation_without_a_move_changes_nothing(scene: Scene, kind: int, details: dict[str, int]) -> None:
    line = scene.connect()
    scene.serve(line)
    line.send(kind, 0, {**details, "reason": UNCHECKED})
    assert not line.is_closed


def test_an_error_uses_the_connection_of_its_invocation(scene: Scene) -> None:
    old = scene.connect()
    runs = scene.serve(old)
    invoke(old, 1)
    new = scene.offer(old).resume()
    runs[0].errback(ApplicationError("app.refused"))
    new.answer(FLUSH)
    old.take(ERROR, "app.refused")


@pytest.mark.parametrize("is_canceled", [False, True])
def test_a_call_keeps_its_connection_after_a_progressive_result(scene: Scene, is_canceled: bool) -> None:
    old = scene.connect()
    call = scene.session.call("stream", options=CallOptions(on_progress=lambda: None))
    old.send(RESULT, old.take(CALL)[1], {"progress": True})
    new = scene.offer(old).resume()
    if is_canceled:
        call.cancel()
        new.answer(FLUSH)
        old.take(CANCEL)
    old.lose()
    new.answer(FLUSH)
    assert error_of(call) == ("CancelledError" if is_canceled else "wamp.error.canceled")


def test_an_answered_request_does_not_fail_with_the_old_connection(scene: Scene) -> None:
    old = scene.connect()
    scene.session.subscribe(print, "news")
    old.send(SUBSCRIBE + 1, old.take(SUBSCRIBE)[1], 8)
    new = scene.offer(old).resume()
    old.lose()
    new.answer(FLUSH)
    assert scene.story == ["join"]


def test_an_abort_on_the_old_connection_ends_only_that(scene: Scene) -> None:
    old = scene.connect()
    new = scene.offer(old).resume()
    old.send(ABORT, {}, "wamp.error.protocol_violation")
    new.answer(FLUSH)
    assert old.is_closed
    assert scene.story == ["join"]


def test_a_session_ignores_the_answer_to_its_predecessors_ping(scene: Scene) -> None:
    line = scene.connect(heartbeat_s=2)
    scene.wait(2)
    ping = line.take(CALL, PING)
    scene.session.onLeave = lambda _details: scene.session.join("realm1")
    scene.session.leave()
    line.take(GOODBYE)
    line.send(GOODBYE, {}, "wamp.close.goodbye_and_out")
    line.take(HELLO)
    line.welcome(x_handle="h")
    line.send(RESULT, ping[1], {})
    assert not line.is_closed
    scene.session.onLeave = lambda _details: None
    line.lose()


def test_a_result_with_the_detail_of_an_offer_reaches_its_caller(scene: Scene) -> None:
    line = scene.connect()
    call = scene.session.call("work")
    line.send(RESULT, line.take(CALL)[1], {"x_handover": 4}, [7])
    assert call.result == 7


def test_an_ended_transport_raises_as_autobahns_does(scene: Scene) -> None:
    old = scene.connect()
    transport = scene.session.transport
    new = scene.offer(old)
    old.lose()
    new.lose()
    for use in (lambda: transport.send(Publish(1, "news")), transport.close, transport.abort):
        with pytest.raises(TransportLost):
            use()


def test_an_aborted_session_gets_no_message_that_has_waited(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    old = scene.connect()
    scene.offer(old)
    old.send(GOODBYE, {}, "wamp.close.killed")
    got: list[object] = []
    scene.session.onMessage = got.append
    scene.session.transport.abort()
    assert got == []
    assert scene.story == ["join", LOST]
    caplog.clear()


def test_a_loss_reaches_a_program_that_has_canceled_a_call(scene: Scene) -> None:
    line = scene.connect()
    canceled = scene.session.call("first")
    pending = scene.session.call("second")
    canceled.addErrback(lambda _: None).cancel()
    line.lose()
    assert error_of(pending) == LOST
    assert scene.story == ["join", LOST]


def test_a_close_that_waits_for_a_move_is_omitted_after_a_loss(scene: Scene) -> None:
    old = scene.connect()
    new = scene.offer(old)
    scene.session.disconnect()
    old.lose()
    new.lose()
    assert scene.story == ["join", LOST]
    assert not old.got_closing_frame


@pytest.mark.parametrize("is_clean", [False, True])
def test_the_program_learns_if_its_connection_has_closed_cleanly(scene: Scene, is_clean: bool) -> None:
    line = scene.connect()
    reports: list[bool] = []
    scene.component.on_disconnect(lambda _session, was_clean: reports.append(was_clean))
    if is_clean:
        scene.session.disconnect()
        line.flush()
    line.lose()
    assert reports == [is_clean]


def test_a_runner_closes_a_second_connection_that_comes_too_late(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reactor, "addSystemEventTrigger", lambda *_: None)
    runner = ApplicationRunner(["ws://a/", "ws://b/"], "realm1")
    runner.run(ApplicationSession, start_reactor=False, endpoint=Endpoint(scene.dials))
    scene.admit().send(RESULT, 0, {"x_handover": 4})
    late = scene.next_dial()
    scene.wait(2)
    assert Line(late, scene.clock, "cbor").is_closed
