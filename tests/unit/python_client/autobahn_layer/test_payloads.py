"""Messages that wait during a move: their arguments, their size, and the new node's serializer."""

from __future__ import annotations

import datetime
from typing import Final

import pytest
from autobahn.exception import PayloadExceededError
from autobahn.wamp.exception import SerializationError
from autobahn.wamp.types import PublishOptions

from tests.support.wampclient import CALL, ERROR, PUBLISH, RESULT, YIELD
from tests.unit.python_client.autobahn_layer.scene import FLUSH, MOVE, TOO_LARGE, Scene, error_of, invoke

LARGE: Final = "x" * 2000


@pytest.mark.parametrize(("serializer", "expected"), [("cbor", {1: b"\xff"}), ("json", {"1": "\0/w=="})])
def test_waiting_messages_keep_their_arguments_in_the_new_nodes_serializer(
    scene: Scene, serializer: str, expected: object
) -> None:
    old = scene.connect()
    value = {1: b"\xff"}
    scene.session.call("returned", value)
    request = old.take(CALL)[1]
    new = scene.offer(old, serializer)
    scene.session.publish("held", value)
    value.clear()
    new.resume(request)
    assert [new.take(CALL)[4], new.take(PUBLISH)[4]] == [[expected], [expected]]


def test_a_result_for_the_old_connection_keeps_its_value(scene: Scene) -> None:
    old = scene.connect()
    runs = scene.serve(old)
    invoke(old, 1)
    new = scene.offer(old, "json").resume()
    value = {1: 2}
    runs[0].callback(value)
    value.clear()
    new.answer(FLUSH)
    assert old.take(YIELD)[3] == [{1: 2}]


def test_a_held_message_raises_autobahns_errors_at_once(scene: Scene) -> None:
    new = scene.offer(scene.connect({"maxMessagePayloadSize": 1000}))
    with pytest.raises(SerializationError):
        scene.session.publish("news", object())
    with pytest.raises(PayloadExceededError, match="the limit is 1000"):
        scene.session.publish("news", LARGE)
    assert new.resume().unread == []


def test_a_compressed_connection_holds_a_message_that_may_fit(scene: Scene) -> None:
    new = scene.offer(scene.connect({"maxMessagePayloadSize": 1000}))
    scene.session.transport.websocket_extensions_in_use.append("permessage-deflate")
    call = scene.session.call("work", LARGE)
    new.resume()  # this connection has no compression, so Autobahn refuses the call now
    assert error_of(call) == "PayloadExceededError"


def test_held_messages_above_the_new_nodes_limit_fail_alone(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    old = scene.connect()
    returned = scene.session.call("returned", LARGE)
    request = old.take(CALL)[1]
    new = scene.offer(old)
    acknowledged = scene.session.publish("news", LARGE, options=PublishOptions(acknowledge=True))
    scene.session.publish("chatter", LARGE)
    scene.session.publish("small")
    new.resume(request, x_message_bytes_max=1000)
    assert [error_of(returned), error_of(acknowledged)] == ["PayloadExceededError"] * 2
    assert "An event of chatter was not sent" in caplog.text
    caplog.clear()
    new.take(PUBLISH, "small")
    assert scene.story == ["join"]


def test_the_applications_reaction_to_a_late_failure_follows_the_held_messages(scene: Scene) -> None:
    new = scene.offer(scene.connect())
    scene.session.call("large", LARGE).addErrback(lambda _: scene.session.publish("third"))
    scene.session.publish("second")
    new.resume(x_message_bytes_max=1000)
    assert [message[3] for message in new.unread] == ["second", "third"]


def test_a_late_result_above_the_old_nodes_limit_becomes_an_error(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    scene.start()
    old = scene.accept()
    old.unread.clear()
    old.welcome(x_handle="h", x_message_bytes_max=1000)
    runs = scene.serve(old)
    invoke(old, 1)
    new = scene.offer(old).resume()
    runs[0].callback(LARGE)
    new.answer(FLUSH)
    assert old.take(ERROR, TOO_LARGE)[2] == 1
    assert "the limit is 1000" in caplog.text
    caplog.clear()


def test_a_held_call_fails_alone_if_the_new_serializer_cannot_carry_it(scene: Scene) -> None:
    new = scene.offer(scene.connect(), "json")
    call = scene.session.call("work", datetime.datetime(2020, 1, 2, tzinfo=datetime.UTC))
    assert new.resume().unread == []
    assert error_of(call) == "SerializationError"
    assert scene.story == ["join"]


def test_an_event_for_a_closing_connection_is_logged(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    old = scene.connect()
    old.send(RESULT, 0, {"x_handover": 4})
    scene.accept()
    request = old.take(CALL, MOVE)[1]
    scene.session.publish("news")
    refusal = old.frame(ERROR, CALL, request, {}, "wamp.error.unavailable")
    scene.session.transport.sendClose()
    old.deliver(refusal)
    old.lose()
    assert "An event of news was not sent. Its connection has ended." in caplog.text
    caplog.clear()


@pytest.mark.parametrize(("heartbeat_s", "fragment_bytes"), [(0.5, 8192), (10, 40_960)])
def test_a_longer_heartbeat_allows_longer_fragments(scene: Scene, heartbeat_s: float, fragment_bytes: int) -> None:
    line = scene.connect(heartbeat_s=heartbeat_s)
    line.backlog = bytearray()
    scene.session.publish("photo", "x" * 100_000)
    assert int.from_bytes(line.backlog[2:4]) == fragment_bytes
    line.carry(len(line.backlog))
    line.take(PUBLISH)
