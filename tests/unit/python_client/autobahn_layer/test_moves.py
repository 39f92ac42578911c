"""An Autobahn session's move, and each way in which it can fail."""

from __future__ import annotations

import gc
import weakref

import pytest
from autobahn.twisted.websocket import WampWebSocketClientProtocol
from autobahn.wamp.exception import TransportLost
from autobahn.wamp.types import CallDetails, CallOptions, PublishOptions, RegisterOptions
from twisted.internet.defer import Deferred

from tests.support.wampclient import ABORT, CALL, CANCEL, GOODBYE, HELLO, INVOCATION, PUBLISH, REGISTER, RESULT, YIELD
from tests.unit.python_client.autobahn_layer.scene import (
    FLUSH,
    LOST,
    MOVE,
    PING,
    REGISTRATION,
    STAY,
    Line,
    Scene,
    error_of,
    invoke,
)

SHUTDOWN = "wamp.close.system_shutdown"


def close_old(old: Line, new: Line) -> None:
    """End the old connection as its node does, and let the program notice that."""
    old.send(GOODBYE, {}, SHUTDOWN)
    new.answer(FLUSH)
    new.answer(FLUSH)
    assert old.is_closed


def test_the_new_node_gets_the_returned_calls_and_then_the_held_messages(scene: Scene) -> None:
    old = scene.connect(heartbeat_s=None)
    waiting = scene.session.call("waiting")
    request = old.take(CALL)[1]
    new = scene.offer(old)
    later = scene.session.call("later")
    scene.session.publish("news")
    assert old.unread == new.unread == []
    new.resume(request, 999)
    new.answer("waiting", 1)
    new.answer("later", 2)
    new.take(PUBLISH, "news")
    close_old(old, new)
    scene.wait(60)
    assert [waiting.result, later.result] == [1, 2]
    assert scene.story == ["join"]
    assert scene.dials == []


def test_a_call_can_return_in_two_moves(scene: Scene) -> None:
    old = scene.connect()
    middle = scene.offer(old)
    waiting = scene.session.call("waiting", 7)
    request = middle.resume().take(CALL)[1]
    close_old(old, middle)
    assert scene.offer(middle).resume(request).answer("waiting", 1)[4] == [7]
    assert waiting.result == 1


def test_a_running_call_ends_on_the_old_connection_behind_a_flush(scene: Scene) -> None:
    old = scene.connect()
    parts: list[int] = []
    running = scene.session.call("running", options=CallOptions(on_progress=parts.append))
    request = old.take(CALL)[1]
    new = scene.offer(old).resume()
    old.send(RESULT, request, {"progress": True}, [1])
    assert parts == []
    new.answer(FLUSH)
    old.send(RESULT, request, {}, [2])
    new.answer(FLUSH)
    close_old(old, new)
    assert (parts, running.result, scene.story) == ([1], 2, ["join"])


def test_cancel_follows_its_call_to_the_old_connection(scene: Scene) -> None:
    old = scene.connect()
    running = scene.session.call("running").addErrback(lambda _: None)
    request = old.take(CALL)[1]
    new = scene.offer(old).resume()
    running.cancel()
    new.answer(FLUSH)
    assert old.take(CANCEL)[1] == request
    assert new.unread == []


def test_each_result_uses_the_connection_of_its_invocation(scene: Scene) -> None:
    old = scene.connect()
    runs = scene.serve(old)
    invoke(old, 1)
    invoke(old, 2)
    new = scene.offer(old)
    runs[0].callback("held")
    new.resume()
    invoke(new, 3)
    runs[1].callback("late")
    runs[2].callback("new")
    new.answer(FLUSH)
    assert new.take(YIELD)[3] == ["new"]
    new.answer(FLUSH)
    assert [old.take(YIELD)[3], old.take(YIELD)[3]] == [["held"], ["late"]]


@pytest.mark.parametrize("moves_again", [False, True])
def test_a_result_for_a_closed_connection_is_logged_and_goes_to_no_other(
    scene: Scene, caplog: pytest.LogCaptureFixture, moves_again: bool
) -> None:
    old = scene.connect()
    runs = scene.serve(old)
    invoke(old, 1)
    lines = [scene.offer(old).resume()]
    close_old(old, lines[0])
    if moves_again:
        lines.append(scene.offer(lines[0]).resume())
    runs[0].callback("too late")
    assert not any(line.unread for line in lines)
    assert "The answer to a call was not sent" in caplog.text
    caplog.clear()


def test_a_call_that_outlasts_the_old_connection_fails_alone(scene: Scene) -> None:
    old = scene.connect()
    endless = scene.session.call("endless")
    answered = scene.session.publish("news", options=PublishOptions(acknowledge=True))
    old.take(CALL)
    request = old.take(PUBLISH)[1]
    new = scene.offer(old).resume()
    new.send(PUBLISH + 1, request, 9)
    old.lose()
    new.answer(FLUSH)
    assert error_of(endless) == "wamp.error.canceled"
    assert answered.result.id == 9
    assert scene.story == ["join"]


def test_the_transport_stays_the_same_object_and_shows_the_new_connection(scene: Scene) -> None:
    old = scene.connect()
    transport = scene.session.transport
    stream = transport.transport
    close_old(old, scene.offer(old).resume())
    assert scene.session.transport is transport
    assert isinstance(transport, WampWebSocketClientProtocol)
    assert [stream.node, transport.transport.node] == ["a", "b"]
    assert transport.isOpen()
    assert not transport.is_closed.called


def test_an_assignment_to_the_transport_reaches_each_connection(scene: Scene) -> None:
    old = scene.connect({"maxMessagePayloadSize": 2000})
    scene.session.transport.maxMessagePayloadSize = 0
    scene.session.publish("large", "x" * 3000)
    old.take(PUBLISH, "large")
    new = scene.offer(old).resume()
    scene.session.publish("large", "x" * 3000)
    new.take(PUBLISH, "large")


@pytest.mark.parametrize("method", ["send", "sendMessage", "close"])
def test_a_wrapped_method_of_the_transport_does_not_disturb_a_move(scene: Scene, method: str) -> None:
    old = scene.connect()
    former = getattr(scene.session.transport, method)
    calls = []

    def wrapper(*args: object) -> None:
        calls.append(args)
        former(*args)

    setattr(scene.session.transport, method, wrapper)
    scene.session.publish("first")
    old.take(PUBLISH, "first")
    new = scene.offer(old).resume()
    close_old(old, new)
    scene.session.publish("second")
    new.take(PUBLISH, "second")
    scene.session.disconnect()
    assert new.got_closing_frame
    assert len(calls) == (1 if method == "close" else 2)  # `sendMessage` sees "first", and the request for the token


def test_a_stream_fails_once_its_old_connection_has_ended(scene: Scene) -> None:
    old = scene.connect()
    runs = []

    def stream(details: CallDetails) -> Deferred:
        runs.append(details)
        return Deferred()

    scene.session.register(stream, "stream", RegisterOptions(details=True))
    old.send(REGISTER + 1, old.take(REGISTER)[1], REGISTRATION)
    old.send(INVOCATION, 1, REGISTRATION, {"receive_progress": True})
    new = scene.offer(old).resume()
    runs[0].progress("part")
    new.answer(FLUSH)
    assert old.take(YIELD)[3] == ["part"]
    old.lose()
    new.answer(FLUSH)
    with pytest.raises(TransportLost):
        runs[0].progress("too late")
    assert scene.story == ["join"]


def test_dropped_events_are_logged(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    scene.offer(scene.connect()).resume(dropped=3)
    assert "dropped 3 event(s)" in caplog.text
    caplog.clear()


@pytest.mark.parametrize("is_answered", [False, True])
def test_goodbye_and_the_close_wait_briefly_for_the_old_connection(scene: Scene, is_answered: bool) -> None:
    old = scene.connect()
    runs = scene.serve(old)
    invoke(old, 1)
    new = scene.offer(old)
    runs[0].callback("last")
    scene.session.leave()
    scene.session.disconnect()
    new.resume()
    new.answer(FLUSH)
    new.answer(FLUSH)
    old.take(YIELD)
    assert new.unread == []
    assert not new.got_closing_frame
    if is_answered:
        old.refuse(FLUSH)
        old.refuse(FLUSH)
        new.answer(FLUSH)
        new.send(GOODBYE, {}, "wamp.close.goodbye_and_out")
    else:
        scene.wait(2)
    assert [message[0] for message in new.unread if FLUSH not in message] == [GOODBYE]
    assert new.unread[-1][0] == GOODBYE
    assert new.got_closing_frame


def test_a_session_that_leaves_begins_no_move(scene: Scene) -> None:
    old = scene.connect()
    scene.session.leave()
    old.send(RESULT, 0, {"x_handover": 4})
    old.take(GOODBYE)
    assert old.unread == scene.dials == []


def test_abort_ends_a_session_during_its_move(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    old = scene.connect()
    new = scene.offer(old)
    scene.session.transport.abort()
    assert old.is_closed
    assert new.is_closed
    assert scene.story == ["join", LOST]
    caplog.clear()


# ---- failures


@pytest.mark.parametrize("fault", ["refused", "no handshake"])
def test_a_session_stays_at_once_if_no_second_connection_opens(scene: Scene, fault: str) -> None:
    old = scene.connect(heartbeat_s=None)
    old.send(RESULT, 0, {"x_handover": 4})
    for _ in range(3):
        dial = scene.dials.pop()
        if fault == "refused":
            dial.refuse()
        else:
            Line(dial, scene.clock, "cbor").lose()
    old.answer(STAY)
    scene.session.publish("news")
    old.take(PUBLISH)
    scene.wait(60)
    assert scene.story == ["join"]
    assert scene.dials == []


def test_a_hung_node_gets_half_of_the_offers_time_and_its_late_connection_is_closed(scene: Scene) -> None:
    old = scene.connect()
    old.send(RESULT, 0, {"x_handover": 8})
    scene.wait(3.875)
    assert [dial.node for dial in scene.dials] == ["b"]
    scene.wait(0.125)
    assert [dial.node for dial in scene.dials] == ["b", "a"]
    late = scene.accept()
    assert late.is_closed
    assert late.unread == []


def test_the_held_messages_use_the_old_connection_if_its_node_refuses_the_token(scene: Scene) -> None:
    old = scene.connect()
    old.send(RESULT, 0, {"x_handover": 4})
    new = scene.accept()
    scene.session.publish("news")
    old.refuse(MOVE)
    old.answer(STAY)
    old.take(PUBLISH)
    assert new.is_closed
    assert scene.story == ["join"]


@pytest.mark.parametrize("fault", ["abort", "another session", "loss", "silence"])
def test_a_session_continues_on_the_old_connection_if_the_new_node_fails(scene: Scene, fault: str) -> None:
    old = scene.connect()
    new = scene.offer(old)
    held = scene.session.call("held")
    if fault == "abort":
        new.send(ABORT, {}, "wamp.error.nonresumable_session")
    elif fault == "another session":
        new.send(2, 1234, {"roles": {"broker": {}}})
    elif fault == "loss":
        new.lose()
    scene.wait(8)
    old.answer(STAY)
    old.answer("held", 1)
    assert new.is_closed
    assert held.result == 1
    assert scene.story == ["join"]


@pytest.mark.parametrize("fault", ["loss", "error", "goodbye"])
def test_a_component_reconnects_if_its_session_is_lost_on_the_way(
    scene: Scene, caplog: pytest.LogCaptureFixture, fault: str
) -> None:
    old = scene.connect()
    new = scene.offer(old)
    held = scene.session.call("held")
    scene.session.publish("news")
    if fault == "loss":
        old.lose()
    new.lose()
    if fault == "error":
        old.refuse(STAY)
    elif fault == "goodbye":
        old.take(CALL, STAY)
        old.send(GOODBYE, {}, SHUTDOWN)
        old.take(GOODBYE)
        old.lose()
    scene.admit()
    assert scene.story == ["join", SHUTDOWN if fault == "goodbye" else LOST, "join"]
    assert error_of(held) == LOST
    assert "2 message(s) were not sent" in caplog.text
    caplog.clear()


def test_a_move_succeeds_if_the_old_connection_ends_behind_the_token(scene: Scene) -> None:
    old = scene.connect(heartbeat_s=None)
    new = scene.offer(old)
    old.lose()
    new.resume().answer(FLUSH)
    scene.wait(60)
    assert scene.story == ["join"]
    assert scene.dials == []


def test_the_loss_of_the_new_connection_ends_the_old_one_and_all_requests(scene: Scene) -> None:
    old = scene.connect()
    running = scene.session.call("running")
    old.take(CALL)
    scene.offer(old).resume().lose()
    assert old.is_closed
    assert error_of(running) == LOST
    scene.admit()
    assert scene.story == ["join", LOST, "join"]


def test_a_wrong_message_behind_the_new_welcome_ends_the_session(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    old = scene.connect()
    scene.offer(old).welcome()
    assert scene.story == ["join", LOST]
    assert "failed during its move" in caplog.text
    caplog.clear()


@pytest.mark.parametrize("step", ["connecting", "token", "welcome"])
def test_a_blocked_event_loop_does_not_end_a_move_that_the_nodes_still_allow(scene: Scene, step: str) -> None:
    def block(now: str) -> None:
        if now == step:
            scene.clock.advance(60)

    old = scene.connect(heartbeat_s=1)
    old.send(RESULT, 0, {"x_handover": 4})
    block("connecting")
    new = scene.accept()
    block("token")
    old.answer(MOVE, "token")
    new.take(HELLO)
    block("welcome")
    scene.session.publish("news")
    new.resume().take(PUBLISH)
    assert scene.story == ["join"]


def test_no_ping_follows_the_request_for_a_token(scene: Scene) -> None:
    old = scene.connect(heartbeat_s=1)
    old.send(RESULT, 0, {"x_handover": 4})
    scene.accept()
    scene.wait(2)
    old.take(CALL, MOVE)
    assert old.unread == []


def test_a_silent_old_node_costs_only_its_calls(scene: Scene) -> None:
    old = scene.connect(heartbeat_s=1)
    running = scene.session.call("running")
    old.take(CALL)
    new = scene.offer(old).resume()
    for _ in range(5):
        scene.wait(1)
        while new.unread:
            new.answer(new.unread[0][3])
    assert old.is_closed
    assert error_of(running) == "wamp.error.canceled"
    assert scene.story == ["join"]


def test_nothing_grows_with_the_number_of_moves(scene: Scene) -> None:
    """Each round leaves an unanswered ping and an unanswered call on the old connection."""

    def move(old: Line, request: int) -> Line:
        invoke(old, request)
        scene.session.call("endless").addErrback(lambda _: None)
        scene.wait(1)
        old.take(CALL, "endless")
        old.take(CALL, PING)
        new = scene.offer(old)
        runs.pop().callback("held")
        new.resume().answer(FLUSH)
        close_old(old, new)
        return new

    def census() -> tuple[int, ...]:
        gc.collect()
        movable = scene.session.transport._wire._movable
        containers = [lines, movable._requests, movable._own_calls, movable.ended._callbacks, scene.clock.calls]
        return tuple(map(len, containers))

    lines: weakref.WeakSet[Line] = weakref.WeakSet()  # each lives as long as Autobahn's connection
    line = scene.connect(heartbeat_s=1)
    runs = scene.serve(line)
    counts = []
    for request in range(1, 21):
        line = move(line, request)
        lines.add(line)
        if request in (10, 20):
            counts.append(census())
    assert counts[0] == counts[1]
