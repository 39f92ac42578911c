"""A callee's oversized message fails its request. The callee keeps its connection wherever the transport allows it."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.seats import masked_frame
from tests.support.disruptions import disruption_counts
from tests.support.mqtt_node import held_bytes
from tests.support.wampclient import ABORT, CALL, ERROR, INTERRUPT, PUBLISH, REGISTER, YIELD
from tests.support.wire import FAMILIES
from tests.unit.transport.oversized_scene import LARGE, LIMIT, NOISE, TOO_LARGE, Scene
from wampha.errors import RetryLater
from wampha.limits import KIB, MIB
from wampha.messages.model import Result
from wampha.routing.replies import INVOCATION


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("fragment_bytes", [MIB, 16 * KIB], ids=["whole", "fragments"])
@pytest.mark.parametrize(
    ("options", "text"),
    [({}, LARGE), ({"batched": True}, LARGE), ({"compressed": True}, LARGE), ({"compressed": True}, NOISE)],
    ids=["plain", "batched", "inflates", "compressed"],
)
def test_a_large_result_fails_only_its_call(family, fragment_bytes, options, text):
    scene = Scene(family, **options)
    scene.send([YIELD, 1, {}, [text]], fragment_bytes=fragment_bytes)
    assert scene.user.one().error == TOO_LARGE
    assert len(scene.node.audited("payload_refused")) == 1
    scene.check_still_serves()


def test_the_error_and_welcome_name_the_limit():
    scene = Scene()
    result = [YIELD, 1, {}, [LARGE]]
    scene.send(result)
    assert f"has {len(scene.body(result))} bytes, and the limit is {LIMIT}" in scene.user.one().payload.args()[0]
    assert b'"x_message_bytes_max":%d' % LIMIT in scene.opening


@pytest.mark.parametrize("excess", [0, 1])
def test_the_limit_is_exact_for_fragments(excess):
    scene = Scene()
    room = LIMIT - len(scene.body([YIELD, 1, {}, [""]]))
    scene.send([YIELD, 1, {}, ["x" * (room + excess)]], fragment_bytes=16 * KIB)
    assert isinstance(scene.user.one(), Result) is not bool(excess)


def test_a_large_error_keeps_its_uri():
    scene = Scene()
    scene.send([ERROR, INVOCATION, 1, {}, "app.error", [LARGE]])
    assert scene.user.one().error == "app.error"
    scene.check_still_serves()


def test_a_large_part_ends_its_stream_on_both_sides():
    scene = Scene()
    scene.send([YIELD, 1, {"progress": True}, [LARGE]])
    scene.send([YIELD, 1, {"progress": True}, ["the next part"]])
    assert scene.user.one().error == TOO_LARGE
    assert scene.backend.hear()[0][:2] == [INTERRUPT, 1]
    scene.check_still_serves()


def test_other_clients_run_between_two_messages_that_inflate_too_far():
    scene = Scene(compressed=True)
    (bomb,) = scene.frames([YIELD, 1, {}, [LARGE]])
    scene.backend.transport.protocol.dataReceived(2 * bomb)
    assert scene.node.core.counters["messages_too_large"] == 1
    scene.node.pass_time(0.2)
    assert scene.node.core.counters["messages_too_large"] == 2


@pytest.mark.parametrize("header", [[YIELD, 1, {}], [PUBLISH, 2, {"acknowledge": True}, "news"]])
def test_a_large_message_after_a_canceled_call_is_skipped_too(header):
    scene = Scene()
    scene.user.cancel(1)
    scene.user.take()
    scene.send([*header, [LARGE]])
    scene.check_still_serves()


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    "message",
    [
        [CALL, 2, {}, "other", [LARGE]],
        [PUBLISH, 2, {"acknowledge": True}, "news", [LARGE]],
        [PUBLISH, 2, {"acknowledge": True, "transaction_hash": LARGE}, "news", [1]],
    ],
)
def test_a_handlers_large_request_fails_alone(family, message):
    scene = Scene(family)
    scene.send(message)
    (error,) = scene.backend.hear()
    assert error[:5] == [ERROR, message[0], 2, {}, TOO_LARGE]
    scene.check_still_serves()


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    "message",
    [
        [PUBLISH, 2, {"_long": LARGE, "acknowledge": True}, "news", [1]],
        [CALL, 2, {"_long": LARGE, "progress": True}, "other", [1]],
        [REGISTER, 2, {}, LARGE],
        [YIELD, LARGE],
        [LARGE],
    ],
)
def test_a_message_that_cannot_fail_alone_closes_the_connection(family, message):
    scene = Scene(family)
    scene.send(message)
    scene.check_closed()


def test_a_large_request_closes_the_connection_of_a_callee_that_serves_only_itself():
    scene = Scene(is_called=False)
    scene.backend.say([CALL, 2, {}, "read"])
    scene.send([CALL, 3, {}, "other", [LARGE]])
    scene.check_closed()


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("is_called", [False, True])
def test_a_large_unacknowledged_publication_is_dropped_and_logged(family, is_called):
    scene = Scene(family, is_called=is_called)
    scene.send([PUBLISH, 2, {}, "news", [{"acknowledge": True}, LARGE]])
    assert scene.backend.hear() == []
    (record,) = scene.node.audited("payload_refused")
    assert (record["request"], record["topic"]) == ("PUBLISH", "news")
    assert disruption_counts(scene.node.core.counters) == {"messages_too_large": 1}
    if not is_called:
        scene.user.call("read")
    scene.check_still_serves()


@pytest.mark.parametrize("family", FAMILIES)
def test_rawsocket_fails_the_call_before_it_closes(family):
    scene = Scene(family, websocket=False)
    body = scene.body([YIELD, 1, {}, [LARGE]])
    scene.feed(len(body).to_bytes(4))
    scene.feed(body)
    assert scene.user.one().error == TOO_LARGE
    assert scene.backend.hear()[0][0] == ABORT


@pytest.mark.limit("SKIPPED_BYTES_MAX")
def test_a_huge_result_fails_its_call_and_closes_the_connection():
    scene = Scene()
    scene.feed(b"\x82\xff", (64 * MIB + 1).to_bytes(8), bytes(4), scene.body([YIELD, 1, {}, [LARGE]]))
    assert scene.user.one().error == TOO_LARGE
    scene.check_closed()


@pytest.mark.limit("SKIPPING_MAX_S")
def test_a_message_that_never_ends_holds_little_memory_and_closes_the_connection():
    scene = Scene()
    start = scene.frames([YIELD, 1, {}, [3 * LARGE]], fragment_bytes=50_000)[:-1]
    assert held_bytes(scene.node, lambda: scene.feed(*start)) < LIMIT
    assert scene.user.one().error == TOO_LARGE
    for _ in range(12):
        assert scene.node.core.router.sessions() == 2
        scene.node.pass_time(5, step_s=1)
        scene.feed(masked_frame(10, b""))
    scene.check_closed()


@pytest.mark.parametrize("compressed", [False, True])
def test_a_paused_callees_refusal_and_next_answer_keep_their_order(compressed):
    scene = Scene(compressed=compressed)
    scene.user.call("read")
    handler = scene.backend.transport.protocol._client_handler
    with patch.object(type(handler), "receive", side_effect=RetryLater("room")):
        scene.feed(*scene.frames([YIELD, 1, {}, [LARGE]]), *scene.frames([YIELD, 2, {}, ["small"]]))
    assert scene.user.take() == []
    service = scene.node.service
    service.backpressure.unblock("room", service.write_batcher.resume_later)
    scene.node.pass_time(1)
    error, result = scene.user.take()
    assert (error.error, result.payload.args()) == (TOO_LARGE, ["small"])


@settings(max_examples=20)
@given(st.sampled_from(FAMILIES), st.booleans(), st.integers(2000, 300_000), st.integers(1000, 70_000))
def test_pings_and_the_next_message_survive_any_split(family, batched, fragment_bytes, read_bytes):
    scene = Scene(family, batched=batched)
    scene.user.call("read")
    fragments = scene.frames([YIELD, 1, {}, [LARGE]], fragment_bytes=fragment_bytes)
    scene.feed(masked_frame(9, b"ping").join(fragments), *scene.frames([YIELD, 2, {}, [5]]), read_bytes=read_bytes)
    error, result = scene.user.take()
    assert (error.error, result.payload.args()) == (TOO_LARGE, [5])
    assert scene.backend.transport.taken().count(b"\x8a\x04ping") == len(fragments) - 1
