"""In a callee's oversized batch, only the oversized messages fail."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.seats import masked_frame
from tests.support.mqtt_node import held_bytes
from tests.support.wampclient import ABORT, PUBLISH, REGISTER, UNREGISTER, YIELD
from tests.support.wire import FAMILIES
from tests.unit.transport.oversized_scene import COMPRESSED, FIN, LARGE, LIMIT, NOISE, TOO_LARGE, Scene, frame
from wampha.errors import RetryLater
from wampha.limits import KIB, MIB
from wampha.messages.model import Result
from wampha.transport.websocket.message_batching import Batching
from wampha.transport.websocket.oversized_batch import OversizedBatch

MEDIUM = "m" * 100_000  # within the limit, but longer than a head
each_way = pytest.mark.parametrize(
    ("compressed", "text"), [(False, LARGE), (True, LARGE), (True, NOISE)], ids=["plain", "inflates", "compressed"]
)


def results(scene, *texts):
    """Make a call for each text, and return the backend's answers."""
    for _ in texts[1:]:
        scene.user.call("read")
    return [[YIELD, request, {}, [text]] for request, text in enumerate(texts, start=1)]


def outcomes(scene):
    return [each.payload.args()[0] if isinstance(each, Result) else each.error for each in scene.user.take()]


@pytest.mark.parametrize("family", FAMILIES)
@each_way
def test_the_other_messages_arrive_in_order(family, compressed, text):
    scene = Scene(family, batched=True, compressed=compressed)
    *batch, later = results(scene, "first", text, MEDIUM, text, "last", "later")
    scene.feed(*scene.frames(*batch), *scene.frames(later))
    assert outcomes(scene) == ["first", TOO_LARGE, MEDIUM, TOO_LARGE, "last", "later"]
    assert scene.node.core.counters["messages_too_large"] == 2
    assert not compressed or scene.node.service.compression.limits.used_bytes == 0


@each_way
def test_a_paused_batch_continues(compressed, text):
    scene = Scene(batched=True, compressed=compressed)
    *batch, later = results(scene, text, "last", "later")
    handler = scene.backend.transport.protocol._client_handler
    with patch.object(type(handler), "receive", side_effect=RetryLater("room")):
        scene.feed(*scene.frames(*batch), *scene.frames(later))
    assert outcomes(scene) == []
    service = scene.node.service
    service.backpressure.unblock("room", service.write_batcher.resume_later)
    scene.node.pass_time(1)
    assert outcomes(scene) == [TOO_LARGE, "last", "later"]


@each_way
def test_a_message_that_cannot_fail_alone_closes_the_connection(compressed, text):
    scene = Scene(batched=True, compressed=compressed)
    scene.send([YIELD, 1, {}, ["small"]], [REGISTER, 2, {}, text])
    assert outcomes(scene) == ["small"]
    scene.check_closed()
    scene.backend.transport.protocol.on_closed()
    assert not compressed or scene.node.service.compression.limits.used_bytes == 0


@each_way
def test_a_client_without_a_procedure_is_disconnected(compressed, text):
    scene = Scene(batched=True, compressed=compressed, is_called=False)
    (registration,) = scene.backend.transport.protocol._client_handler.session.registrations
    scene.send([UNREGISTER, 2, registration])
    scene.send([PUBLISH, 3, {}, "news", [text]])
    scene.check_closed()


def test_a_bomb_is_inflated_in_portions_and_only_up_to_a_limit(monkeypatch):
    monkeypatch.setattr("wampha.transport.websocket.oversized_batch.SKIPPED_BYTES_MAX", MIB)
    scene = Scene(batched=True, compressed=True)
    connection = scene.backend.transport.protocol
    connection.dataReceived(*scene.frames([YIELD, 1, {}, [10 * LARGE]]))
    assert connection._oversized.read_bytes == 64 * KIB
    scene.node.pass_time(1)
    assert outcomes(scene) == [TOO_LARGE]
    scene.check_closed()


@pytest.mark.parametrize("compressed", [False, True])
def test_a_batch_that_never_ends_holds_little_memory_and_closes_the_connection(compressed):
    scene = Scene(batched=True, compressed=compressed)
    start = scene.frames([YIELD, 1, {}, [2 * NOISE]], fragment_bytes=50_000)[:-1]
    assert held_bytes(scene.node, lambda: scene.feed(*start)) < 2 * LIMIT
    for _ in range(12):
        assert scene.node.core.router.sessions() == 2
        scene.node.pass_time(5, step_s=1)
        scene.feed(masked_frame(10, b""))
    assert outcomes(scene) == [TOO_LARGE]
    scene.check_closed()


def test_without_memory_for_inflated_messages_only_a_long_valid_one_closes_the_connection():
    scene = Scene(batched=True, compressed=True)
    assert scene.node.service.compression.limits.hold(32 * MIB)
    scene.send(*results(scene, LARGE, "small", MEDIUM))
    assert outcomes(scene) == [TOO_LARGE, "small", "wamp.error.canceled"]


@pytest.mark.parametrize("family", FAMILIES)
def test_an_incomplete_last_message_ends_the_session(family):
    scene = Scene(family, batched=True)
    scene.feed(*scene.frames_of(scene.body([YIELD, 1, {}, [LARGE]]) + b"["))
    assert outcomes(scene) == [TOO_LARGE]
    assert scene.backend.hear()[0][0] == ABORT


@pytest.mark.parametrize("data", [b"\xff\xff", b"\3\0"], ids=["no block", "too many streams"])
def test_corrupt_data_closes_the_connection(data):
    scene = Scene(batched=True, compressed=True)
    scene.feed(frame(FIN | COMPRESSED | 2, data * LIMIT))
    scene.check_closed(1007)


@given(st.lists(st.binary(max_size=12)), st.booleans(), st.integers(1, 9))
def test_any_split_gives_the_same_messages(messages, has_separator, part_bytes):
    messages = [each.replace(b"|", b"") for each in messages]
    data = b"".join(each + b"|" if has_separator else len(each).to_bytes(4) + each for each in messages)
    batch = OversizedBatch(separator=b"|" if has_separator else b"", kept_bytes_max=LIMIT, deadline=0)
    for at in range(0, len(data), part_bytes):
        batch.add(data[at : at + part_bytes])
        assert batch.read_piece()
    assert list(batch.entries) == [(each, len(each)) for each in messages]
    assert not batch.is_inside_message


@pytest.mark.slow
@settings(max_examples=30)
@given(st.sampled_from(FAMILIES), st.booleans(), st.data())
def test_fuzzed_batches_lose_no_message(family, compressed, data):
    scene = Scene(family, batched=True, compressed=compressed)
    texts = data.draw(st.lists(st.integers(0, 3), min_size=2, max_size=5))
    texts = [("small", MEDIUM, LARGE, NOISE)[each] for each in texts]
    answers = results(scene, *texts)
    cut = data.draw(st.integers(1, len(texts) - 1))
    fragment_bytes = data.draw(st.integers(2000, 300_000))
    fragments = scene.frames(*answers[:cut], fragment_bytes=fragment_bytes)
    fragments += scene.frames(*answers[cut:], fragment_bytes=fragment_bytes)
    scene.feed(masked_frame(9, b"ping").join(fragments), read_bytes=data.draw(st.integers(5000, 70_000)))
    assert outcomes(scene) == [TOO_LARGE if len(each) > LIMIT else each for each in texts]
    assert scene.backend.transport.taken().count(b"\x8a\x04ping") == len(fragments) - 1


@pytest.mark.slow
@settings(max_examples=30)
@given(st.sampled_from(FAMILIES), st.booleans(), st.booleans(), st.data())
def test_damaged_batches_cause_no_internal_error(family, compressed, is_noise, data):
    scene = Scene(family, batched=True, compressed=compressed)
    batch = [[PUBLISH, 2, {}, "news", [NOISE if is_noise else LARGE]], [YIELD, 1, {}, ["small"]]]
    damaged = bytearray(b"".join(scene.frames(*batch)))
    places = st.integers(-60, 60) | st.integers(0, len(damaged) - 1)
    for at, value in data.draw(st.dictionaries(places, st.integers(0, 255), min_size=1, max_size=3)).items():
        damaged[at] = value
    connection = scene.backend.transport.protocol
    with patch.object(type(connection), "failed") as failed:
        scene.feed(bytes(damaged))
    failed.assert_not_called()
    connection.on_closed()
    assert not compressed or scene.node.service.compression.limits.used_bytes == 0


@pytest.mark.parametrize(("separator", "head"), [(b"|", b"12345"), (b"", b"\0\0\0\x0512345")])
def test_a_refused_request_of_long_polling_blames_its_first_message_only_above_the_limit(separator, head):
    batching = Batching(FIN, separator)
    assert batching.oversized_first(head, 4) == b"12345"
    assert batching.oversized_first(head + separator, 5) == b""
